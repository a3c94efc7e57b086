"""`@once`: guards a handler of any framework, and tells the proxy if it fails."""

import asyncio
import json
import sys
from base64 import b64decode
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from functools import wraps
from inspect import CORO_CREATED, Parameter, Signature, getcoroutinestate, iscoroutinefunction, signature, unwrap
from types import SimpleNamespace
from typing import Any, get_type_hints

from ._async_steps import AsyncSteps
from ._decode import Decoder, build_decoder
from ._errors import Retrying, StepFailed, Waiting
from ._headers import Headers, read_header
from ._protocol import report_failure
from ._steps import Steps
from ._transport import Transport, find_transport

_OWN_PARAMETERS = ("data", "step")
_EVENT_FIELDS = ("steps", "effect-id", "attempt", "history", "fence", "replay")


def once(handler: Callable[..., Any]) -> Callable[..., Any]:
    """Wraps a view of Flask, Django, FastAPI or functions-framework. Put it below the framework's decorator.

    The handler may have the parameters `data` and `step` beside those of its framework. `data` is the message's data
    as its annotation says: a type that `returns` takes, `bytes`, `str`, or plain JSON without one. `step` is `Steps`,
    or `AsyncSteps` for an async handler. A handler that returns None succeeds with 204.

    An exception fails the run, whatever the app's error handler then responds.

    Raises:
        NotGuarded: The request didn't come through a route of the proxy.
    """
    view = _View(handler)

    @wraps(handler)
    def guarded(*args: Any, **kwargs: Any) -> Any:
        source, headers = _find_source(args, kwargs)
        transport = find_transport(read_header(headers, "pushonce-steps"))
        with _failing_the_run(transport):
            own = {"step": Steps(headers), "data": view.read_data(transport)}
            return _respond(handler(**view.bind(source, args, kwargs, own)), source, kwargs, transport)
        return _respond(None, source, kwargs, transport)

    @wraps(handler)
    async def guarded_async(*args: Any, **kwargs: Any) -> Any:
        source, headers = _find_source(args, kwargs)
        transport = find_transport(read_header(headers, "pushonce-steps"))
        with _failing_the_run(transport):
            step = _TrackedSteps(headers)
            async with step:
                own = {"step": step, "data": await asyncio.to_thread(view.read_data, transport)}
                result = await handler(**view.bind(source, args, kwargs, own))
                # Lets a task that was only just created begin its step, which the `with` then waits for.
                await asyncio.sleep(0)
                await step.run_forgotten()
            return _respond(result, source, kwargs, transport)
        return _respond(None, source, kwargs, transport)

    wrapper = guarded_async if iscoroutinefunction(handler) else guarded
    # A sender has no CSRF token, and the proxy has authenticated it.
    vars(wrapper).update(__signature__=view.outer_signature(), csrf_exempt=True)
    return wrapper


class _TrackedSteps(AsyncSteps):
    """A call without `await` only creates a coroutine, which would never run."""

    def __init__(self, headers: Headers) -> None:
        super().__init__(headers)
        self._calls: list[Any] = []

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().__call__(*args, **kwargs))
        return self._calls[-1]

    def each(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().each(*args, **kwargs))
        return self._calls[-1]

    def sleep(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().sleep(*args, **kwargs))
        return self._calls[-1]

    def sleep_until(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().sleep_until(*args, **kwargs))
        return self._calls[-1]

    def wait_for(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().wait_for(*args, **kwargs))
        return self._calls[-1]

    def signal(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().signal(*args, **kwargs))
        return self._calls[-1]

    def cancel(self, *args: Any, **kwargs: Any) -> Any:
        self._calls.append(super().cancel(*args, **kwargs))
        return self._calls[-1]

    async def run_forgotten(self) -> None:
        for call in self._calls.copy():
            if getcoroutinestate(call) == CORO_CREATED:
                await call


class _View:
    """The handler's parameters: its own, and those that its framework fills."""

    def __init__(self, handler: Callable[..., Any]) -> None:
        declared = signature(handler)
        self._parameters = {
            name: parameter.replace(annotation=_resolve(parameter.annotation, handler))
            for name, parameter in declared.parameters.items()
        }
        self._returns = _resolve(declared.return_annotation, handler)
        data = self._parameters.get("data")
        self._decode = _build_data_decoder(data.annotation) if data else None

    def outer_signature(self) -> Signature:
        """What FastAPI sees."""
        others = [parameter for name, parameter in self._parameters.items() if name not in _OWN_PARAMETERS]
        request = getattr(sys.modules.get("starlette.requests"), "Request", None)
        if request and all(other.annotation is not request and other.name != "request" for other in others):
            others.append(Parameter("request", Parameter.KEYWORD_ONLY, annotation=request))
        return Signature(sorted(others, key=lambda other: other.kind), return_annotation=self._returns)

    def read_data(self, transport: Transport) -> Any:
        """The proxy has already taken the data out of its envelope."""
        status, body = transport("GET", "", "", b"")
        if status != 200:
            raise StepFailed(f"the proxy has no data for this run: {body.decode(errors='replace').strip() or status}")
        message = json.loads(body)
        try:
            return self._decode(message) if self._decode else None
        except Exception as error:
            # A validation error would quote the data.
            raise ValueError(f"the message's data doesn't match the type of `data` ({type(error).__name__})") from None

    def bind(self, source: object, args: tuple[Any, ...], kwargs: dict[str, Any], own: dict[str, Any]) -> dict[str, Any]:
        """Leaves out the request or the event if the handler has no parameter for it."""
        declared = self._parameters
        bound = {name: value for name, value in kwargs.items() if name in declared or value is not source}
        bound |= {name: value for name, value in own.items() if name in declared}
        free = [
            name
            for name, parameter in declared.items()
            if name not in bound
            and parameter.kind is Parameter.POSITIONAL_OR_KEYWORD
            and (parameter.default is Parameter.empty or name == "request")
        ]
        given = [arg for arg in args if arg is not source or len(args) <= len(free)]
        return bound | dict(zip(free[: len(given)], given, strict=True))


def _resolve(annotation: Any, handler: Callable[..., Any]) -> Any:
    """Evaluates one annotation, because another may name what is only imported for a type checker."""
    if isinstance(annotation, str):
        with suppress(NameError):
            holder = SimpleNamespace(__annotations__={"hint": annotation})
            return get_type_hints(holder, unwrap(handler).__globals__, include_extras=True)["hint"]
    return annotation


def _build_data_decoder(annotation: Any) -> Decoder:
    if isinstance(annotation, str):
        raise TypeError(f"the type of `data`, {annotation}, must be defined or imported above the handler")
    if annotation in (bytes, str):
        convert: Decoder = bytes if annotation is bytes else bytes.decode
        return lambda message: convert(b64decode(message["data"]))
    decode = build_decoder(Any if annotation is Parameter.empty else annotation, {})
    return lambda message: decode(message["form"] if "form" in message else json.loads(b64decode(message["data"])))


def _find_source(args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[object, Headers]:
    """Returns the request or the CloudEvent among the arguments, and the proxy's headers."""
    for arg in (*args, *kwargs.values()):
        if hasattr(arg, "headers") and hasattr(arg, "method"):
            return arg, arg.headers
    event = next((arg for arg in args if _is_event(arg)), None)
    flask = sys.modules.get("flask")
    if flask and flask.has_request_context():
        return event, flask.request.headers
    attributes = event.get_attributes() if event is not None else {}
    values = {f"pushonce-{field}": attributes.get(f"pushonce{field.replace('-', '')}") for field in _EVENT_FIELDS}
    return event, {name: value for name, value in values.items() if value is not None}


def _is_event(value: object) -> bool:
    return type(value).__module__.startswith("cloudevents.")


def _report_dead_letter(parts: Iterable[Any], transport: Transport) -> dict[str, str]:
    """Not every framework takes headers from a handler's value."""
    for headers in (part for part in parts if isinstance(part, Mapping) or hasattr(part, "getlist")):
        if (reason := headers.get("pushonce-dead-letter")) is not None:
            transport("POST", "", "", json.dumps({"dead_letter": reason}).encode())
            return {"pushonce-dead-letter": reason}
    return {}


def _report_ignored_response(result: Any, transport: Transport) -> None:
    """The framework acks a CloudEvent whatever its function returns."""
    fields = [getattr(result, name, None) for name in ("status_code", "headers")]
    parts: Any = result[1:] if isinstance(result, tuple) else fields
    status = next((part for part in parts if isinstance(part, int) and part >= 300), None)
    if not _report_dead_letter(parts, transport) and status:
        raise StepFailed(f"the handler returned {status}")


def _contains(error: BaseException, kind: type[BaseException]) -> bool:
    """A task group wraps it."""
    return isinstance(error, kind) or any(_contains(inner, kind) for inner in getattr(error, "exceptions", ()))


@contextmanager
def _failing_the_run(transport: Transport) -> Iterator[None]:
    """Reports no `Waiting`, because the proxy knows of it and ignores the response."""
    try:
        yield
    except BaseException as error:
        if _contains(error, Retrying):
            raise StepFailed("the handler asks for a later retry") from None
        if _contains(error, Waiting):
            return
        report_failure(transport, error)
        raise


def _respond(result: Any, source: object, kwargs: dict[str, Any], transport: Transport) -> Any:
    if headers := _report_dead_letter(result if isinstance(result, tuple) else [result], transport):
        result = None
    if result is not None and _is_event(source):
        _report_ignored_response(result, transport)
    if result is not None:
        return result
    if hasattr(source, "META"):
        return sys.modules["django.http"].HttpResponse(status=204, headers=headers)
    if hasattr(source, "scope"):
        # FastAPI applies the status and headers of a `Response` parameter only to a response of its own.
        kind = sys.modules["starlette.responses"].Response
        given = next((value for value in kwargs.values() if isinstance(value, kind)), kind(status_code=204))
        response = kind(status_code=given.status_code or 204, headers=headers)
        response.raw_headers.extend(given.raw_headers)
        return response
    return "", 204, headers
