"""Steps for asyncio handlers."""

import asyncio
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from inspect import isawaitable
from typing import Any, Literal, NoReturn, TypeVar, overload

from ._django import reject_open_transaction_async
from ._each import AcceptedFailures, Item, ItemId, name_items
from ._headers import Headers, read_header, require_guard
from ._protocol import ExceptionTypes, StepCall, report_failure, reporting_failure
from ._publish import publish
from ._signal import Cancelled, Key, Signalled, cancel_in_run, signal_in_run
from ._sqlalchemy import watch_sessions, watch_writes
from ._transport import find_transport
from ._wait import Time, Wait, retry_after, sleep, sleep_until, wait_for

T = TypeVar("T")

# In the loop's default pool, a checkpoint would queue behind the app's blocking work.
_REQUESTS = ThreadPoolExecutor(max_workers=64, thread_name_prefix="pushonce")
_TURNS_BETWEEN_STEPS = 5
# The loop only has weak references to its tasks.
_OPEN_STEPS: dict[asyncio.Task[Any], "AsyncSteps"] = {}


class AsyncSteps:
    """Like `Steps`, for asyncio: `await step("charge", lambda id: pay(order, id))`.

    A step that has begun finishes even if its caller is cancelled, so put timeouts inside the work.
    `async with AsyncSteps(request.headers) as step` waits for such steps at its end.
    """

    def __init__(self, headers: Headers) -> None:
        self.run = require_guard(headers)
        self._transport = find_transport(read_header(headers, "pushonce-steps"))
        self._accepted = AcceptedFailures(self._transport)
        watch_sessions()

    async def __aenter__(self) -> "AsyncSteps":
        return self

    async def __aexit__(self, *_: object) -> None:
        while tasks := [task for task, owner in _OPEN_STEPS.copy().items() if owner is self]:
            await asyncio.wait(tasks)
            # A task that has awaited one of them may begin its next step now, which takes a few turns of the loop.
            for _turn in range(_TURNS_BETWEEN_STEPS):
                await asyncio.sleep(0)

    @overload
    async def __call__(
        self,
        name: str,
        work: Callable[[str], object],
        at_most_once: Literal[False] = False,
        *,
        returns: type[T],
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> T: ...

    @overload
    async def __call__(
        self,
        name: str,
        work: Callable[[str], object],
        at_most_once: bool,
        *,
        returns: type[T],
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> T | None: ...

    @overload
    async def __call__(
        self,
        name: str,
        work: Callable[[str], object],
        at_most_once: bool = False,
        *,
        returns: object = ...,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> Any: ...

    async def __call__(
        self,
        name: str,
        work: Callable[[str], object],
        at_most_once: bool = False,
        *,
        returns: object = Any,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> Any:
        """As a call of `Steps`. `work` is called on the event loop, and its result is awaited if it is awaitable."""
        with reporting_failure(self._transport, name):
            call = StepCall(self._transport, name, work, returns, permanent)
            if not allow_transaction:
                await reject_open_transaction_async(name)
        task = _StepTask(_run_step(call, work, at_most_once, allow_transaction))
        _OPEN_STEPS[task] = self
        task.add_done_callback(_OPEN_STEPS.pop)
        return await asyncio.shield(task)

    async def each(
        self,
        name: str,
        items: Iterable[Item],
        work: Callable[[Item, str], object],
        *,
        key: Callable[[Item], ItemId],
        concurrency: int = 1,
        returns: object = Any,
    ) -> list[Any]:
        """As `Steps.each`, without threads."""
        with reporting_failure(self._transport, f"{name} (the rest)"):
            named = name_items(name, items, key, concurrency)
        waiting = iter(named)
        values: dict[str, Any] = {}
        errors: dict[str, Exception] = {}

        async def run_waiting() -> None:
            while not self._accepted.stops(errors) and (pair := next(waiting, None)):
                try:
                    values[pair[0]] = await self(pair[0], partial(work, pair[1]), returns=returns)
                except Exception as error:
                    errors[pair[0]] = error

        try:
            await asyncio.gather(*(run_waiting() for _ in named[:concurrency]))
        except asyncio.CancelledError as error:
            # The running items finish, so nothing else would show that the others never began.
            if next(waiting, None):
                report_failure(self._transport, error, name)
            raise
        if next(waiting, None):
            self._accepted.note_stopped(name, errors)
        if errors:
            raise next(iter(errors.values()))
        return [values[step] for step, _ in named]

    async def publish(self, name: str, topic: str, event: object, *, ordering_key: str | None = None) -> str:
        """As `Steps.publish`."""
        send = partial(publish, self._transport, topic, event, ordering_key)
        return await self(name, partial(asyncio.get_running_loop().run_in_executor, _REQUESTS, send), returns=str)

    async def sleep(self, name: str, duration: Wait) -> None:
        """As `Steps.sleep`."""
        await _request(sleep, self._transport, name, duration)

    async def sleep_until(self, name: str, time: Time) -> None:
        """As `Steps.sleep_until`."""
        await _request(sleep_until, self._transport, name, time)

    @overload
    async def wait_for(self, name: str, timeout: Wait, *, returns: type[T]) -> T | None: ...

    @overload
    async def wait_for(self, name: str, timeout: Wait, *, returns: object = ...) -> Any: ...

    async def wait_for(self, name: str, timeout: Wait, *, returns: object = Any) -> Any:
        """As `Steps.wait_for`."""
        return await _request(wait_for, self._transport, name, timeout, returns)

    async def signal(self, consumer: str, key: Key, name: str, value: object = None) -> Signalled:
        """As `Steps.signal`."""
        return await _request(signal_in_run, self._transport, consumer, key, name, value)

    async def cancel(self, consumer: str, key: Key) -> Cancelled:
        """As `Steps.cancel`."""
        return await _request(cancel_in_run, self._transport, consumer, key)

    def retry_after(self, wait: Wait) -> NoReturn:
        """As `Steps.retry_after`. It raises at once, so that a missing `await` can't let its step succeed."""
        retry_after(self._transport, wait)

    async def accept_failure(self, name: str) -> None:
        """As `Steps.accept_failure`."""
        await asyncio.get_running_loop().run_in_executor(_REQUESTS, self._accepted.add, name)


async def _request(send: Callable[..., T], *args: object) -> T:
    return await asyncio.get_running_loop().run_in_executor(_REQUESTS, partial(copy_context().run, send, *args))


class _StepTask(asyncio.Task[Any]):
    def cancel(self, msg: Any = None) -> bool:
        # Under WSGI each request has its own `asyncio.run`, which stops the loop, cancels the remaining tasks and
        # waits for them. That would interrupt a side effect whose sibling has failed.
        return self.get_loop().is_running() and super().cancel(msg)


async def _run_step(call: StepCall, work: Callable[[str], object], at_most_once: bool, allow_transaction: bool) -> Any:
    loop = asyncio.get_running_loop()
    if (effect_id := await loop.run_in_executor(_REQUESTS, call.begin, at_most_once)) is not None:
        try:
            with call.working(), watch_writes(is_enabled=not allow_transaction) as writes:
                value = work(effect_id)
                while isawaitable(value):
                    value = await value
            call.check(value, writes)
        except GeneratorExit:
            raise
        except BaseException as error:
            await loop.run_in_executor(_REQUESTS, call.fail, error)
            raise
        await loop.run_in_executor(_REQUESTS, call.complete, call.serialize(value))
    return call.read_value()
