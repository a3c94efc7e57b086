"""Limits an event loop's requests at once, so that a burst of steps doesn't use up the file descriptors."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import lru_cache
from typing import Any

from ._http import Reply

Call = Callable[[], Awaitable[Reply]]


class StepTask(asyncio.Task[Any]):
    def cancel(self, msg: Any = None) -> bool:
        # Under WSGI each request has its own `asyncio.run`, which stops the loop, cancels the remaining tasks and
        # waits for them. That would interrupt a side effect whose sibling has failed.
        return self.get_loop().is_running() and super().cancel(msg)


class Turns:
    """The requests of one run."""

    def __init__(self) -> None:
        self._beginning = set[asyncio.Future[None]]()

    async def begin(self, call: Call) -> Reply:
        loop = asyncio.get_running_loop()
        self._beginning.add(begun := loop.create_future())
        try:
            return await _call_in(_find_lane(loop, "begins"), call)
        finally:
            self._beginning.remove(begun)
            begun.set_result(None)

    async def end(self, call: Call) -> Reply:
        """A result that has to wait is still sent if its task is cancelled."""
        lane = _find_lane(asyncio.get_running_loop(), "results")
        return await (asyncio.shield(StepTask(_call_in(lane, call))) if lane.locked() else _call_in(lane, call))

    async def wait(self, call: Call) -> Reply:
        """Follows the earlier steps, because the proxy refuses those of a run that sleeps."""
        if self._beginning:
            await asyncio.wait(self._beginning)
        return await call()


async def _call_in(lane: asyncio.Semaphore, call: Call) -> Reply:
    async with lane:
        return await call()


@lru_cache(64)
def _find_lane(_loop: object, _kind: str) -> asyncio.Semaphore:
    """A result never waits behind steps that have not begun, because until it is recorded a crash repeats its work."""
    return asyncio.Semaphore(128)
