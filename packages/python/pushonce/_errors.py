"""The client's exceptions, and how an exception is reported."""

import sysconfig
from contextlib import suppress
from pathlib import PurePath
from traceback import walk_tb

MAX_MESSAGE_BYTES = 1000
_MAX_SUMMARY_BYTES = 500
"""The proxy stores no more of an attempt's error, so a longer summary would lose its end."""

_UNCAUGHT = ". Every retry gets this failure, so catch `PermanentFailure` (not the original class) and test its `type`"


class StepFailed(Exception):
    """The step can't begin, or its value is not available. Let the request fail, so that the message is retried."""

    _is_fatal = False


class NotGuarded(StepFailed):
    """The request didn't come through a route of the proxy."""


class OpenTransaction(StepFailed):
    """A step was called inside a Django transaction, so its work has not run. Or it has left writes uncommitted
    in SQLAlchemy. Under `FakeProxy`, a handler that ends with such writes raises it too.
    """


class PermanentFailure(Exception):
    """Raise it in a step's work to record that the step failed for good.

    The step then raises it in this run and in every retry: always this class, never a subclass, with the first
    1,000 bytes of the message. Only the first run has its `__cause__`, so decide by `type`.
    """

    type: str | None = None
    """The name of the original error's class, in every run. None if the failure was recorded without it."""


class Waiting(BaseException):
    """Ends a run that sleeps, or has asked for a later retry. A timer calls the handler again.

    It is no `Exception`, so that `except Exception` lets it pass. `@once` turns it into a response after a sleep,
    and into a `StepFailed` after `retry_after`.
    """


class Retrying(Waiting):
    """The run has failed, so the framework must roll back as for any error."""


def mark_as_fatal(error: StepFailed) -> StepFailed:
    """For an error of the proxy or the store, and not of a step's work. A batch stops at it."""
    error._is_fatal = True
    return error


def is_fatal(error: BaseException) -> bool:
    """A step's work may wrap the error of an inner step, as a task group does."""
    inner = getattr(error, "exceptions", ()) if type(error).__name__ == "ExceptionGroup" else [error.__cause__]
    return any(isinstance(it, StepFailed) and it._is_fatal for it in (error, *inner))


def build_permanent_failure(message: str, original_type: str | None) -> PermanentFailure:
    failure = PermanentFailure(message)
    failure.type = original_type
    return failure


def find_original_type(error: BaseException) -> str | None:
    """The failure of an inner step keeps its type."""
    return vars(error)["type"] if _is_recorded(error) else type(error).__name__


def _is_recorded(error: BaseException) -> bool:
    """Whether a step has raised it. One that the user has constructed has no `type` of its own."""
    return type(error) is PermanentFailure and "type" in vars(error)


def truncate(message: str, limit: int = MAX_MESSAGE_BYTES) -> str:
    return message.encode(errors="replace")[:limit].decode(errors="ignore")


def summarize(error: BaseException) -> str:
    """Such as `KeyError: 'total' (app.py:12)`."""
    end = truncate((_UNCAUGHT if _is_recorded(error) else "") + _locate(error))
    limit = _MAX_SUMMARY_BYTES - len(end.encode()) if end else MAX_MESSAGE_BYTES
    return truncate(f"{type(error).__name__}: {describe(error)}", limit) + end


def _locate(error: BaseException) -> str:
    """The innermost line of the user's code."""
    libraries = PurePath(sysconfig.get_path("stdlib")), PurePath(__file__).parent
    for frame, line in reversed(list(walk_tb(error.__traceback__))):
        file = PurePath(frame.f_code.co_filename)
        is_installed = "site-packages" in file.parts or "dist-packages" in file.parts
        if file.suffix == ".py" and not is_installed and not any(map(file.is_relative_to, libraries)):
            return f" ({file.name}:{line})"
    return ""


def describe(error: BaseException) -> str:
    with suppress(Exception):
        return str(error)
    return ""
