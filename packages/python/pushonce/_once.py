"""`@once`: guards a handler of any framework, and tells the proxy if it fails."""

import json
import logging
import re
import warnings
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import partial, wraps
from inspect import getsource, iscoroutine, iscoroutinefunction, unwrap
from typing import TYPE_CHECKING, Any, overload

from ._django import exempt_class_from_csrf
from ._errors import OpenTransaction, Retrying, StepFailed, Waiting
from ._event import correct_data, is_event
from ._fastapi import BACKGROUND_TASKS, InvalidBody, RequestEnd, find_background_tasks
from ._function import Function
from ._headers import Headers, read_header, select_headers
from ._protocol import TOO_EARLY, report_failure
from ._response import build_retry_error, read_status, respond
from ._sqlalchemy import watch_handler
from ._steps import Steps
from ._transport import Exchange, find_transport, is_fake, run_async, run_blocking
from ._view import View

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._async_steps import AsyncSteps
    from ._options import RouteOptions

_UNCOMMITTED = (
    "the handler has ended with writes that are not committed, which are lost if nothing commits them, or repeated by a "
    "retry. Move them into a step, and commit there"
)


@overload
def once(handler: Callable[..., Any]) -> Callable[..., Any]: ...


@overload
def once(**route: "Unpack[RouteOptions]") -> Callable[[Callable[..., Any]], Callable[..., Any]]: ...


def once(handler: Callable[..., Any] | None = None, **route: object) -> Callable[..., Any]:
    """Wraps a view of Flask, Django, FastAPI or functions-framework. Put it below the framework's decorator.

    The handler may have the parameters `data` and `step` beside those of its framework. `data` is the message's data
    as its annotation says: a dataclass, a Pydantic model, `bytes`, `str`, or plain JSON without one. `step` is `Steps`,
    or `AsyncSteps` for an async handler. A parameter annotated `Message` gets the id, publish time and attributes.
    A handler that returns None succeeds with 204.

    An exception fails the run, whatever the app's error handler then responds.

    In a Firebase or Cloud Run function with an event trigger, give it the keys of a route, as in
    `@once(consumer="orders", key="/id")`. It then starts the proxy itself, at the first event. The function returns after
    a success or for a duplicate, and raises if the event must be retried, so turn its retries on.

    Raises:
        NotGuarded: It has no route, and the request didn't come through a route of the proxy.
    """
    if handler is None and route:
        return partial(_wrap, route=route)
    if not callable(handler):
        raise TypeError('write `@once`, or in a function `@once(consumer="orders")`')
    return _wrap(handler, route)


def _wrap(handler: Callable[..., Any], route: Mapping[str, object]) -> Callable[..., Any]:
    view, function = View(handler), Function(handler, route) if route else None
    is_async = iscoroutinefunction(handler) or _hides_async_steps(handler, view)
    if is_async:
        from ._async_steps import AsyncSteps
    if is_async and view.find_parameter("Steps") == "step":
        remedy = "declare `step: AsyncSteps`, and await each step"
        warnings.warn(f"`{handler.__name__}` is async, so its steps don't run where they are called: {remedy}", stacklevel=3)

    def call(args: tuple[Any, ...], kwargs: dict[str, Any], headers: Headers | None = None) -> Any:
        run = _Run(view, args, kwargs, headers)
        with run.guarding():
            step = Steps(run.headers)
            with run.watching():
                result = handler(**run.bind(step, run_blocking(run.transport, run.read_data())))
            # FastAPI looks through a plain decorator, and awaits it.
            if iscoroutine(result) and (function or not _is_loop_running()):
                result.close()
                raise TypeError("the handler returned a coroutine, which has not run: make its decorator an `async def`")
            return run.respond(result)
        return run.respond(None)

    async def call_async(args: tuple[Any, ...], kwargs: dict[str, Any], headers: Headers | None = None) -> Any:
        run = _Run(view, args, kwargs, headers)
        with run.guarding():
            step = AsyncSteps(run.headers)
            with run.watching():
                async with step:
                    result = await handler(**run.bind(step, await run_async(run.transport, run.read_data())))
            return run.respond(result)
        return run.respond(None)

    @wraps(handler)
    def guarded(*args: Any, **kwargs: Any) -> Any:
        return function.call(args, partial(call, args, kwargs)) if function else call(args, kwargs)

    @wraps(handler)
    async def guarded_async(*args: Any, **kwargs: Any) -> Any:
        return await (function.call_async(args, partial(call_async, args, kwargs)) if function else call_async(args, kwargs))

    wrapper: Callable[..., Any] = guarded_async if is_async else guarded
    if function and is_async:
        wrapper = wraps(handler)(_AsyncFunction(guarded_async))
    # A sender has no CSRF token, and the proxy has authenticated it.
    vars(wrapper).update(__signature__=view.outer_signature(), csrf_exempt=True)
    return exempt_class_from_csrf(wrapper) if view.is_method else wrapper


def _hides_async_steps(handler: Callable[..., Any], view: View) -> bool:
    """Whether a plain decorator hides an `async def` that awaits its steps. One that doesn't needs blocking steps."""
    if "step" not in view.parameters or not iscoroutinefunction(unwrap(handler)):
        return False
    with suppress(OSError):
        return view.find_parameter("AsyncSteps") is not None or re.search(r"await\s+step\b", getsource(handler)) is not None
    return False


def _is_loop_running() -> bool:
    import asyncio

    return asyncio._get_running_loop() is not None


class _AsyncFunction(partial[Any]):
    """Counts as an `async def`, but runs by itself outside a loop. Firebase would drop a coroutine, and ack its event."""

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        import asyncio

        coroutine = self.func(*args, **kwargs)
        if _is_loop_running():
            return coroutine
        asyncio.run(coroutine)
        # The caller may pass the result to `asyncio.run`, or drop it. A coroutine that has started allows both.
        finished = asyncio.sleep(0)
        finished.send(None)
        return finished


class _Run:
    """One call of the handler."""

    def __init__(self, view: View, args: tuple[Any, ...], kwargs: dict[str, Any], headers: Headers | None) -> None:
        self._view, self._args, self._kwargs = view, args, kwargs
        self._event = next(filter(is_event, args)) if headers and "data" in view.parameters else None
        self._source, own_headers = view.find_source(args, kwargs)
        self.headers = select_headers(own_headers if headers is None else headers)
        self.transport = find_transport(read_header(self.headers, "pushonce-steps"))
        self._end = RequestEnd(self._source, self.transport)
        self._tasks = find_background_tasks(kwargs)

    def read_data(self) -> Exchange[dict[str, Any]]:
        """The proxy has already taken the data out of its envelope."""
        status, body = yield "GET", "", "hold" if self._end.is_held else "", b""
        if status == TOO_EARLY:
            raise Waiting("the handler is not due")
        if status != 200:
            raise StepFailed(f"the proxy has no data for this run: {body.decode(errors='replace').strip() or status}")
        self._reply: dict[str, Any] = json.loads(body)
        if self._event is not None and (corrected := correct_data(self._event)):
            # A class that forbids unknown fields may only accept the data without its added names.
            with suppress(ValueError):
                return self._view.read_data(self._reply | corrected, self._kwargs)
        return self._view.read_data(self._reply, self._kwargs)

    def bind(self, step: "Steps | AsyncSteps", data: dict[str, Any]) -> dict[str, Any]:
        return self._view.bind(self._source, self._args, self._kwargs, {"step": step, **data}, self._reply)

    @contextmanager
    def guarding(self) -> Iterator[None]:
        """Reports no `Waiting`, because the proxy knows of it and ignores the response."""
        try:
            yield
        except BaseException as error:
            if contains(error, Retrying):
                self._end.release()
                raise build_retry_error() from None
            if contains(error, Waiting):
                return
            if not isinstance(error, InvalidBody):
                report_failure(self.transport, error)
            self._end.release()
            raise

    @contextmanager
    def watching(self) -> Iterator[None]:
        token = BACKGROUND_TASKS.set(self._tasks)
        try:
            with watch_handler(self._kwargs.values(), is_test=is_fake(self.transport)) as writes:
                yield
        finally:
            BACKGROUND_TASKS.reset(token)

        def check() -> None:
            if writes and writes.are_uncommitted():
                raise OpenTransaction(_UNCOMMITTED)

        if is_fake(self.transport) or self._event is not None:
            check()
        elif self._end.is_held and not self._tasks:
            self._end.check = check
        elif writes and writes.are_uncommitted():
            # A framework's teardown may still commit them.
            logging.getLogger("pushonce").warning(_UNCOMMITTED)

    def respond(self, result: Any) -> Any:
        response = respond(result, self._source, self._kwargs, self.transport)
        if self._tasks or getattr(response, "background", None):
            self._end.release()
        if is_fake(self.transport):
            self.transport("POST", "", "", json.dumps({"status": read_status(response)}).encode())
        return response


def contains(error: BaseException, kind: type[BaseException]) -> bool:
    """A task group wraps it."""
    return isinstance(error, kind) or any(contains(inner, kind) for inner in getattr(error, "exceptions", ()))
