"""One call of a step in the proxy's protocol, shared by the sync and the async client."""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from typing import Any

from ._decode import describe_mismatch
from ._errors import (
    OpenTransaction,
    PermanentFailure,
    StepFailed,
    Waiting,
    build_permanent_failure,
    describe,
    find_original_type,
    mark_as_fatal,
    summarize,
    truncate,
)
from ._fastapi import BACKGROUND_TASKS
from ._http import Reply
from ._result import NeedsAsync, has_failed_part, raise_if_not_done
from ._sqlalchemy import Writes, watch_step
from ._transport import Exchange, Transport, is_fake, raise_planned_error
from ._typed import MissingClass, decode_typed, encode_typed

ExceptionTypes = type[Exception] | tuple[type[Exception], ...]

TOO_EARLY = 425
"""The proxy's status for a step of a run that sleeps."""
OUTER_STEP: ContextVar[str | None] = ContextVar("pushonce_outer_step", default=None)

_UNCOMMITTED = (
    "the step has returned with writes that are not committed, and after a rollback the retry would skip it. Commit "
    "inside the step, or pass `allow_transaction=True` if the writes may be lost"
)
_INNER_DEAD_LETTER = "its work returned `dead_letter`, which only the handler can: return a value for it to check"
_FAILED_PART = "some parts of its work have failed, and a retry would repeat the others: use `step.batch`"
_BACKGROUND_TASK = (
    "the step has only queued a background task, which runs after the ack and is lost if it fails: do that work inside "
    "the step"
)


def report_failure(transport: Transport, error: BaseException, step: str | None = None) -> None:
    """Tells the proxy that the run has failed, or a step outside of its work."""
    with suppress(StepFailed):
        transport("POST", "", "", json.dumps({"step": step, "error": summarize(error)}).encode())


def accept_failure(name: str) -> Exchange[None]:
    yield "POST", "", "", json.dumps({"step": name, "accepted": True}).encode()


def allow_skip(step: str) -> Exchange[None]:
    yield "POST", "", "", json.dumps({"step": step, "may_skip": True}).encode()


@contextmanager
def reporting_failure(transport: Transport, step: object) -> Iterator[None]:
    try:
        yield
    except Exception as error:
        report_failure(transport, error, truncate(str(step)))
        raise


def check_arguments(name: str, work: object, permanent: ExceptionTypes) -> tuple[type[Exception], ...]:
    """Returns the permanent errors as a tuple."""
    if not isinstance(name, str):
        raise TypeError("the name of a step must be a string")
    if not name:
        raise StepFailed("the name of a step must not be empty")
    if not callable(work):
        raise TypeError(f"{name}: the work of a step must be a function, such as `lambda id: pay(order, id)`")
    kinds = permanent if isinstance(permanent, tuple) else (permanent,)
    if not all(isinstance(kind, type) and issubclass(kind, Exception) for kind in kinds):
        raise TypeError(f"{name}: `permanent` must be an exception class or a tuple of them")
    return kinds


class StepCall:
    def __init__(self, transport: Transport, name: str, work: object, permanent: ExceptionTypes) -> None:
        # Checked now, because an error after the side effect could repeat it.
        kinds = check_arguments(name, work, permanent)
        self._transport = transport
        self._name = name
        self._outer = OUTER_STEP.get()
        self._permanent: ExceptionTypes = (PermanentFailure, *kinds)
        self._writes: Writes | None = None
        self._has_queued_tasks = False
        self._stored = b""

    def begin(self, at_most_once: bool) -> Exchange[str | None]:
        """Returns the effect id if the work must run."""
        outer = json.dumps({"outer": self._outer}).encode() if self._outer else b""
        status, body = yield from self._send("POST", "at-most-once" if at_most_once else "", outer)
        if status == 201:
            return self._read_members(body, "id", "strict")[0]
        self._stored = body
        return None

    @contextmanager
    def working(self, allow_transaction: bool) -> Iterator[None]:
        """Steps that begin meanwhile are inside this one."""
        raise_planned_error(self._transport, self._name)
        token, tasks = OUTER_STEP.set(self._name), BACKGROUND_TASKS.get()
        queued = len(tasks or ())
        try:
            with watch_step(is_enabled=not allow_transaction, is_test=is_fake(self._transport)) as self._writes:
                yield
        finally:
            OUTER_STEP.reset(token)
        self._has_queued_tasks = len(tasks or ()) > queued

    def judge(self, value: object) -> bytes | StepFailed:
        """Returns what to record. Raises an error of the work, if it has returned without having had its effect."""
        raise_if_not_done(self._name, value)
        if isinstance(value, dict) and "pushonce-dead-letter" in value:
            return StepFailed(_INNER_DEAD_LETTER)
        if has_failed_part(value):
            return StepFailed(_FAILED_PART)
        if self._writes and self._writes.are_uncommitted():
            return OpenTransaction(_UNCOMMITTED)
        if self._has_queued_tasks:
            return StepFailed(_BACKGROUND_TASK)
        return encode_typed(value)

    def complete(self, value: bytes | StepFailed) -> Exchange[None]:
        """The work has happened, so even a refusal is recorded. Otherwise every delivery would repeat the work."""
        if isinstance(value, bytes):
            yield from self._send("PUT", "", value)
            self._stored = value
            return
        why = f"{value}. After the fix, `pushonce reset KEY --step {self._name}` lets the step run again"
        yield from self._send("PUT", "unserializable", truncate(why).encode())
        raise mark_as_fatal(type(value)(f"{self._name}: {why}"))

    def fail(self, error: BaseException) -> Exchange[None]:
        """Records the work's error. If it is permanent, raises what each retry will get."""
        # A nested step's trouble with the proxy says nothing about this work.
        if not isinstance(error, self._permanent) or isinstance(error, StepFailed | NeedsAsync):
            with suppress(StepFailed):
                yield from self._send("DELETE", "", summarize(error).encode())
            return
        message, original_type = truncate(describe(error) or type(error).__name__), find_original_type(error)
        yield from self._send("PUT", "failed", json.dumps({"message": message, "type": original_type}).encode())
        raise build_permanent_failure(message, original_type) from error

    def read_value(self) -> Any:
        """Decodes the stored bytes on the first run too, so that a retry can't get anything else."""
        if not self._stored:
            return None
        try:
            return decode_typed(self._name, json.loads(self._stored))
        except Exception as error:
            # A validation error would quote the value.
            why = f"there is no class {error}" if isinstance(error, MissingClass) else describe_mismatch(error, None)
        failed = self._build_error(f"the stored value doesn't match its class: {why}. Keep the former class under its name")
        report_failure(self._transport, failed, self._name)
        raise failed

    def _send(self, method: str, query: str, body: bytes = b"") -> Exchange[Reply]:
        status, response = yield method, self._name, query, body
        if (method, status) == ("POST", 422):
            raise build_permanent_failure(*self._read_members(response, "message", "type"))
        if status == TOO_EARLY:
            raise Waiting(f"{self._name}: the run waits")
        if status not in (200, 201, 204):
            raise self._build_error(response.decode(errors="replace").strip() or f"status {status}")
        return status, response

    def _read_members(self, body: bytes, required: str, optional: str) -> tuple[str, Any]:
        try:
            members = json.loads(body.decode())
            return str(members[required]), members.get(optional)
        except (ValueError, LookupError, TypeError):
            raise self._build_error(f"the proxy's response has no `{required}`") from None

    def _build_error(self, why: str) -> StepFailed:
        return mark_as_fatal(StepFailed(f"{self._name}: {why}"))
