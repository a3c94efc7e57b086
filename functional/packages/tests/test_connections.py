"""Kept connections between the clients and a real proxy, through a relay that closes them at the worst times."""

import json
import re
import socket
import subprocess
from contextlib import contextmanager, suppress
from threading import Thread
from uuid import uuid4

import httpx
import pytest
from service import CLIENT, PROJECT, WHEEL
from test_manual import run

pytestmark = pytest.mark.extended

PYTHON = "import asyncio, json, os, sys, threading, pushonce\nheaders = json.loads(sys.argv[1])\n"
ORDERS = {
    "sync": """
step = pushonce.Steps(headers)
for name in "abc":
    assert step.do(name, lambda _: print("RAN", name) or name * 30_000) == name * 30_000
""",
    "async": """
async def main():
    step = pushonce.AsyncSteps(headers)
    for name in "abc":
        assert await step.do(name, lambda _: print("RAN", name) or name * 30_000) == name * 30_000
    await step.accept_failure("d")
    assert threading.active_count() == 1
asyncio.run(main())
""",
    "node": """
const step = require("pushonce").steps(JSON.parse(process.argv[1]));
(async () => {
  for (const name of "abc") {
    assert.equal(await step(name, () => (console.log("RAN", name), name.repeat(30_000))), name.repeat(30_000));
  }
})();
""",
}


class Relay:
    """`fault` strikes each request but the first of its connection, unless it is "after the response"."""

    def __init__(self, port, fault):
        self.port, self.fault, self.connections, self.struck = port, fault, 0, 0
        self.posts = []
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=512)
        Thread(target=self.accept, daemon=True).start()

    def accept(self):
        with suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                self.connections += 1
                Thread(target=self.relay, args=[client], daemon=True).start()

    def relay(self, client):
        with client, socket.create_connection(("127.0.0.1", self.port)) as proxy, client.makefile("rb") as requests:
            is_reused = False
            with proxy.makefile("rb") as responses:
                while request := read_message(requests):
                    if is_reused and self.strikes("before the request"):
                        return
                    if request.startswith(b"POST"):
                        self.posts.append(request.split()[1])
                    proxy.sendall(request)
                    response = read_message(responses)
                    if is_reused and request.startswith(b"PUT") and self.strikes("before the response"):
                        return
                    client.sendall(response)
                    if self.strikes("after the response"):
                        return
                    is_reused = True

    def strikes(self, fault):
        self.struck += fault == self.fault
        return fault == self.fault


def read_message(stream):
    head = b""
    while (line := stream.readline()) and not (head := head + line).endswith(b"\r\n\r\n"):
        pass
    length = re.search(rb"content-length: (\d+)", head, re.IGNORECASE)
    return head + stream.read(int(length[1]) if length else 0)


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    pipe, folder = subprocess.PIPE, tmp_path_factory.mktemp("store")
    with subprocess.Popen([WHEEL, "function"], cwd=folder, stdin=pipe, stdout=pipe, bufsize=0) as proxy:
        proxy.stdin.write(b'{"name": "f", "event_type": "t", "route": {"consumer": "orders"}}\n')
        yield json.loads(proxy.stdout.readline())["url"]


@contextmanager
def delivery(url, event_id, fault=None):
    """Yields the headers of a run that then fails, and its relay."""
    begun = CLIENT.post(url, json={"specversion": "1.0", "id": event_id, "source": "s", "type": "t"}).json()
    relay = Relay(httpx.URL(url).port, fault)
    with relay.listener:
        steps = httpx.URL(begun["headers"]["pushonce-steps"]).copy_with(port=relay.listener.getsockname()[1])
        yield json.dumps({"pushonce-steps": str(steps)}), relay
    CLIENT.delete(f"{url}/{begun['id']}")


def take_order(client, headers):
    program = ORDERS[client]
    command = ["node", "--eval", program] if client == "node" else ["python", "-W", "error", "-c", PYTHON + program]
    status, output = run(PROJECT, *command, headers)
    assert "Warning" not in output
    return status == 0, re.findall(r"^RAN (\w)$", output, re.MULTILINE)


@pytest.mark.parametrize("fault", [None, "after the response", "before the request", "before the response"])
@pytest.mark.parametrize("client", ORDERS)
def test_a_closed_connection_neither_repeats_nor_loses_a_step(url, client, fault):
    event_id = str(uuid4())
    with delivery(url, event_id, fault) as (headers, relay):
        has_succeeded, first = take_order(client, headers)
    assert relay.struck if fault else relay.connections == 1
    # The proxy refuses the second copy of a checkpoint.
    assert has_succeeded == (fault != "before the response")
    with delivery(url, event_id) as (headers, _):
        has_succeeded, second = take_order(client, headers)
    assert (has_succeeded, first + second) == (True, list("abc"))


WORKERS = {
    "forks": """
work(-1)
for number in range(8):
    if not os.fork():
        work(number)
        os._exit(0)
assert [os.wait()[1] for _ in range(8)] == [0] * 8
""",
    "event loops": """
async def work_async(number):
    step = pushonce.AsyncSteps(headers)
    values = await asyncio.gather(*(step.do(f"{number}/{it}", lambda _, it=it: [number, it]) for it in range(10)))
    assert values == [[number, it] for it in range(10)]
from concurrent.futures import ThreadPoolExecutor
with ThreadPoolExecutor(4) as pool:
    list(pool.map(lambda number: asyncio.run(work_async(number)), range(8)))
""",
    "greenlets": "gevent.joinall([gevent.spawn(work, number) for number in range(8)], raise_error=True)",
}


@pytest.mark.parametrize("workers", WORKERS)
def test_each_worker_gets_the_responses_to_its_own_requests(url, workers):
    patch = "import gevent.monkey; gevent.monkey.patch_all()\n" if workers == "greenlets" else ""
    work = """
def work(number):
    for it in range(10):
        assert pushonce.Steps(headers).do(f"{number}/{it}", lambda _: [number, it]) == [number, it]
"""
    event_id = str(uuid4())
    # In the second run, each value comes from a response.
    for _ in range(2):
        with delivery(url, event_id) as (headers, relay):
            assert run(PROJECT, "python", "-c", patch + PYTHON + work + WORKERS[workers], headers) == (0, "")
        assert 1 < relay.connections < 80


BURSTS = {
    "async": """
async def main():
    step = pushonce.AsyncSteps(headers)
    async def work(_):
        print("RAN")
        await asyncio.sleep(0.2)
    await asyncio.gather(*(step.do(f"mail/{it}", work) for it in range(3000)))
asyncio.run(main())
""",
    "node": """
const step = require("pushonce").steps(JSON.parse(process.argv[1]));
const work = () => (console.log("RAN"), require("node:timers/promises").setTimeout(200));
Promise.all(Array.from({ length: 3000 }, (_, it) => step(`mail/${it}`, work)));
""",
}


@pytest.mark.parametrize("client", BURSTS)
def test_a_burst_of_steps_runs_once_with_few_file_descriptors(url, client):
    command = ["node", "--eval", BURSTS[client]] if client == "node" else ["python", "-c", PYTHON + BURSTS[client]]
    event_id = str(uuid4())
    for runs in 3000, 0:
        with delivery(url, event_id) as (headers, _):
            status, output = run(PROJECT, "sh", "-c", 'ulimit -n 400 && exec "$@"', "sh", *command, headers)
        assert (status, output.split()) == (0, ["RAN"] * runs)


def test_queued_results_are_recorded_after_a_sibling_has_failed(url):
    program = """
async def main():
    step, running, all_run = pushonce.AsyncSteps(headers), [], asyncio.Event()
    async def work(id):
        print("RAN")
        running.append(id)
        if len(running) >= int(sys.argv[2]):
            all_run.set()
        await all_run.wait()
    async def fail():
        if int(sys.argv[2]):
            await all_run.wait()
            await asyncio.sleep(0)
            raise TimeoutError
    await asyncio.gather(fail(), *(step.do(f"mail/{it}", work) for it in range(500)))
try:
    asyncio.run(main())
except TimeoutError:
    print("FAILED")
"""
    event_id = str(uuid4())
    for runs, printed in (500, ["RAN"] * 500 + ["FAILED"]), (0, []):
        with delivery(url, event_id) as (headers, _):
            status, output = run(PROJECT, "python", "-c", PYTHON + program, headers, str(runs))
        assert (status, output.split()) == (0, printed)


def test_a_sleep_follows_the_queued_steps_before_it(url):
    program = """
async def main():
    step = pushonce.AsyncSteps(headers)
    mails = [step.do(f"mail/{it}", lambda _: print("RAN")) for it in range(500)]
    # A function's route refuses the sleep.
    await asyncio.gather(*mails, step.sleep("trial", 3600), return_exceptions=True)
asyncio.run(main())
"""
    with delivery(url, str(uuid4())) as (headers, relay):
        status, output = run(PROJECT, "python", "-c", PYTHON + program, headers)
    assert (status, output.split()) == (0, ["RAN"] * 500)
    assert [post.endswith(b"/trial?sleep") for post in relay.posts[:501]] == [False] * 500 + [True]


def test_a_batch_ends_if_gevent_patches_after_the_import(url):
    program = """
import faulthandler, gevent.monkey
gevent.monkey.patch_all()
faulthandler.dump_traceback_later(300, exit=True)
results = pushonce.Steps(headers).batch("bill", [1, 2, 3], lambda item, _: item, key=str, concurrency=2)
assert [result.value for result in results] == [1, 2, 3]
"""
    with delivery(url, str(uuid4())) as (headers, _):
        assert run(PROJECT, "python", "-W", "ignore", "-c", PYTHON + program, headers) == (0, "")


def test_the_fake_works_under_gevent():
    program = """
import pushonce.testing, gevent.monkey
gevent.monkey.patch_all()
assert pushonce.Steps(pushonce.testing.FakeProxy().deliver()).do("bill", lambda _: 1) == 1
"""
    assert run(PROJECT, "python", "-W", "ignore", "-c", program, "{}") == (0, "")


def test_a_rehearsal_works_under_gevent(tmp_path):
    program = """
import gevent.monkey
gevent.monkey.patch_all()
import flask, pushonce.testing

app, bills = flask.Flask("shop"), set()
app.post("/")(pushonce.once(lambda step: step.do("bill", bills.add)))
pushonce.testing.rehearse(app, "/", {}, effects=lambda: [len(bills)], reset=bills.clear)
assert len(bills) == 1
"""
    assert run(tmp_path, "python", "-W", "ignore", "-c", program) == (0, "")


def test_an_interrupted_request_stays_open_for_the_proxy_to_complete():
    program = """
import gevent.monkey
gevent.monkey.patch_all()
import contextlib, gc, select, socket
from pushonce import _http

with socket.create_server(("127.0.0.1", 0), backlog=512) as server:
    def send():
        with contextlib.suppress(gevent.Timeout):
            _http.send(server.getsockname(), "PUT", "/", b"value")

    sender = gevent.spawn(send)
    connection, _ = server.accept()
    assert connection.recv(1000).endswith(b"value")
    sender.kill(gevent.Timeout())
    gc.collect()
    assert sender.successful() and select.select([connection], [], [], 0)[0] == []
"""
    assert run(PROJECT, "python", "-c", program) == (0, "")


def test_no_socket_to_a_dead_child_stays_open(tmp_path):
    program = """
import os
from cloudevents.http import CloudEvent
from pushonce import _child, once

counts = []
for _ in range(3):
    once(consumer="mails")(lambda: None)(CloudEvent({"source": "s", "type": "t"}))
    counts.append(len(os.listdir("/proc/self/fd")))
    [(child, _)] = _child._CHILDREN.values()
    child.kill()
    child.wait()
assert len(set(counts)) == 1, counts
"""
    status, output = run(tmp_path, "python", "-c", program)
    assert status == 0, output
