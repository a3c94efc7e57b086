"""Sleeps, waits for signals and later retries, in the proxy's protocol."""

import json
import re
from datetime import datetime, timedelta, timezone
from math import isfinite
from typing import Any, NoReturn

from ._decode import build_decoder, describe_mismatch, load_json, normalize_time
from ._errors import Retrying, StepFailed, Waiting
from ._protocol import OUTER_STEP, TOO_EARLY, reporting_failure
from ._transport import Exchange, Transport

Wait = float | timedelta
Time = datetime | str | float

_MAX_WAIT_SECONDS = 366 * 86_400
_MIN_MILLISECONDS = 1e11
"""As seconds this would be in the year 5138."""


def sleep(transport: Transport, name: str, until: Wait | datetime) -> Exchange[None]:
    """Returns once the sleep is over."""
    with reporting_failure(transport, name):
        _check_name(name)
        if isinstance(until, datetime) and until.utcoffset() is None:
            raise ValueError(f"{name}: the time needs a time zone, such as `tzinfo=timezone.utc`")
        time = {"until": until.isoformat()} if isinstance(until, datetime) else {"seconds": _to_seconds(until)}
    yield from _begin(name, "sleep", time)


def sleep_until(transport: Transport, name: str, time: Time) -> Exchange[None]:
    with reporting_failure(transport, name):
        until = _read_time(name, time)
    yield from sleep(transport, name, until)


def wait_for(transport: Transport, name: str, timeout: Wait, returns: Any, is_interim: bool = False) -> Exchange[Any]:
    with reporting_failure(transport, name):
        _check_name(name)
        decode, seconds = build_decoder(returns, {}), _to_seconds(timeout)
    body = yield from _begin(name, "wait", {"seconds": seconds, **({"interim": True} if is_interim else {})})
    if not body:
        return None
    with reporting_failure(transport, name):
        try:
            value = decode(load_json(body)["value"])
        except Exception as error:
            # A validation error would quote the value.
            raise StepFailed(
                f"{name}: the signal's value doesn't match `returns`: {describe_mismatch(error, returns)}. Deploy a type "
                "that reads it. Or drop it with `pushonce reset KEY --step NAME --force`, signal again, and replay the key"
            ) from None
    return True if value is None else value


def _begin(name: str, kind: str, end: dict[str, Any]) -> Exchange[bytes]:
    status, body = yield "POST", name, kind, json.dumps({**end, "outer": OUTER_STEP.get()}).encode()
    if status == TOO_EARLY:
        raise Waiting(f"{name}: the run sleeps")
    if status not in (200, 204):
        raise StepFailed(f"{name}: {body.decode(errors='replace').strip() or f'status {status}'}")
    return body


def _check_name(name: object) -> None:
    if not isinstance(name, str) or not name:
        raise TypeError("the name of a sleep must be a string that is not empty")


def _read_time(name: str, time: object) -> Wait | datetime:
    """A `timedelta` or a small number is a duration, as for `sleep`."""
    if isinstance(time, str) and re.fullmatch(r"\d{10,}(\.\d+)?", time, re.ASCII):
        time = float(time)
    if isinstance(time, datetime | timedelta):
        return time
    if isinstance(time, int | float) and not isinstance(time, bool) and isfinite(time):
        seconds = time / 1000 if time >= _MIN_MILLISECONDS else time
        return datetime.fromtimestamp(seconds, timezone.utc) if time > _MAX_WAIT_SECONDS else time
    if isinstance(time, str) and (parsed := parse_time(time)):
        return parsed
    raise TypeError(f"{name}: the time must be a `datetime` or an RFC 3339 string with a time zone, or a Unix time")


def parse_time(text: str) -> datetime | None:
    """None unless it is a time with an offset."""
    if not re.fullmatch(r".+[Tt ][\d:.]+([Zz]|[+-][\d:]+)", text.strip()):
        return None
    return datetime.fromisoformat(normalize_time(text))


def retry_after(transport: Transport, wait: Wait) -> NoReturn:
    report = {"retry_after": _to_seconds(wait), "outer": OUTER_STEP.get()}
    status, body = transport("POST", "", "", json.dumps(report).encode())
    if status != 204:
        raise StepFailed(f"retry_after: {body.decode(errors='replace').strip() or f'status {status}'}")
    raise Retrying("the handler asks for a retry")


def _to_seconds(wait: Wait) -> float:
    seconds = wait.total_seconds() if isinstance(wait, timedelta) else wait
    if isinstance(seconds, bool) or not isinstance(seconds, int | float) or not isfinite(seconds):
        raise TypeError("a wait must be a number of seconds or a `timedelta`")
    return max(seconds, 0)
