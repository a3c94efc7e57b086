"""Signals and cancels to the handlers of other keys, in the proxy's protocol."""

import json
from collections.abc import Sequence
from typing import Literal, cast
from uuid import UUID

from ._encode import Unserializable, encode_message
from ._errors import StepFailed, Waiting
from ._protocol import OUTER_STEP, TOO_EARLY, reporting_failure
from ._transport import Exchange, Transport, find_local_transport, run_blocking

KeyPart = str | int | UUID
Key = KeyPart | Sequence[KeyPart]
Signalled = Literal["sent", "already-sent", "late", "delayed"]
Cancelled = Literal["unfinished", "running", "not-begun", "already-done"]


def signal(consumer: str, key: Key, name: str, value: object = None) -> Signalled:
    """As `Steps.signal`, for code outside a handler, such as a page. It blocks until the proxy has responded.

    `pushonce run` tells the service where its proxy is. With `pushonce proxy`, set PUSHONCE_LOCAL for both.
    In a test without that variable, that test's newest `FakeProxy` gets the signal.
    """
    transport, body = find_local_transport(), _describe_signal(consumer, key, name, value)
    return cast(Signalled, run_blocking(transport, _send("signal", body)))


def signal_existing(consumer: str, key: Key, name: str, value: object = None) -> Signalled | Literal["not-found"]:
    """As `signal`, but sends nothing and returns "not-found" unless an event of this key has begun to run.

    Use it where a caller chooses the key, as on an approval page.
    """
    body = _describe_signal(consumer, key, name, value, "existing_key")
    return cast(Signalled, run_blocking(find_local_transport(), _send("signal", body)))


def signal_in_run(transport: Transport, consumer: str, key: Key, name: str, value: object) -> Exchange[Signalled]:
    with reporting_failure(transport, "signal"):
        body = _describe_signal(consumer, key, name, value)
    return cast(Signalled, (yield from _send("signal", body)))


def cancel_in_run(transport: Transport, consumer: str, key: Key) -> Exchange[Cancelled]:
    with reporting_failure(transport, "cancel"):
        body = json.dumps(_describe_target(consumer, key)).encode()
    return cast(Cancelled, (yield from _send("cancel", body)))


def _describe_target(consumer: str, key: Key, field: str = "key") -> dict[str, object]:
    parts = key if isinstance(key, list | tuple) else [key]
    if not parts or not all(isinstance(part, KeyPart) and not isinstance(part, bool) for part in parts):
        raise TypeError("a key must be a string, an integer, a UUID, or a tuple of those for a joined key")
    # `str` alone would give the name of an enum's member.
    texts = [part if isinstance(part, str) else str(int(part) if isinstance(part, int) else part) for part in parts]
    return {"consumer": consumer, field: texts, "outer": OUTER_STEP.get()}


def _describe_signal(consumer: str, key: Key, name: str, value: object, field: str = "key") -> bytes:
    if not isinstance(name, str) or not name:
        raise TypeError("the name of a signal must be a string that is not empty")
    try:
        data = encode_message(value)
    except Unserializable as reason:
        raise StepFailed(f"the signal `{name}` can't be sent: {reason}") from None
    head = json.dumps({**_describe_target(consumer, key, field), "name": name}).encode()
    return b'%b, "value": %b}' % (head[:-1], data)


def _send(kind: str, body: bytes) -> Exchange[str]:
    status, response = yield "POST", "", kind, body
    if status == TOO_EARLY:
        raise Waiting(f"{kind}: the run waits")
    if status != 200:
        raise StepFailed(f"{kind}: {response.decode(errors='replace').strip() or f'status {status}'}")
    return str(json.loads(response)["result"])
