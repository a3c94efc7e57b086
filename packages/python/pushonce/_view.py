"""Calls a handler with what it has declared: its own parameters, and those that its framework fills."""

import sys
from base64 import b64decode
from collections.abc import Callable
from contextlib import suppress
from inspect import Parameter, Signature, signature, unwrap
from types import SimpleNamespace
from typing import Annotated, Any, get_args, get_origin, get_type_hints

from ._decode import Decoder, build_decoder, describe_mismatch, load_json
from ._event import is_event, read_attributes
from ._fastapi import BodyModel, InvalidBody, list_added_parameters
from ._headers import Extensions, Headers
from ._message import Message, read_message

_OWN_PARAMETERS = ("data", "step")


class View:
    def __init__(self, handler: Callable[..., Any]) -> None:
        declared = signature(handler)
        self.parameters = {
            name: parameter.replace(annotation=_resolve(parameter.annotation, handler))
            for name, parameter in declared.parameters.items()
        }
        self.is_method = next(iter(self.parameters), None) in ("self", "cls")
        self._returns = _resolve(declared.return_annotation, handler)
        data = self.parameters.get("data")
        self._decode = _build_data_decoder(data.annotation) if data else None
        others = [parameter for name, parameter in self.parameters.items() if name not in _OWN_PARAMETERS]
        self._messages = [it.name for it in others if strip_annotated(it.annotation) in (Message, Message | None)]
        # A decorator below `once` may pass its own `message`.
        self._may_add_message = unwrap(handler) is handler and not self._annotates("message")
        self._body = None if data else BodyModel.find(it for it in self.parameters.values() if it.name not in self._messages)
        declared_request = self.find_parameter("Request", "HttpRequest")
        self._request = declared_request or ("pushonce_request" if self._annotates("request") else "request")
        self._added = list_added_parameters(
            request=None if self._request in self.parameters else self._request,
            has_tasks=self.find_parameter("BackgroundTasks") is not None,
        )

    def find_parameter(self, *classes: str) -> str | None:
        """By the name of its class or a base, because the framework is not imported here."""
        for name, parameter in self.parameters.items():
            kind = strip_annotated(parameter.annotation)
            kind = get_origin(kind) or kind
            is_model = hasattr(kind, "parse_obj") or hasattr(kind, "__dataclass_fields__")
            if not is_model and any(base.__name__ in classes for base in getattr(kind, "__mro__", ())):
                return name
        return None

    def _annotates(self, name: str) -> bool:
        return name in self.parameters and self.parameters[name].annotation is not Parameter.empty

    def outer_signature(self) -> Signature:
        """What FastAPI sees."""
        others = [it for name, it in self.parameters.items() if name not in (*_OWN_PARAMETERS, *self._messages)]
        others = [self._body.outer if self._body and other.name == self._body.name else other for other in others]
        return Signature(sorted(others + self._added, key=lambda other: other.kind), return_annotation=self._returns)

    def find_source(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> tuple[Any, Headers]:
        """Returns the request or the CloudEvent, and the proxy's headers. A dependency is never a candidate."""
        positional = args[self.is_method :]
        candidates: list[Any] = [kwargs.get(self._request), *positional, kwargs.get("request")]
        for given in candidates:
            if hasattr(given, "headers") and hasattr(given, "method"):
                return given, given.headers
        event = next((arg for arg in positional if is_event(arg)), None)
        flask = sys.modules.get("flask")
        if flask and flask.has_request_context():
            return event, flask.request.headers
        return event, Extensions(read_attributes(event) if event is not None else {})

    def read_data(self, message: dict[str, Any], kwargs: dict[str, Any]) -> dict[str, Any]:
        """Returns the argument that has the message's data, by its name."""
        name = self._body.name if self._body else "data"
        try:
            if self._body and name in kwargs:
                return {name: self._body.read(kwargs[name], b64decode(message["data"]))}
            return {name: self._decode(message)} if self._decode else {}
        except InvalidBody:
            raise
        except Exception as error:
            # The error itself would quote the data.
            why = describe_mismatch(error, self.parameters[name].annotation)
        raise ValueError(f"the message's data doesn't match the type of `{name}`: {why}")

    def bind(
        self, source: object, args: tuple[Any, ...], kwargs: dict[str, Any], own: dict[str, Any], reply: dict[str, Any]
    ) -> dict[str, Any]:
        """Leaves out the request or the event if the handler has no parameter for it."""
        declared, added = self.parameters, [parameter.name for parameter in self._added]
        bound = {name: value for name, value in kwargs.items() if name in declared or not (value is source or name in added)}
        bound |= {name: value for name, value in own.items() if name in declared}
        bound |= {name: read_message(reply) for name in self._messages}
        free = [
            name
            for name, parameter in declared.items()
            if name not in bound
            and parameter.kind is Parameter.POSITIONAL_OR_KEYWORD
            and (parameter.default is Parameter.empty or name == "request")
        ]
        given = [arg for arg in args if arg is not source or len(args) <= len(free)]
        # Only if the framework has nothing for it, such as a path parameter or the event.
        if self._may_add_message and "message" in free[len(given) :]:
            bound["message"] = read_message(reply)
        return bound | dict(zip(free[: len(given)], given, strict=True))


def strip_annotated(annotation: Any) -> Any:
    return get_args(annotation)[0] if get_origin(annotation) is Annotated else annotation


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
    return lambda message: decode(message["form"] if "form" in message else load_json(b64decode(message["data"])))
