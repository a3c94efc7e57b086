"""`once` with a route, in the real firebase-functions and functions-framework."""

import json
import os
import re
import shlex
import subprocess
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime

import pytest
from function import OFFLINE, document, provide_function, published, uploaded  # noqa: F401
from service import CLIENT, PROJECT, WHEEL, expire_leases, is_running
from test_manual import find_sample, run
from waiting import wait_until

pytestmark = pytest.mark.extended

DONE = ["charge", "mail"]
# By default, an event waits only five seconds for another run of its key or entity.
LONG_WAIT = "4m"
# For rules that the proxy applies, which are the same in both languages.
LONG_IN_PYTHON = pytest.mark.parametrize("function", [pytest.param("python", marks=pytest.mark.long), "node"], indirect=True)


@pytest.mark.parametrize("target", ["topic", "awaited"])
def test_a_retry_resumes_and_copies_run_once(function, target):
    function.start(target, key="/id", wait=LONG_WAIT)
    assert function.children() == []
    function.switch("fail")
    assert not function.send(published())
    assert "the mailer is down" in function.cli("failures")
    function.switch("fail", False)
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(function.send, [published() for _ in range(8)]))
    assert function.read() == [*DONE, "mail"]
    assert len(function.children()) == 1
    assert "done" in function.cli("show", "mails:po-1")
    # Only Firebase says whether it retries.
    assert function.log().count("has failed and is stored") == (target == "awaited")
    assert "doesn't retry" not in function.log()
    assert target == "awaited" or function.seen() == ["po-1", "köln"]


@pytest.mark.parametrize(("target", "event"), [("unretried", published), ("upload", uploaded)])
def test_a_failed_event_is_kept(function, target, event):
    function.start(target)
    function.switch("fail")
    assert not function.send(event())
    failure = json.loads(function.cli("list", "--json"))
    assert "po-1" in function.cli("show", failure["id"], "--data", "-")


def test_without_retries_an_event_is_kept_before_its_run(function):
    function.start("unretried", key="/id")
    function.switch("hang")
    with ThreadPoolExecutor(1) as pool:
        pool.submit(function.send, published())
        wait_until(lambda: function.read() == DONE)
        function.stop()
    assert "po-1" in function.cli("show", "mails:po-1", "--data", "-")


@pytest.mark.parametrize("function", ["python"], indirect=True)
def test_an_async_handler_runs_although_firebase_awaits_nothing(function):
    function.start("dropped")
    function.switch("fail")
    assert not function.send(published())
    assert function.read() == DONE


@pytest.mark.basic
def test_a_handler_runs_in_its_callers_thread_and_context(tmp_path):
    program = """
import asyncio, contextvars, threading
from cloudevents.http import CloudEvent
from pushonce import once

user = contextvars.ContextVar("user")
user.set("ada")

def mail(_):
    print("RAN", user.get(), threading.current_thread().name)

@once(consumer="awaited")
async def awaited(step):
    await step.do("mail", mail)

event = CloudEvent({"source": "s", "type": "t"})
for _ in range(2):
    once(consumer="plain")(lambda step: step.do("mail", mail))(event)
    asyncio.run(awaited(event))
awaited(event)
"""
    status, output = run(tmp_path, "python", "-c", program)
    assert (status, output.splitlines().count("RAN ada MainThread")) == (0, 2), output
    assert "never awaited" not in output


def test_a_blocking_function_starts_without_asyncio(tmp_path):
    program = """
import sys
from cloudevents.http import CloudEvent
import pushonce

event = CloudEvent({"source": "s", "type": "t"})
pushonce.once(consumer="mails")(lambda step: step.do("mail", lambda _: print("RAN")))(event)
assert "AsyncSteps" in dir(pushonce) and not hasattr(pushonce, "Missing")
assert "asyncio" not in sys.modules

from pushonce import *
assert AsyncSteps is pushonce.AsyncSteps
"""
    status, output = run(tmp_path, "python", "-c", program)
    assert (status, output.splitlines().count("RAN")) == (0, 1), output


def test_a_function_without_a_topic_reads_no_credentials(tmp_path):
    # Opening it would block, because nothing writes to it.
    os.mkfifo(credentials := tmp_path / "credentials.json")
    start = json.dumps({"name": "f", "event_type": "t", "route": {"consumer": "mails"}})
    env = {"GOOGLE_APPLICATION_CREDENTIALS": credentials}
    greeting = subprocess.check_output([WHEEL, "function"], input=start, text=True, cwd=tmp_path, env=env)
    assert "url" in json.loads(greeting)


def test_a_cancelled_caller_frees_its_key(tmp_path):
    program = """
import asyncio
from cloudevents.http import CloudEvent
from pushonce import once

@once(consumer="mails", wait="4m")
async def handle():
    print("RAN")

async def main():
    event = CloudEvent({"source": "s", "type": "t"})
    task = asyncio.create_task(handle(event))
    await asyncio.sleep(0)
    task.cancel()
    await handle(event)

asyncio.run(main())
"""
    status, output = run(tmp_path, "python", "-c", program)
    assert (status, output.splitlines().count("RAN")) == (0, 1), output


def test_a_document_is_json_for_the_key_and_the_handler_and_a_rejection_fails(function):
    function.start("created", key="/id", max_failures=1)
    function.switch("reject")
    rejected = document()
    assert [function.send(rejected) for _ in range(3)] == [False] * 3
    failures = json.loads(function.cli("list", "--json"))
    assert failures["event_status"] == "failing" and "no such article" in failures["detail"]
    function.switch("reject", False)
    assert function.send(document()) and function.send(document())
    assert function.read() == DONE
    name, data = function.seen()
    assert (name, datetime.fromisoformat(data.pop("at").replace("Z", "+00:00")).timestamp()) == ("o-7", 1768446000)
    place = {"latitude": 1.5, "longitude": 2.5}
    assert data == {"id": "po-1", "user": "users/ada", "place": place, "blob": "/wA=", "ratio": None, "lines": [{"data": 2}]}


@LONG_IN_PYTHON
def test_cancel_ends_the_retries_and_an_older_change_is_stale(function):
    function.start("written", key=["/after/id", "/after/v"], serialize="attribute:ce-subject", newest="/after/v")
    assert function.send(document("written", v="2")) and function.send(document("written", v="1"))
    assert (function.read(), function.seen()) == (DONE, None)
    function.switch("reject")
    assert not function.send(document("written", v="3"))
    function.cli("cancel", json.loads(function.cli("list", "--status", "failing", "--json"))["display"])
    assert function.send(document("written", v="3"))


@LONG_IN_PYTHON
def test_changes_of_one_document_never_overlap(function):
    function.start("written", serialize="attribute:ce-subject", wait=LONG_WAIT)
    with ThreadPoolExecutor(8) as pool:
        assert all(pool.map(function.send, [document("written") for _ in range(8)]))
    assert function.read() == DONE * 8


@pytest.mark.parametrize(("remedy", "runs"), [({}, 2), ({"key": "/after/id", "payload_check": "off"}, 1)])
@LONG_IN_PYTHON
def test_a_key_that_would_skip_a_later_change_fails_it_with_a_remedy(function, remedy, runs):
    first, second = document("written", v="1"), document("written", v="2")
    function.start("written", key="/after/id")
    assert [function.send(event) for event in (first, first, second)] == [True, True, False]
    assert "remove the option `key`" in function.log()
    function.start("written", **remedy)
    assert function.send(second)
    assert function.read() == DONE * runs


@LONG_IN_PYTHON
def test_a_key_that_would_skip_a_second_upload_fails_it(function):
    function.start("upload", key="/name")
    assert [function.send(uploaded(generation)) for generation in "112"] == [True, True, False]
    assert function.read() == DONE


@LONG_IN_PYTHON
def test_a_topic_can_run_once_a_day(function):
    function.start("topic", key="day:UTC")
    assert function.send(published()) and function.send(published())
    assert function.read() == DONE


def test_push_sends_documents_and_uploads_that_firebase_parses(function):
    created, upload = find_sample("functions.md", "sh", "firestore").splitlines()
    data = {"id": "po-1", "é": [None, True, -300, 1.5, {"text": "x" * 200}]}
    function.start("created")
    arguments = shlex.split(created.replace("8080", str(function.port)).replace("users/", "orders/"))
    function.cli(*arguments[1:3], json.dumps(data), *arguments[4:])
    assert (function.read(), function.seen()) == (DONE, ["ada", data])
    assert "documents/orders/ada" in function.cli("show", "orders/ada")
    function.cli(*arguments[1:3], json.dumps(data), *[argument.replace("/ada", "/zoë") for argument in arguments[4:]])
    assert "it has succeeded" in function.cli("show", "orders/zoë")
    function.start("written")
    change = json.dumps({"before": {"status": "paid"}, "after": {"id": "po-2"}})
    options = [argument.replace("created", "written") for argument in arguments[4:]]
    function.cli("push", f"localhost:{function.port}", change, *options)
    assert (function.read("po-2"), function.seen()) == (DONE, {"status": "paid"})
    function.start("upload")
    function.cli(*shlex.split(upload.replace("8080", str(function.port)))[1:])
    assert function.read("a.csv") == DONE


def test_an_upload_runs_once_under_several_ids(function):
    function.start("upload")
    assert all(function.send(uploaded(generation)) for generation in "112")
    assert (function.read(), function.seen()) == (DONE * 2, "uploads")


def test_a_plain_function_takes_protobuf_and_another_function_with_its_consumer_fails(function):
    event = document()
    function.start("plain")
    assert function.send(event) and function.send(event)
    function.start("created")
    assert not function.send(event) and not function.send(event)
    assert "Give each function a consumer" in function.log()
    assert function.read() == DONE
    function.start("created", consumer="own")
    assert function.send(event)
    assert function.read() == DONE * 2


def test_after_a_kill_of_either_process_only_the_open_step_repeats(function):
    function.start("topic", key="/id")
    for order in "parent", "child":
        function.switch("hang")
        with ThreadPoolExecutor(1) as pool:
            first = pool.submit(function.send, published(order))
            wait_until(lambda order=order: function.read(order) == DONE and function.read("pids"))
            [child] = function.children()
            os.kill(child if order == "child" else int(function.read("pids")[-1]), 9)
            wait_until(lambda child=child: not is_running(child))
            function.switch("hang", False)
            assert not first.result()
        expire_leases(function.folder / ".pushonce.db")
        if function.language == "node" and order == "parent":
            function.start("topic", key="/id")
        wait_until(lambda order=order: function.send(published(order)))
        assert function.read(order) == [*DONE, "mail"]

    os.kill(*function.children(), 9)
    assert function.send(published("next"))


def test_the_child_takes_nothing_without_its_secret_and_a_sleep_fails(function):
    function.start("unretried")
    function.switch("sleep")
    assert not function.send(published())
    assert "a function must become a service" in function.cli("failures")
    assert function.log().count("Firebase doesn't retry") == 1
    url = re.search(r"steps use (127\.0\.0\.1:\d+)", function.log())[1]
    for path in "", "events", "events/x", "signals", ".function/unretried":
        assert CLIENT.post(f"http://{url}/{path}", json={}).status_code == 404


@pytest.mark.parametrize(
    ("options", "variables", "error"),
    [
        ({"timers": True}, {}, "a function has no timers"),
        ({"keys": "/id"}, {}, "no option `keys`"),
        ({"consumer": ""}, {}, "`consumer` is missing"),
        ({"key": "/nothing"}, {}, "unkeyed"),
        ({}, {"K_SERVICE": "f"}, "PUSHONCE_STORE"),
        ({}, {"K_SERVICE": "f", "PUSHONCE_STORE": "sqlite:///tmp/keys.db"}, "a shared store"),
        ({}, {"K_SERVICE": "f", "PUSHONCE_STORE": "memory:"}, "a shared store"),
        pytest.param({}, {"K_SERVICE": "f", "FUNCTIONS_EMULATOR": "true"}, None, marks=pytest.mark.basic),
    ],
)
@pytest.mark.parametrize("language", ["python", "node"])
def test_a_mistake_fails_the_event_before_the_handler(tmp_path, language, options, variables, error):
    event = json.dumps({"specversion": "1.0", "id": "1", "source": "s", "type": "t"})
    route = json.dumps({"consumer": "mails", **options})
    python = f"from cloudevents.http import CloudEvent as E; from pushonce import once; once(**{json.loads(route)})(lambda: print('RAN'))(E({event}))"  # noqa: E501
    node = f"require({json.dumps(str(PROJECT / 'node_modules/pushonce'))}).once({route}, () => console.log('RAN'))({event})"
    command = ["python", "-W", "error", "-c", python] if language == "python" else ["node", "--eval", node]
    status, output = run(tmp_path, *command, env=os.environ | variables)
    assert (status != 0, "RAN" in output.splitlines()) == (bool(error), not error), output
    assert (error or "") in output and "ResourceWarning" not in output


def test_once_without_a_route_names_both_remedies(function):
    function.start("routeless")
    assert not function.send(published())
    assert "give `once` its route" in function.log()
    assert (function.read(), function.children()) == ([], [])


def test_a_fork_gets_its_own_child_and_does_not_keep_its_parents_alive(tmp_path):
    program = """
import os, time
from cloudevents.http import CloudEvent
from pushonce import _child, once

handle = once(consumer="mails")(lambda step: step.do("mail", lambda _: None))

def find_child():
    handle(CloudEvent({"source": "s", "type": "t"}))
    [(child, _)] = _child._CHILDREN.values()
    return child.pid

first = find_child()
if os.fork():
    os._exit(0)
assert find_child() != first
while os.path.exists(f"/proc/{first}/fd/0"):
    time.sleep(0.02)
print("it has ended")
"""
    assert "it has ended" in run(tmp_path, "python", "-c", program)[1]


def test_the_guide_runs_and_can_be_rehearsed(function):
    folder = function.folder = PROJECT / f"functions_guide_{function.language}"
    folder.mkdir()
    is_python = function.language == "python"
    source = folder / ("main.py" if is_python else "index.js")
    source.write_text(find_sample("functions.md", "python" if is_python else "js"))
    function.start("confirm", source=source)
    commands = find_sample("functions.md", "sh", "functions-framework").replace("8080", str(function.port))
    for command in commands.splitlines()[1:]:
        status, output = run(folder, *shlex.split(command, comments=True))
        assert status == 0, output
    assert function.log().count("mailing po-1") == 1

    headers, body = published()
    event = {name.removeprefix("ce-"): value for name, value in headers.items() if name.startswith("ce-")}
    python = f"""
import builtins, main
from cloudevents.http import CloudEvent
from pushonce.testing import rehearse
mails, say = [], print
builtins.print = lambda *words: mails.append(words)
say(rehearse(main.confirm, CloudEvent({event}, {json.loads(body)}), effects=mails, reset=mails.clear, TOLERATE).steps)
"""
    node = f"""
const [mails, say] = [[], console.log];
console.log = (...words) => mails.push(words);
const options = {{ effects: mails, reset: () => mails.splice(0), TOLERATE }};
const event = {json.dumps({**event, "data": json.loads(body)})};
require("pushonce/testing").rehearse(require("./index.js").confirm, event, options).then(({{ steps }}) => say(steps));
"""
    command = ["python", "-c", python] if is_python else ["node", "-e", node]
    option = "tolerate='mailing'" if is_python else "tolerate: 'mailing'"
    status, output = run(folder, *command[:2], command[2].replace("TOLERATE", option))
    assert (status, re.findall(r"\w+", output)) == (0, ["mail"]), output
    status, output = run(folder, *command[:2], command[2].replace("TOLERATE", ""))
    assert status != 0 and "crash during" in output


def test_firebase_deploys_the_guides_upload_function_with_retries(tmp_path):
    (tmp_path / "main.py").write_text(find_sample("functions.md", "python", "storage_fn"))
    program = "from firebase_functions.private import serving as s; print(s.functions_as_yaml(s.get_functions()))"
    status, output = run(tmp_path, "python", "-c", program, env=os.environ | OFFLINE)
    assert status == 0 and "retry: true" in output and "timeoutSeconds: 540" in output, output
    assert not list(tmp_path.glob(".pushonce*"))


@pytest.mark.long
def test_firebases_types_reach_the_handlers_event():
    (folder := PROJECT / "functions_types").mkdir()
    (folder / "index.mts").write_text("""
import { onDocumentCreated } from "firebase-functions/firestore";
import { once } from "pushonce";
import { z } from "zod";

export const welcome = onDocumentCreated(
  { document: "users/{uid}", retry: true },
  once({ consumer: "welcome" }, z.object({ email: z.string() }), async ({ data }, event) => {
    // @ts-expect-error -- the path has no such parameter
    void event.params.order;
    return data.email + event.params.uid;
  }),
);
declare const handler: ReturnType<typeof once>;
void handler("request", "response");
// @ts-expect-error -- a function has no timers
once({ consumer: "trials", timers: true }, () => {});
""")
    assert run(folder, "tsc", "--strict", "--skipLibCheck", "--module", "node16", "--types", "node", "index.mts") == (0, "")


def test_the_guides_upload_is_rehearsed_alone_and_with_a_second_one(tmp_path):
    source = find_sample("functions.md", "python", "storage_fn")
    (tmp_path / "test_main.py").write_text(
        find_sample("functions.md", "python", "rehearse")
        + """
def test_the_newest_upload_wins(monkeypatch):
    from pushonce.testing import rehearse_together

    resized = {}
    monkeypatch.setattr(main, "resize", lambda name, generation, id: resized.update({name: generation}))
    upload = {"bucket": "photos", "name": "a.png", "metageneration": "1", "contentType": "image/png"}
    attributes = {"type": "google.cloud.storage.object.v1.finalized", "source": "test"}
    events = {n: CloudEvent(attributes, upload | {"generation": n}) for n in "12"}
    check = lambda run: resized == {"a.png": "2"}
    rehearse_together(main.thumbnail.__wrapped__, events, effects=resized.values, reset=resized.clear, check=check)
"""
    )
    for program, result in (source, "2 passed"), (re.sub(", serialize=.*True", "", source), "1 failed, 1 passed"):
        (tmp_path / "main.py").write_text(program)
        output = run(tmp_path, "python", "-B", "-m", "pytest", "--quiet", env=os.environ | OFFLINE)[1]
        assert result in output, output
