"""What `once` needs of FastAPI, without importing it: body parameters, background tasks, and the end of a request."""

import json
import sys
from collections.abc import Callable, Iterable
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import is_dataclass
from functools import partial
from inspect import Parameter
from types import NoneType, UnionType
from typing import Annotated, Any, Union, cast, get_args, get_origin

from ._errors import StepFailed, summarize
from ._transport import Exchange, Transport, run_async, run_blocking

BACKGROUND_TASKS: ContextVar["list[Any] | None"] = ContextVar("pushonce_background_tasks", default=None)
"""The list of the request's `BackgroundTasks`."""
_ENVELOPE_FIELDS = ("message", "data", "specversion")


def list_added_parameters(*, request: str | None, has_tasks: bool) -> list[Parameter]:
    """Asks for what the handler has no parameter for. Its dependencies get the same `BackgroundTasks`."""
    added = []
    if request and (requests := sys.modules.get("starlette.requests")):
        added.append(Parameter(request, Parameter.KEYWORD_ONLY, annotation=requests.Request))
    if not has_tasks and (fastapi := sys.modules.get("fastapi")):
        added.append(Parameter("pushonce_tasks", Parameter.KEYWORD_ONLY, annotation=fastapi.BackgroundTasks, default=None))
    return added


def find_background_tasks(kwargs: dict[str, Any]) -> list[Any] | None:
    kind = getattr(sys.modules.get("starlette.background"), "BackgroundTasks", ())
    return next((value.tasks for value in kwargs.values() if issubclass(type(value), kind)), None)


class InvalidBody(Exception):
    """FastAPI's own error for a body without an envelope, which the app's handler for it may ack."""


class BodyModel:
    """A handler's one body parameter, such as `order: Order`. FastAPI would fill it from the envelope."""

    def __init__(self, parameter: Parameter, models: tuple[type, ...]) -> None:
        pydantic, annotation = sys.modules["pydantic"], parameter.annotation
        self.name, self._models = parameter.name, models
        self._validate: Callable[[Any], Any] = (
            pydantic.TypeAdapter(annotation).validate_python
            if hasattr(pydantic, "TypeAdapter")
            else partial(pydantic.parse_obj_as, annotation)
        )
        any_body: Any = Annotated[Any, sys.modules["fastapi"].Body()]
        self.outer = Parameter(self.name, Parameter.KEYWORD_ONLY, annotation=any_body, default=None)

    @classmethod
    def find(cls, parameters: Iterable[Parameter]) -> "BodyModel | None":
        found = [(it, models) for it in parameters if "fastapi" in sys.modules and (models := _find_models(it))]
        return cls(*found[0]) if len(found) == 1 else None

    def read(self, body: Any, data: bytes) -> Any:
        """Returns the message's data, unless the model describes the envelope."""
        if isinstance(body, self._models):
            return body
        if isinstance(body, dict) and any(_describes_envelope(model, body) for model in self._models):
            with suppress(ValueError):
                return self._validate(body)
        if data and (parsed := json.loads(data)) != body:
            return self._validate(parsed)
        try:
            return self._validate(body)
        except ValueError as error:
            errors = [{**found, "loc": ("body", *found["loc"])} for found in cast(Any, error).errors()]
        base = sys.modules["fastapi.exceptions"].RequestValidationError
        raise type(base.__name__, (base, InvalidBody), {})(errors)


def _describes_envelope(model: Any, body: dict[str, Any]) -> bool:
    kinds = ("model_fields", "__fields__", "__dataclass_fields__")
    declared: dict[str, Any] = next(getattr(model, kind) for kind in kinds if hasattr(model, kind))
    names = {*declared, *(getattr(field, "alias", None) for field in declared.values())}
    return not declared or any(name in body and name in names for name in _ENVELOPE_FIELDS)


def _find_models(parameter: Parameter) -> tuple[type, ...]:
    kind, markers = parameter.annotation, [parameter.default]
    if get_origin(kind) is Annotated:
        kind, markers = get_args(kind)[0], [*markers, *get_args(kind)[1:]]
    own_markers = [marker for marker in markers if type(marker).__module__.startswith("fastapi.")]
    if any(type(marker).__name__ != "Body" or marker.embed for marker in own_markers):
        return ()
    members = get_args(kind) if get_origin(kind) in (Union, UnionType) else (kind,)
    models = tuple(member for member in members if member is not NoneType)
    return models if all(map(_is_model, models)) else ()


def _is_model(kind: Any) -> bool:
    is_root = getattr(kind, "__pydantic_root_model__", False) or getattr(kind, "__custom_root_type__", False)
    return isinstance(kind, type) and (is_dataclass(kind) or (hasattr(kind, "parse_obj") and not is_root))


class RequestEnd:
    """FastAPI runs a dependency's code after `yield` once it has responded. The proxy holds the ack until then."""

    def __init__(self, source: object, transport: Transport) -> None:
        self._transport = transport
        scope = getattr(source, "scope", None)
        # The outermost of the request's exit stacks. Where it is missing, dependencies end before the response.
        stack = scope.get("fastapi_middleware_astack", scope.get("fastapi_astack")) if isinstance(scope, dict) else None
        self.is_held = stack is not None
        self.check: Callable[[], None] = lambda: None
        """Raises an error if the dependencies have ended without committing the handler's writes."""
        if stack is not None:
            stack.push_async_exit(self._end)

    def release(self) -> None:
        """Stops waiting. Background tasks come first, and may take longer than the proxy waits."""
        run_blocking(self._transport, self._report_end({}))

    async def _end(self, _: object, error: BaseException | None, __: object) -> bool:
        try:
            self.check()
        except StepFailed as lost:
            error = error or lost
        await run_async(self._transport, self._report_end({"error": summarize(error)} if error else {}))
        return False

    def _report_end(self, report: dict[str, str]) -> Exchange[None]:
        if self.is_held:
            self.is_held = False
            with suppress(StepFailed):
                if report:
                    yield "POST", "", "", json.dumps(report).encode()
                yield "POST", "", "", b'{"ended": true}'
