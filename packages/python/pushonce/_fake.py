"""A proxy for unit tests. The packaged proxy keeps its message in memory, so it follows production's rules."""

import json
import os
import subprocess
import sys
import threading
from base64 import b64encode
from collections.abc import Mapping
from functools import cache, partial
from os import PathLike
from traceback import walk_stack
from typing import Any
from unittest import TestCase
from uuid import uuid4

from ._child import find_binary
from ._encode import encode
from ._http import Reply
from ._protocol import TOO_EARLY
from ._sqlalchemy import note_test_delivery
from ._transport import FAKE_RUNS, FAKE_SIGNALS
from ._typed import strip_tags


class FakeProxy:
    """Delivers one message when the test asks: `client.post("/orders", headers=fake.deliver())`.

    It applies no key rule. `rehearse` does.

    Unless PUSHONCE_LOCAL is set, the newest fake gets each `pushonce.signal` of the test that has created it or last called
    `deliver`. Its own waits receive that signal whatever its key is, unless `route` has another consumer.

    Args:
        data: What a handler with `@once` gets as the message's data: bytes, or a value that is encoded as JSON.
        attributes: Those of the handler's `Message`, whose id and publish time are the same in each delivery.
        period: `step.run.period`. If the key of `route` has a calendar period, the default is that of 15 January 2026.
        strict: Overrides the route's `strict`.
        route: The path of a route in `routes`, from which it takes `strict`, `timers` and the topics of `publish`.
        routes: The proxy's file.
    """

    outcome: str | None
    """How the last delivery has ended, such as "ran", "failed" or "waiting". None until a handler with `@once` has ended."""
    ran: list[str]
    """The steps whose work has begun, in order, over all deliveries."""
    values: dict[str, Any]
    """The JSON value of each finished step."""
    published: list[dict[str, Any]]
    """The `id`, `topic`, `data` and `ordering_key` of each event of `step.publish`, with repeats."""
    signalled: list[dict[str, Any]]
    """The `consumer`, `key`, `name` and `value` of each signal. A key is a list of its parts as strings."""
    cancelled: list[dict[str, Any]]
    """The `consumer` and `key` of each `step.cancel`."""
    sleeping: str | None
    """The sleep or the wait that has ended the last run. At the next `deliver` it is over, or has timed out."""
    sleeping_for: float | None
    """The seconds of that sleep, or the timeout of that wait."""
    retry_after: float | None
    """The seconds after which the last run has asked for a retry."""

    def __init__(
        self,
        data: object = None,
        *,
        attributes: Mapping[str, str] | None = None,
        period: str | None = None,
        strict: bool | None = None,
        route: str | None = None,
        routes: str | PathLike[str] = "routes.toml",
    ) -> None:
        body = b64encode(data if isinstance(data, bytes) else b"" if data is None else encode(data)).decode()
        options = {"attributes": dict(attributes or {}), "period": period, "strict": strict, "route": route}
        self._ask = partial(_ask, **_ask("new", data=body, routes=os.path.abspath(routes), **options))
        self._test = _find_test()
        FAKE_RUNS[FAKE_SIGNALS] = partial(self._send, "/signals")
        vars(FAKE_RUNS[FAKE_SIGNALS])["is_in_use"] = lambda: self._test in (None, _find_test())

    def __getattr__(self, name: str) -> Any:
        if name not in FakeProxy.__annotations__:
            raise AttributeError(name)
        state = self._ask("state")
        return {step: strip_tags(value) for step, value in state[name].items()} if name == "values" else state[name]

    def deliver(self, *, replay: bool = False, tie: bool = False) -> dict[str, str]:
        """Ends the previous run, and returns the next one's headers. The options set `Run.is_replay` and `is_tie`.

        Once the message is done, the headers make `@once` skip the handler.
        """
        note_test_delivery()
        self._test, url = _find_test(), f"fake:{uuid4()}"
        headers: dict[str, str] = self._ask("deliver", replay=replay, tie=tie)["headers"]
        FAKE_RUNS[url] = partial(self._send, headers.get("pushonce-steps"))
        vars(FAKE_RUNS[url])["is_fake"] = True
        return headers | {"pushonce-steps": url}

    def signal(self, name: str, value: object = None) -> None:
        """Sends a signal, which the next `deliver` finds. Raises `ValueError` if its `wait_for` has timed out."""
        self._ask("signal", name=name, value=json.loads(encode(value)))

    def effect_id(self, step: str) -> str:
        """The id that the work of this step gets."""
        return str(self._ask("effect_id", step=step)["id"])

    def crash_before(self, step: str) -> None:
        """Ends the next run that reaches this step, before its work."""
        self._ask("crash", step=step, is_during=False)

    def crash_during(self, step: str) -> None:
        """Ends the next run that does this step, between its work and its checkpoint."""
        self._ask("crash", step=step, is_during=True)

    def _send(self, url: str | None, method: str, name: str, query: str, body: bytes) -> Reply:
        if url is None:
            return TOO_EARLY, b"the message is done"
        step = {"url": url, "method": method, "name": name, "query": query, "body": body.decode(errors="replace")}
        reply = self._ask("step", step=step)
        return reply["status"], reply["body"].encode()


@cache
def _start(_process: int) -> tuple["subprocess.Popen[bytes]", threading.Lock]:
    """It ends with this process. Without variables, it can't reach the developer's store, secrets or credentials."""
    pipe = subprocess.PIPE
    return subprocess.Popen([find_binary(), "rehearse", "--fake"], stdin=pipe, stdout=pipe, env={}), threading.Lock()


def _ask(op: str, /, **members: object) -> dict[str, Any]:
    child, lock = _start(os.getpid())
    assert child.stdin and child.stdout
    with lock:
        child.stdin.write(json.dumps({"op": op, **members}, ensure_ascii=False).encode(errors="replace") + b"\n")
        child.stdin.flush()
        reply: dict[str, Any] = json.loads(child.stdout.readline() or '{"error": "the proxy of `FakeProxy` has exited"}')
    if "error" in reply:
        raise ValueError(reply["error"])
    return reply


def _find_test() -> object:
    """Identifies the running test of pytest or unittest."""
    # Under gevent, the main thread has the id of a greenlet.
    frames = walk_stack(sys._current_frames().get(threading.main_thread().ident or 0, sys._getframe()))
    cases = (frame.f_locals["self"] for frame, _ in frames if frame.f_code is TestCase.run.__code__)
    return os.environ.get("PYTEST_CURRENT_TEST", "").rpartition(" ")[0] or next(cases, None)
