"""The client for a service behind `pushonce run` or `pushonce proxy`."""

from typing import TYPE_CHECKING

from ._batch import ItemResult
from ._errors import NotGuarded, OpenTransaction, PermanentFailure, StepFailed, Waiting
from ._headers import Headers, History, Run, dead_letter, require_guard
from ._message import Message
from ._once import once
from ._signal import signal, signal_existing
from ._steps import Steps

# Importing asyncio would slow a blocking function's cold start. So `AsyncSteps` loads at its first use, and
# the modules above import asyncio only in the functions that need it.
if TYPE_CHECKING:
    from ._async_steps import AsyncSteps
else:

    def __getattr__(name: str) -> object:
        if name != "AsyncSteps":
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from ._async_steps import AsyncSteps

        return AsyncSteps

    def __dir__() -> list[str]:
        return [*globals(), "AsyncSteps"]


__all__ = [
    "AsyncSteps",
    "Headers",
    "History",
    "ItemResult",
    "Message",
    "NotGuarded",
    "OpenTransaction",
    "PermanentFailure",
    "Run",
    "StepFailed",
    "Steps",
    "Waiting",
    "dead_letter",
    "once",
    "require_guard",
    "signal",
    "signal_existing",
]
