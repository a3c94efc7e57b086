"""`rehearse`: plays what production will do to a handler, and compares the effects."""

import json
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from os import PathLike
from typing import Any

from ._encode import encode
from ._stage import Event, Stage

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
        strict: Overrides the route's `strict`.

    Raises:
        AssertionError: With the story of each kind of history that differs, and the likely remedy.
    """
    __tracebackhide__ = True
    pairs = signals.items() if isinstance(signals, Mapping) else signals
    options = {
        "period": period,
        "strict": strict if isinstance(path, str) else None,
        "signals": [(name, json.loads(encode(value))) for name, value in pairs],
    }
    stage = Stage([Event.of(path, data, headers, attributes)], effects, reset)
    passed = stage.play(app, routes, tolerate, **options)
    if passed["steps"] and not callable(effects) and not any(stage.recorded):
        raise AssertionError(_STALE_LIST)
    # Not a warning, which a test suite may turn into an error.
    if note := passed.pop("note"):
        print(note, file=sys.stderr)
    recorded = {name: stage.recorded[tuple(passed[name])] for name in ("effects", "effects_without_signals")}
    return Rehearsed(**passed | recorded)
