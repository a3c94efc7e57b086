"""The commands and the console's requests, on the store of an incident."""

import json
import os
import re
import signal
import time
from base64 import b64encode
from collections.abc import Iterator
from datetime import datetime, timezone
from functools import partial
from pathlib import Path
from urllib.request import Request, urlopen

from project import list_descendants
from report import Cases, Sample
from rig import TOPIC, Rig, Tools, Usage, call_pubsub

from sender import encode_event, push_each, send, submit_task

EVENTS = 50
"""Of each status, at the usual size."""
KEYS = 4
STORELESS = ("push", "check", "schema", "new", "subscribe")


def list_keys(prefix: str, count: int, group: int = 0) -> str:
    return " ".join(f"{prefix}-{number}" for number in range(group * count, (group + 1) * count))


def run_command(rig: Rig, words: str, expected: str = "", count: int = 0, cli: Path | None = None) -> Usage:
    """The output must have `expected` that often, so that the command is known to have done its work."""
    options = ["--emulator"] * (words.split()[0] not in STORELESS)
    usage, output = rig.measure_program([cli or rig.tools.project.binary, *words.split(), *options])
    if expected and (found := len(re.findall(expected, output))) != count:
        raise RuntimeError(f"`{words[:60]}` has printed {expected!r} {found} times, and not {count}:\n{output[-600:]}")
    return usage


def ask_console(rig: Rig, words: str) -> Usage:
    """Includes the console's start, and the process that it starts for the request."""

    def ask(pid: int, output: Path) -> None:
        try:
            deadline = time.monotonic() + 60
            while not (url := re.search(r"(http://\S+)/#(\S+)\s", output.read_text())):
                if time.monotonic() > deadline:
                    raise TimeoutError(output.read_text())
                time.sleep(0.005)
            headers = {"origin": url[1], "pushonce-token": url[2], "content-type": "application/json"}
            with urlopen(Request(f"{url[1]}/run", json.dumps(words.split()).encode(), headers)) as response:
                if b"orders" not in (text := response.read()):
                    raise RuntimeError(f"`{words[:60]}` has returned {text[-500:]!r}")
        finally:
            os.kill(list_descendants(pid)[0], signal.SIGTERM)

    return rig.measure_program(
        [rig.tools.project.binary, "console", "--write", "--emulator"], ask, (0, 128 + signal.SIGTERM)
    )[0]


def forward_dead_letters(rig: Rig, count: int) -> str:
    """Does what Pub/Sub does when it gives up, and returns the subscription."""
    topic, subscription = (f"projects/scale/{kind}/{rig.name}-dead" for kind in ("topics", "subscriptions"))
    call_pubsub("PUT", topic, {})
    call_pubsub("PUT", subscription, {"topic": topic, "ackDeadlineSeconds": 60})
    now = datetime.now(timezone.utc).isoformat(timespec="milliseconds")
    source = {"Subscription": "orders", "SubscriptionProject": "scale", "DeliveryCount": "5", "TopicPublishTime": now}
    attributes = {f"CloudPubSubDeadLetterSource{name}": value for name, value in source.items()}
    messages = [{"data": b64encode(encode_event(f"lost-{it}")).decode(), "attributes": attributes} for it in range(count)]
    call_pubsub("POST", f"{topic}:publish", {"messages": messages})
    return subscription


def list_cases(tools: Tools, store: str) -> Cases:
    return [("CLI", partial(measure, tools, store))]


def measure(tools: Tools, store: str, scale: int) -> Iterator[Sample]:
    rig, events, keys = Rig(tools, store, "layer"), EVENTS * scale, KEYS * scale

    def command(name: str, words: str, expected: str = "", count: int = 0, size: int = events) -> Sample:
        return Sample(name, size, "CLI", run_command(rig, words, expected, count))

    with rig.serve():
        send(rig.port, push_each("/orders", "done", events))
        send(rig.port, push_each("/orders", "failing", events, "fail"), (500,))
        send(rig.port, push_each("/orders", "dead", events, "reject"))
        send(rig.port, push_each("/orders", "audited", events, "decline", 3))
        send(rig.port, push_each("/trials", "waiting", events, "wait"), (202,))
        send(rig.port, map(submit_task, range(events)), (202,))
    yield command("`failures`", "failures", f"(?m)^{events} +(failing|dead)", 2)
    yield command("`failures --scan`", "failures --scan", f"(?m)^{events} +(failing|dead)", 2)
    yield command("`list`", "list --json", '"key":"(failing|dead|waiting)-', 3 * events)
    ids = re.findall(r'"orders:dead-\d+","id":"([^"]+)', (rig.folder / "output").read_text())
    yield command("`show KEY`", "show orders:dead-1 --json", "(?m)^{.*orders:dead-1", 1)
    yield command("`show ID`", "show dead-1 --json", "(?m)^{.*orders:dead-1", 1)
    yield command("`tasks list`", "tasks list --json", '"task_id"', events)
    yield command("`doctor`", "doctor")
    yield command("`purge`", "purge")
    for name, words in [
        ("first page", "list --totals --limit=1000"),
        ("an event", "show --request -- orders:dead-1"),
        ("a search", "show -- dead-1\N{HORIZONTAL ELLIPSIS}"),
        ("a replay's dialog", f"replay --dry-run --bulk -- {' '.join(ids[: 10 * scale])}"),
    ]:
        yield Sample(name, events, "console", ask_console(rig, words))
    yield command("`signal`", "signal trials:waiting-0 other")
    yield command("`reset`, {} keys", f"reset {list_keys('orders:done', keys)}", "(?m)^orders:done-", keys, keys)
    yield command("`cancel`, {} keys", f"cancel {list_keys('trials:waiting', keys)}", "(?m)^trials:waiting-", keys, keys)
    yield command("`erase`, {} keys", f"erase {list_keys('trials:waiting', keys, 1)}", "(?m)^trials:waiting-", keys, keys)
    yield command("`dismiss --all`", "dismiss --all --json", '"orders:audited-', events)
    yield command("`discard`, {} keys", f"discard {list_keys('orders:dead', keys)} --json", '"changed"', keys, keys)
    yield command("`discard --all`", "discard --all --error SKU --json", '"changed"', events - keys)
    (rig.folder / "fixed").touch()
    with rig.serve():
        yield command("`replay`, {} keys", f"replay {list_keys('orders:failing', keys)} --json", '"succeeded"', keys, keys)
        yield command("`replay --all`", "replay --all --error template --json", '"succeeded"', events - keys)
        message = encode_event("pushed", padding=0).decode().replace(" ", "")
        yield command("`push --times {}`", f"push http://127.0.0.1:{rig.port}/orders {message} --times {keys}", size=keys)
    yield command("`receive`", f"receive {forward_dead_letters(rig, events)}", "(?m): stored", events)
    yield command("`redrive --all`", f"redrive --all --subscription orders --topic {TOPIC} --json", '"published"', events)
    yield command("`subscribe`", f"subscribe projects/scale/topics/{rig.name} http://127.0.0.1:{rig.port}/orders")
    yield command("`check`", "check")
    yield command("`schema`", "schema postgres")
    yield command("`new`", f"new {rig.name}")
