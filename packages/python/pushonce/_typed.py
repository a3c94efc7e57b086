"""The values of `step.do`, which are stored with the names of their classes and come back as themselves.

Plain JSON is stored as it is. Anything else is `{"$pushonce": "module:Class", "value": ..}`.
"""

import logging
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import fields, is_dataclass
from datetime import datetime
from enum import Enum
from functools import reduce
from importlib import import_module
from typing import Any, NoReturn
from zoneinfo import ZoneInfo

from ._decode import build_decoder
from ._encode import SCALARS, Unserializable, encode, is_stripe_class, to_json
from ._errors import StepFailed

TAG = "$pushonce"
_UNAVAILABLE = "unavailable"
_COLLECTIONS = (tuple, set, frozenset)


class Unavailable:
    """Stands for a value that can't be stored, such as an HTTP response. Most are never used, so only a use fails.

    An ORM's object keeps its primary key.
    """

    _message: str

    def __init__(self, step: str, why: str, primary_key: dict[str, Any]) -> None:
        message = (
            f"{step}: the step has run, but its value is not available: {why}. Return only what later steps need, such "
            f"as an id. For this message, `pushonce reset KEY --step {step}` then repeats the work, so undo it first"
        )
        vars(self).update(primary_key, _message=message)

    def __setattr__(self, name: str, value: object) -> None:
        self._refuse()

    def _refuse(self, *_: object) -> NoReturn:
        raise StepFailed(self._message)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        self._refuse()

    def __repr__(self) -> str:
        return "<a step's value that is not available>"

    __bool__ = __eq__ = __str__ = __getitem__ = __iter__ = __len__ = __int__ = __float__ = _refuse
    __hash__ = object.__hash__


def encode_typed(value: object) -> bytes:
    """Never fails. A value that would not come back as itself is stored as unavailable."""
    try:
        tagged = _tag(value)
        stored = encode(tagged)
        if (place := find_change(value, _rebuild(tagged))) is None:
            return stored
        why = f"{place} changes when it is stored"
    except Unserializable as reason:
        why = str(reason)
    except RecursionError:
        why = "it is circular or nested too deeply"
    except Exception:
        why = f"the type {type(value).__name__} can't be rebuilt from JSON"
    unavailable = {TAG: _UNAVAILABLE, "why": why, "value": None}
    with suppress(Exception):
        if primary_key := _read_primary_key(value):
            return encode(unavailable | {"key": _tag(primary_key)})
        return encode(unavailable | {"value": value})
    return encode(unavailable)


def _read_primary_key(value: Any) -> dict[str, Any]:
    """Of SQLAlchemy or Django, without a query."""
    fields = getattr(value, "__dict__", {})
    if (state := fields.get("_sa_instance_state")) is not None:
        names = [state.mapper.get_property_by_column(column).key for column in state.mapper.primary_key]
        return dict(zip(names, state.identity or (), strict=False))
    return dict.fromkeys(["pk", value._meta.pk.attname], value.pk) if "_state" in fields else {}


def decode_typed(step: str, data: Any) -> Any:
    if isinstance(data, dict) and data.get(TAG) == _UNAVAILABLE:
        logging.getLogger("pushonce").info("%s: its value is not available: %s", step, data["why"])
        # Libraries name the class of a value that they can't use.
        kind = type(f"<unavailable value of the step {step}>", (Unavailable,), {})
        return kind(step, data["why"], _rebuild(data.get("key", {})))
    return _rebuild(data)


def strip_tags(data: Any) -> Any:
    """The JSON that a step without `do` would have stored."""
    if isinstance(data, list):
        return [strip_tags(item) for item in data]
    if not isinstance(data, dict):
        return data
    if data.get(TAG) == "builtins:dict":
        return {key if isinstance(key, str) else encode(key).decode(): item for key, item in strip_tags(data["value"])}
    if TAG in data and "value" in data:
        return strip_tags(data["value"])
    return {key: strip_tags(item) for key, item in data.items()}


def find_change(before: Any, after: Any, place: str = "value") -> str | None:
    """Where two values differ first. It names fields, but no key of a dict, which may be data."""
    kind: Any = type(before)
    if kind in SCALARS and before is after:
        return None
    if is_stripe_class(kind):
        return None if to_json(before) == to_json(after) else f"`{place}`"
    if is_dataclass(kind) or hasattr(kind, "parse_obj"):
        if type(after) is not kind:
            return f"`{place}`"
        names = [field.name for field in fields(kind)] if is_dataclass(kind) else [name for name, _ in before]
        parts = [(getattr(before, name), getattr(after, name, ...), f"{place}.{name}") for name in names]
    elif isinstance(before, Mapping) and isinstance(after, Mapping) and before.keys() == after.keys():
        parts = [(item, after[key], f"{place}[*]") for key, item in before.items()]
    elif isinstance(before, list | tuple) and isinstance(after, list | tuple) and len(before) == len(after):
        parts = [(item, after[index], f"{place}[{index}]") for index, item in enumerate(before)]
    else:
        return None if before == after else f"`{place}`"
    return next(filter(None, (find_change(*part) for part in parts)), None)


def _tag(value: Any) -> Any:
    kind: Any = type(value)
    if isinstance(value, str | int | float | None) and not isinstance(value, Enum):
        return value
    if hasattr(kind, "_sa_class_manager"):
        # A copy would be detached, so changes to it would never be written.
        raise Unserializable(f"{kind.__name__} is an ORM's class")
    if isinstance(value, list):
        return [_tag(item) for item in value]
    if isinstance(value, Mapping) and not is_stripe_class(kind):
        if TAG not in value and all(type(key) is str for key in value):
            return {key: _tag(item) for key, item in value.items()}
        return {TAG: "builtins:dict", "value": [[_tag(key), _tag(item)] for key, item in value.items()]}
    tagged: dict[str, Any] = {TAG: f"{kind.__module__}:{kind.__qualname__}"}
    if isinstance(value, _COLLECTIONS):
        return tagged | {"value": [_tag(item) for item in value]}
    if is_dataclass(kind) and not isinstance(value, Enum):
        return tagged | {"value": {field.name: _tag(getattr(value, field.name)) for field in fields(kind)}}
    if isinstance(value, datetime) and isinstance(value.tzinfo, ZoneInfo):
        tagged["zone"] = value.tzinfo.key
    if is_stripe_class(kind):
        tagged["account"] = value.stripe_account
    elif hasattr(kind, "model_fields_set"):
        tagged["unset"] = list(_list_unset(value, []))
    return tagged | {"value": to_json(value)}


def _list_unset(value: Any, path: list[Any]) -> Iterator[list[Any]]:
    """The fields that `model_dump(exclude_unset=True)` leaves out."""
    if hasattr(type(value), "model_fields_set"):
        for name, field in value:
            yield from _list_unset(field, [*path, name]) if name in value.model_fields_set else [[*path, name]]
    elif isinstance(value, list):
        for index, item in enumerate(value):
            yield from _list_unset(item, [*path, index])


def _rebuild(data: Any) -> Any:
    if isinstance(data, list):
        return [_rebuild(item) for item in data]
    if not isinstance(data, dict):
        return data
    if TAG not in data:
        return {key: _rebuild(item) for key, item in data.items()}
    kind, value = _find_class(data[TAG]), data["value"]
    if kind is dict or issubclass(kind, _COLLECTIONS):
        return getattr(kind, "_make", kind)(_rebuild(value))
    if not issubclass(kind, Enum) and is_dataclass(kind):
        return _rebuild_dataclass(kind, _rebuild(value))
    if is_stripe_class(kind):
        return kind.construct_from(value, None, stripe_account=data.get("account"))
    rebuilt = build_decoder(kind, {})(value)
    for *path, name in data.get("unset", ()):
        with suppress(AttributeError):
            model = reduce(lambda it, part: it[part] if isinstance(part, int) else getattr(it, part), path, rebuilt)
            model.model_fields_set.discard(name)
    return rebuilt.astimezone(ZoneInfo(data["zone"])) if data.get("zone") else rebuilt


def _rebuild_dataclass(kind: Any, values: dict[str, Any]) -> Any:
    """A field that a later deployment has added gets its default."""
    known = {field.name: field.init for field in fields(kind)}
    record = kind(**{name: value for name, value in values.items() if known.get(name)})
    for name in values.keys() & known.keys():
        object.__setattr__(record, name, values[name])
    return record


def _find_class(path: str) -> Any:
    module, _, name = path.partition(":")
    try:
        return reduce(getattr, name.split("."), import_module(module))
    except (ImportError, AttributeError):
        pass
    # It is defined in a function, or has moved to another module.
    named = [kind for kind in dict.fromkeys(_list_classes(object)) if kind.__qualname__ == name]
    found = [kind for kind in named if kind.__module__ == module] or (named if len(named) == 1 else [])
    if not found:
        raise MissingClass(path)
    return found[-1]


def _list_classes(base: type) -> Iterator[type]:
    kinds: list[type] = type.__subclasses__(base)
    for kind in kinds:
        yield kind
        yield from _list_classes(kind)


class MissingClass(LookupError):
    """The class of a stored value has been renamed or deleted."""
