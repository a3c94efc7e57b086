"""`rehearse`: plays what production will do to a handler, and compares the effects.

The packaged proxy chooses, plays and judges the histories. This module calls the handler and the fakes when it asks.
"""

import asyncio
import json
import os
from base64 import b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from contextvars import copy_context
from dataclasses import dataclass, field
from datetime import datetime, timezone
from os import PathLike
from typing import Any

from ._app import App
from ._effects import copy_effect, write_effect
from ._encode import encode
from ._engine import Engine
from ._errors import summarize
from ._sqlalchemy import note_test_delivery

_STALE_LIST = (
    "the rehearsal has nothing to compare: steps ran, but the list `effects` stayed empty. If `reset` replaces the list, "
    "as `reset_mock` does, or if the handler rightly has no effect, pass a function as `effects`."
)


@dataclass(frozen=True, kw_only=True)
class Rehearsed:
    """The result of a `rehearse` that has passed."""

    steps: list[str]
    """The steps, sleeps and waits, in the order in which they first began. Compare them with a list, so that a rename
    fails your test."""
    effects: list[Any]
    """What the fakes recorded in the run that had no faults and got every signal."""
    effects_without_signals: list[Any] = field(default_factory=list)
    """The same for the run that got no signal, so that each wait timed out."""
    histories: int
    """How many histories were played."""
    is_sampled: bool
    """Whether only some steps of a fan-out or a loop got faults, or a history was stopped at its 30th wait."""


def rehearse(
    app: object,
    path: object,
    data: object = None,
    *,
    effects: Sequence[object] | Callable[[], object],
    reset: Callable[[], object],
    signals: Mapping[str, object] | Iterable[tuple[str, object]] = (),
    tolerate: str | Iterable[str] = (),
    headers: Mapping[str, str] | None = None,
    attributes: Mapping[str, str] | None = None,
    period: str | None = None,
    routes: str | PathLike[str] | None = None,
    strict: bool | None = None,
) -> Rehearsed:
    """Plays duplicates, crashes, transient failures and signals against a handler, behind the real proxy:
    `rehearse(app, "/orders", {"id": "po-1"}, effects=fakes.calls, reset=fakes.reset)`. Each history must end with the same
    effects, in any order, as a run without faults.

    The histories are a duplicate, a crash before and during each step, a crash at the handler's end, and one transient
    failure of each step and of each call of `may_fail`. Sleeps take no time. If a step's failure is accepted, or an
    at-most-once step is lost, only a repeated effect fails the rehearsal. It is a test, not a proof: each history has one
    fault, and follows the branches that this message and these fakes lead to.

    In an async test it blocks the loop and works in another thread, so the handler can't use that loop's objects.

    Args:
        app: A WSGI or ASGI app, whose lifespan runs once, or a test client of Flask, Starlette, httpx or Django. Or a
            function whose `once` has a route.
        path: The handler's path. For a function, the CloudEvent that it is called with; leave `data` out then.
        data: The request's body: bytes, or a value that is sent as JSON. If it is a Pub/Sub envelope, which a CloudEvent
            function needs, `once` gets its data.
        effects: The list that the fakes append to, or a function that returns one. Record what a user would notice, with
            its arguments, and leave out reads and times. A fake provider must drop a call whose idempotency key it has
            seen. The handler's events, signals and cancels count too.
        reset: Empties the fakes and the database. It is called before each history.
        signals: Values by name, or pairs, which allow two values for one name. Each is sent before its wait, during it,
            between two waits and never.
        tolerate: An effect that contains such a text may repeat if its step is interrupted. Use it for a provider that has
            no idempotency keys.
        headers: Added to each request.
        attributes: Those of the handler's `Message`.
        period: As for `FakeProxy`.
        routes: The proxy's file, which must have a route for `path`. By default `./routes.toml` is used if it has one.
        strict: Overrides the route's `strict`. Without a route the default is False.

    Raises:
        AssertionError: With the story of each kind of history that differs, and the likely remedy.
    """
    __tracebackhide__ = True
    body = data if isinstance(data, bytes) else b"" if data is None else encode(data)
    own_headers = {"content-type": "application/json"} | {name.lower(): value for name, value in (headers or {}).items()}
    pairs = signals.items() if isinstance(signals, Mapping) else signals
    start = {
        "language": "python",
        "now": datetime.now(timezone.utc).isoformat(),
        "path": path if isinstance(path, str) else "/",
        "headers": {name: str(value) for name, value in own_headers.items()},
        "attributes": {name: str(value) for name, value in (attributes or {}).items()},
        "period": period,
        "routes": routes and os.fspath(routes),
        "strict": strict if isinstance(path, str) else None,
        "signals": [(name, json.loads(encode(value))) for name, value in pairs],
        "tolerate": [tolerate] if isinstance(tolerate, str) else list(tolerate),
    }

    def run() -> Rehearsed | Exception:
        with App.start(app, path) as started:
            sent, function = (body, None) if isinstance(path, str) else _describe_function(started)
            with closing(Engine(start | {"data": b64encode(sent).decode(), "function": function})) as engine:
                return _serve(engine, started, body, own_headers, effects, reset)

    result = _call_outside_loop(run)
    if isinstance(result, Exception):
        raise result
    return result


def _serve(
    engine: Engine,
    app: App,
    body: bytes,
    headers: dict[str, str],
    effects: Sequence[object] | Callable[[], object],
    reset: Callable[[], object],
) -> Rehearsed | Exception:
    """Does what the proxy asks for, until it has judged. A failure is returned, so that it has none of these frames."""
    # What the fakes have recorded, by the strings that the proxy has got for it.
    recorded: dict[tuple[str, ...], list[object]] = {}
    exception = None
    while (ask := engine.next_ask())["ask"] != "end":
        if ask["ask"] == "reset":
            app.resolve(reset())
            engine.begin_history(ask["failing_step"], ask["failing_call"])
            engine.reply(ask)
        elif ask["ask"] == "call":
            note_test_delivery()
            response = app.post(body, headers | engine.begin_run(ask["headers"]))
            exception, text = response.exception, response.body.decode(errors="replace")
            error = summarize(exception) if isinstance(exception, Exception) else None
            engine.reply(ask, status=response.status, headers=response.headers, body=text, error=error)
        else:
            calls, own = engine.end_history(), list(app.resolve(effects()) if callable(effects) else effects)
            sent = [(kind, {name: it for name, it in request.items() if it is not None}) for kind, request in ask["sent"]]
            texts = [*map(write_effect, own), *(f"{kind} {write_effect(request)}" for kind, request in sent)]
            texts = [text.encode(errors="backslashreplace").decode() for text in texts]
            if tuple(texts) not in recorded:
                recorded[tuple(texts)] = list(map(copy_effect, own))
            engine.reply(ask, effects=texts, calls=calls)
    if "passed" not in ask:
        failure = AssertionError(ask["failed"]) if "failed" in ask else ValueError(ask["invalid"])
        failure.__cause__ = exception if str(failure).startswith("the rehearsal failed: without") else None
        return failure
    passed = ask["passed"]
    if passed["steps"] and not callable(effects) and not any(recorded):
        return AssertionError(_STALE_LIST)
    return Rehearsed(**passed | {name: recorded[tuple(passed[name])] for name in ("effects", "effects_without_signals")})


def _describe_function(function: App) -> tuple[bytes, dict[str, Any]]:
    """A first call, which skips the handler, shows the event and the route that the proxy would get."""
    calls: list[tuple[bytes, dict[str, Any]]] = []
    function.call_function(lambda *call: calls.append(call))
    if not calls:
        raise TypeError("`rehearse` with an event needs a function whose `once` has a route")
    return calls[0]


def _call_outside_loop(run: Callable[[], Rehearsed | Exception]) -> Rehearsed | Exception:
    """Flask's async views and Django's ORM refuse a thread with a running loop."""
    if asyncio._get_running_loop() is None:
        return run()
    with ThreadPoolExecutor(1, thread_name_prefix="pushonce") as pool:
        return pool.submit(copy_context().run, run).result()
