"""Steps for asyncio handlers."""

import asyncio
import inspect
from collections.abc import AsyncIterable, Awaitable, Callable, Iterable
from concurrent.futures import Future
from functools import partial, wraps
from typing import Any, Literal, NoReturn, TypeVar, cast, overload

from ._batch import Batch, Id, Item, ItemResult
from ._django import reject_open_transaction_async
from ._headers import Headers, read_header, require_guard
from ._pending import TURNS_TO_BEGIN, Awaited, Calls
from ._protocol import ExceptionTypes, StepCall, accept_failure, allow_skip, reporting_failure
from ._publish import publish
from ._result import wait_for_awaitables
from ._signal import Cancelled, Key, Signalled, cancel_in_run, signal_in_run
from ._sqlalchemy import watch_sessions
from ._transport import Exchange, Transport, find_transport, is_fake, run_async
from ._turns import StepTask
from ._wait import Time, Wait, retry_after, sleep, sleep_until, wait_for

T = TypeVar("T")
Method = TypeVar("Method", bound=Callable[..., Any])
MYPY = False
"""True for mypy, which gives up on a lambda that matches several overloads."""

# The loop only has weak references to its tasks.
_OPEN_STEPS: dict[asyncio.Future[Any], "AsyncSteps"] = {}


def _in_order(method: Method) -> Method:
    """Makes an async method return a `Pending`."""
    check_arguments = inspect.signature(method).bind

    @wraps(method)
    def call(self: "AsyncSteps", *args: Any, **kwargs: Any) -> Any:
        bound = check_arguments(self, *args, **kwargs)
        name, work = str(bound.arguments.get("name", method.__name__)), bound.arguments.get("work")
        check_variables = self._calls.watch_variables(name, work)

        def checked_work(*given: object) -> object:
            check_variables()
            return cast(Any, work)(*given)

        async def start() -> Any:
            check_variables()
            bound.arguments.update({"work": checked_work} if callable(work) else {})
            return await method(*bound.args, **bound.kwargs)

        return self._calls.add(name, start, (args, kwargs), method.__name__)

    # So that a mock with this class as its spec has async methods.
    vars(call)["_is_coroutine"] = getattr(asyncio.coroutines, "_is_coroutine", None)
    return cast(Method, getattr(inspect, "markcoroutinefunction", lambda marked: marked)(call))


class AsyncSteps:
    """Like `Steps`, for asyncio: `await step.do("charge", lambda id: pay(order, id))`.

    A step that has begun finishes even if its caller is cancelled, so put timeouts inside the work.
    `async with AsyncSteps(request.headers) as step` waits for such steps at its end, and runs those that lack an
    `await`.
    """

    def __init__(self, headers: Headers) -> None:
        self.run = require_guard(headers)
        self._transport = find_transport(read_header(headers, "pushonce-steps"))
        self._calls = Calls(self._transport)
        watch_sessions()

    async def __aenter__(self) -> "AsyncSteps":
        return self

    async def __aexit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                # Lets a task that was only just created begin its step.
                await self._pass_turns()
                await self._calls.finish()
        finally:
            self._calls.discard()
            await self._wait_for_open_steps()

    async def _wait_for_open_steps(self) -> None:
        while tasks := [task for task, owner in _OPEN_STEPS.copy().items() if owner is self]:
            await asyncio.wait(tasks)
            await self._pass_turns()

    async def _pass_turns(self) -> None:
        """A task that has awaited one step takes a few turns of the loop to begin its next."""
        for _turn in range(TURNS_TO_BEGIN):
            await asyncio.sleep(0)

    if not MYPY:

        @overload
        async def do(
            self,
            name: str,
            work: Callable[[str], Awaitable[T] | Future[T]],
            *,
            at_most_once: Literal[False] = False,
            permanent: ExceptionTypes = (),
            allow_transaction: bool = False,
        ) -> T: ...

        @overload
        async def do(
            self,
            name: str,
            work: Callable[[str], T],
            *,
            at_most_once: Literal[False] = False,
            permanent: ExceptionTypes = (),
            allow_transaction: bool = False,
        ) -> T: ...

        @overload
        async def do(
            self,
            name: str,
            work: Callable[[str], Awaitable[T] | Future[T]],
            *,
            at_most_once: bool,
            permanent: ExceptionTypes = (),
            allow_transaction: bool = False,
        ) -> T | None: ...

        @overload
        async def do(
            self,
            name: str,
            work: Callable[[str], T],
            *,
            at_most_once: bool,
            permanent: ExceptionTypes = (),
            allow_transaction: bool = False,
        ) -> T | None: ...

    else:

        @overload
        def do(
            self,
            name: str,
            work: Callable[[str], T],
            *,
            at_most_once: Literal[False] = False,
            permanent: ExceptionTypes = (),
            allow_transaction: bool = False,
        ) -> Awaited[T, NoReturn]: ...

        @overload
        def do(
            self,
            name: str,
            work: Callable[[str], T],
            *,
            at_most_once: bool,
            permanent: ExceptionTypes = (),
            allow_transaction: bool = False,
        ) -> Awaited[T, None]: ...

    @_in_order
    async def do(
        self,
        name: str,
        work: Callable[[str], object],
        *,
        at_most_once: bool = False,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> Any:
        """As `Steps.do`. `work` is called on the event loop, and its result is awaited if it is awaitable."""
        return await self._step(name, work, at_most_once, permanent, allow_transaction)

    async def _step(
        self,
        name: str,
        work: Callable[[str], object],
        at_most_once: bool = False,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> Any:
        with reporting_failure(self._transport, name):
            call = StepCall(self._transport, name, work, permanent)
            if not allow_transaction:
                await reject_open_transaction_async(name)
        run_inner_steps = partial(self._calls.catch_up, name)
        task = StepTask(_run_step(self._transport, call, work, at_most_once, allow_transaction, run_inner_steps))
        _OPEN_STEPS[task] = self
        task.add_done_callback(_OPEN_STEPS.pop)
        if is_fake(self._transport):
            # Otherwise asyncio logs a planned crash of each step whose caller a task group has cancelled.
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return await asyncio.shield(task)

    @overload
    async def batch(
        self, name: str, items: Iterable[Item] | AsyncIterable[Item], work: Callable[[Item, str], Awaitable[T] | Future[T]],
        *, key: Callable[[Item], Id], concurrency: int = 1, permanent: ExceptionTypes = (), allow_transaction: bool = False,
    ) -> list[ItemResult[Id, T]]: ...

    @overload
    async def batch(
        self, name: str, items: Iterable[Item] | AsyncIterable[Item], work: Callable[[Item, str], T], *,
        key: Callable[[Item], Id], concurrency: int = 1, permanent: ExceptionTypes = (), allow_transaction: bool = False,
    ) -> list[ItemResult[Id, T]]: ...

    @_in_order
    async def batch(
        self,
        name: str,
        items: Iterable[Item] | AsyncIterable[Item],
        work: Callable[[Item, str], object],
        *,
        key: Callable[[Item], Id],
        concurrency: int = 1,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> list[ItemResult[Id, Any]]:
        """As `Steps.batch`, without threads. If it is cancelled, the running items finish, and the run fails."""
        batch, ended = Batch(self._transport, name, key, concurrency), asyncio.Future[None]()
        do = partial(self._step, permanent=permanent, allow_transaction=allow_transaction)
        # Between two items no step is open, but the handler must not end.
        _OPEN_STEPS[ended] = self
        ended.add_done_callback(_OPEN_STEPS.pop)
        with batch.stopping_on_error():
            batch.check(items, work, permanent)
            await batch.run_async(items, lambda step, item: do(step, partial(work, item)))
        ended.set_result(None)
        return batch.finish()

    @_in_order
    async def publish(self, name: str, topic: str, event: object, *, ordering_key: str | None = None) -> str:
        """As `Steps.publish`."""
        return cast(str, await self._step(name, lambda id: self._send(publish(topic, event, ordering_key, id))))

    @_in_order
    async def sleep(self, name: str, duration: Wait) -> None:
        """As `Steps.sleep`."""
        await self._send(sleep(self._transport, name, duration))

    @_in_order
    async def sleep_until(self, name: str, time: Time) -> None:
        """As `Steps.sleep_until`."""
        await self._send(sleep_until(self._transport, name, time))

    @overload
    async def wait_for(self, name: str, timeout: Wait, *, returns: type[T]) -> T | None: ...

    @overload
    async def wait_for(self, name: str, timeout: Wait, *, returns: object = ...) -> Any: ...

    @_in_order
    async def wait_for(self, name: str, timeout: Wait, *, returns: object = Any) -> Any:
        """As `Steps.wait_for`."""
        return await self._send(wait_for(self._transport, name, timeout, returns))

    @overload
    async def interim_wait(self, name: str, timeout: Wait, *, returns: type[T]) -> T | None: ...

    @overload
    async def interim_wait(self, name: str, timeout: Wait, *, returns: object = ...) -> Any: ...

    @_in_order
    async def interim_wait(self, name: str, timeout: Wait, *, returns: object = Any) -> Any:
        """As `Steps.interim_wait`."""
        return await self._send(wait_for(self._transport, name, timeout, returns, True))

    @_in_order
    async def signal(self, consumer: str, key: Key, name: str, value: object = None) -> Signalled:
        """As `Steps.signal`."""
        return await self._send(signal_in_run(self._transport, consumer, key, name, value))

    @_in_order
    async def cancel(self, consumer: str, key: Key) -> Cancelled:
        """As `Steps.cancel`."""
        return await self._send(cancel_in_run(self._transport, consumer, key))

    def retry_after(self, wait: Wait) -> NoReturn:
        """As `Steps.retry_after`. It raises at once, so that a missing `await` can't let its step succeed."""
        retry_after(self._transport, wait)

    @_in_order
    async def accept_failure(self, name: str) -> None:
        """As `Steps.accept_failure`."""
        await self._send(accept_failure(name))

    @_in_order
    async def allow_skip(self, name: str) -> None:
        """As `Steps.allow_skip`."""
        await self._send(allow_skip(name))

    async def _send(self, exchange: Exchange[T]) -> T:
        return await run_async(self._transport, exchange)


async def _run_step(
    transport: Transport,
    call: StepCall,
    work: Callable[[str], object],
    at_most_once: bool,
    allow_transaction: bool,
    run_inner_steps: Callable[[], Awaitable[None]],
) -> Any:
    if (effect_id := await run_async(transport, call.begin(at_most_once))) is not None:
        try:
            with call.working(allow_transaction):
                value = await wait_for_awaitables(work(effect_id))
                await run_inner_steps()
            judged = call.judge(value)
        except GeneratorExit:
            raise
        except BaseException as error:
            await run_async(transport, call.fail(error))
            raise
        await run_async(transport, call.complete(judged))
    return call.read_value()
