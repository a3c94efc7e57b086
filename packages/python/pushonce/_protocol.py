"""One call of a step in the proxy's protocol, shared by the sync and the async client."""

import json
import logging
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from ._decode import build_decoder
from ._encode import Unserializable, encode, find_failed_status
from ._errors import OpenTransaction, PermanentFailure, StepFailed, Waiting
from ._headers import truncate
from ._sqlalchemy import Writes
from ._transport import Transport

ExceptionTypes = type[Exception] | tuple[type[Exception], ...]

TOO_EARLY = 425
"""The proxy's status for a step of a run that sleeps."""
OUTER_STEP: ContextVar[str | None] = ContextVar("pushonce_outer_step", default=None)
_UNCOMMITTED = (
    "the step has returned with writes that are not committed, and after a rollback the retry would skip it. Commit "
    "inside the step, or pass `allow_transaction=True` if the writes may be lost"
)
_INNER_DEAD_LETTER = "its work returned `dead_letter`, which only the handler can: raise `PermanentFailure` instead"


def report_failure(transport: Transport, error: BaseException, step: str | None = None) -> None:
    """Tells the proxy that the run has failed, or a step outside of its work."""
    with suppress(StepFailed):
        transport("POST", "", "", json.dumps({"step": step, "error": _summarize(error)}).encode())


@contextmanager
def reporting_failure(transport: Transport, step: object) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        report_failure(transport, error, truncate(str(step)))
        raise


class StepCall:
    def __init__(self, transport: Transport, name: str, work: object, returns: Any, permanent: ExceptionTypes) -> None:
        # Checked now, because an error after the side effect could repeat it.
        if not isinstance(name, str):
            raise TypeError("the name of a step must be a string")
        if not name:
            raise StepFailed("the name of a step must not be empty")
        if not callable(work):
            raise TypeError(f"{name}: the work of a step must be a function, such as `lambda id: pay(order, id)`")
        kinds = permanent if isinstance(permanent, tuple) else (permanent,)
        if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
            raise TypeError(f"{name}: `permanent` must be an exception class or a tuple of them")
        self._transport = transport
        self._name = name
        self._outer = OUTER_STEP.get()
        self._permanent: ExceptionTypes = (PermanentFailure, *kinds)
        self._decode = build_decoder(returns, {})
        self._stored = b""
        self._is_strict = False

    def begin(self, at_most_once: bool) -> str | None:
        """Returns the effect id if the work must run."""
        outer = json.dumps({"outer": self._outer}).encode() if self._outer else b""
        status, body = self._send("POST", "at-most-once" if at_most_once else "", outer)
        if status == 201:
            effect_id = self._read_member(body, "id")
            self._is_strict = json.loads(body).get("strict") is True
            return effect_id
        self._stored = body
        return None

    @contextmanager
    def working(self) -> Iterator[None]:
        """Steps that begin meanwhile are inside this one."""
        token = OUTER_STEP.set(self._name)
        try:
            yield
        finally:
            OUTER_STEP.reset(token)

    def check(self, value: object, writes: Writes | None) -> None:
        """Raises an error of the work, if it has returned without having had its effect."""
        if (status := find_failed_status(value)) is not None:
            raise StepFailed(f"{self._name}: its HTTP request returned {status}")
        if isinstance(value, dict) and "pushonce-dead-letter" in value:
            if self._is_strict:
                raise StepFailed(f"{self._name}: {_INNER_DEAD_LETTER}")
            logging.getLogger("pushonce").warning("%s: %s", self._name, _INNER_DEAD_LETTER)
        if writes and writes.are_uncommitted():
            if self._is_strict:
                raise OpenTransaction(f"{self._name}: {_UNCOMMITTED}")
            logging.getLogger("pushonce").warning("%s: %s", self._name, _UNCOMMITTED)

    def serialize(self, value: object) -> bytes | Unserializable:
        try:
            return encode(value)
        except Unserializable as reason:
            return reason

    def complete(self, value: bytes | Unserializable) -> None:
        if isinstance(value, Unserializable):
            self._send("PUT", "unserializable", truncate(str(value)).encode())
            raise StepFailed(
                f"{self._name}: the step has run and won't run again, but its value can't be stored: {value}. Return "
                "only what later steps need, then use `pushonce reset --skip-step`"
            )
        self._send("PUT", "", value)
        self._stored = value

    def fail(self, error: BaseException) -> None:
        """Records the work's error. If it is permanent, raises what each retry will get."""
        # A nested step's trouble with the proxy says nothing about this work.
        if not isinstance(error, self._permanent) or isinstance(error, StepFailed):
            self.abort(error)
            return
        message = truncate(_describe(error) or type(error).__name__)
        self._send("PUT", "failed", json.dumps({"message": message}).encode())
        raise PermanentFailure(message) from error

    def abort(self, error: BaseException) -> None:
        with suppress(StepFailed):
            self._send("DELETE", "", _summarize(error).encode())

    def read_value(self) -> Any:
        """Decodes the stored bytes on the first run too, so that a retry can't get anything else."""
        if not self._stored:
            return None
        try:
            return self._decode(json.loads(self._stored))
        except Exception as error:
            # A validation error would quote the value.
            failed = StepFailed(f"{self._name}: the stored value doesn't match `returns` ({type(error).__name__})")
            report_failure(self._transport, failed, self._name)
            raise failed from None

    def _send(self, method: str, query: str, body: bytes = b"") -> tuple[int, bytes]:
        status, response = self._transport(method, self._name, query, body)
        if (method, status) == ("POST", 422):
            raise PermanentFailure(self._read_member(response, "message"))
        if status == TOO_EARLY:
            raise Waiting(f"{self._name}: the run waits")
        if status not in (200, 201, 204):
            raise StepFailed(f"{self._name}: {response.decode(errors='replace').strip() or f'status {status}'}")
        return status, response

    def _read_member(self, body: bytes, member: str) -> str:
        try:
            return str(json.loads(body)[member])
        except (ValueError, LookupError, TypeError):
            raise StepFailed(f"{self._name}: the proxy's response has no `{member}`") from None


def _summarize(error: BaseException) -> str:
    return truncate(f"{type(error).__name__}: {_describe(error)}")


def _describe(error: BaseException) -> str:
    with suppress(Exception):
        return str(error)
    return ""
