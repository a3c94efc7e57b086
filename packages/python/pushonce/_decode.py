"""Rebuilds the type that `returns=` or an annotation names from JSON, and says where that doesn't match."""

import json
import re
from base64 import b64decode
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import MISSING, fields, is_dataclass
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from pathlib import PurePath
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints
from uuid import UUID

from ._encode import is_stripe_class, to_json, validates_by_name

Decoder = Callable[[Any], Any]

_MAX_MISMATCHES = 3


class Mismatch(Exception):
    """Names a field of the app's own type, and never quotes the data."""

    def __init__(self, why: str, place: str = "") -> None:
        super().__init__(f"`{place.lstrip('.')}`: {why}" if place else why)
        self.why, self.place = why, place


class _LongNumber(float):
    """A number with more digits than a float keeps. `str` returns them all."""

    text: str

    def __repr__(self) -> str:
        return self.text


def load_json(data: bytes) -> Any:
    """Reads UTF-8, with or without a byte order mark, so that a `Decimal` can get every digit."""
    return json.loads(data.decode("utf-8-sig"), parse_float=_read_float)


def _read_float(text: str) -> float:
    if len(text) <= 15 or Decimal(repr(float(text))) == Decimal(text):
        return float(text)
    number = _LongNumber(text)
    number.text = text
    return number


def _spell_long_numbers(data: Any) -> Any:
    """Pydantic keeps the digits only of a string. Some encoders write each float with 17 digits, so those stay."""
    if isinstance(data, dict):
        return {name: _spell_long_numbers(member) for name, member in data.items()}
    if isinstance(data, list):
        return list(map(_spell_long_numbers, data))
    return data.text if isinstance(data, _LongNumber) and len(Decimal(data.text).as_tuple().digits) > 17 else data


def normalize_time(text: str) -> str:
    """Python 3.10 reads only fractions of three or six digits, and only offsets such as `+01:00`."""
    if not (match := re.fullmatch(r"(.*?\d:\d\d(?::\d\d)?)(?:\.(\d+))?(?:([Zz])|([+-]\d\d):?(\d\d)?)?", text.strip())):
        return text
    fraction = f".{match[2][:6]:0<6}" if match[2] else ""
    return match[1] + fraction + ("+00:00" if match[3] else f"{match[4]}:{match[5] or '00'}" if match[4] else "")


def describe_mismatch(error: Exception, hint: Any) -> str:
    return "; ".join(map(str, _list_mismatches(error, hint)[:_MAX_MISMATCHES]))


def _list_mismatches(error: Exception, hint: Any) -> list[Mismatch]:
    if isinstance(error, Mismatch):
        return [error]
    if isinstance(error, UnicodeDecodeError):
        return [Mismatch("it is not UTF-8")]
    if isinstance(error, json.JSONDecodeError):
        return [Mismatch("it is empty" if getattr(error, "doc", None) == "" else "it is not JSON")]
    if not type(error).__module__.startswith("pydantic") or not hasattr(error, "errors"):
        return [Mismatch(f"invalid ({type(error).__name__})")]
    # Pydantic's locations also have the keys of dicts, and its messages may have values.
    declared = set(_list_field_names(hint, set()))
    return [
        Mismatch(found["type"], "".join(f".{part}" if part in declared else _index(part) for part in found["loc"]))
        for found in error.errors()
    ]


def _index(part: object) -> str:
    return f"[{part}]" if isinstance(part, int) else "[*]"


def _list_field_names(hint: Any, seen: set[int]) -> Iterator[Any]:
    if id(hint) in seen:
        return
    seen.add(id(hint))
    inner = list(get_args(hint))
    for base in getattr(hint, "__mro__", ()):
        yield from getattr(base, "__annotations__", {})
        inner += getattr(base, "__annotations__", {}).values()
    for field in getattr(hint, "model_fields", {}).values():
        yield from (alias for alias in (field.alias, field.validation_alias) if isinstance(alias, str))
        inner.append(field.annotation)
    for part in inner:
        yield from _list_field_names(part, seen)


def _decode_at(place: str, decode: Decoder, data: Any, hint: Any = None) -> Any:
    try:
        return decode(data)
    except Exception as error:
        first = _list_mismatches(error, hint)[0]
    raise Mismatch(first.why, place + first.place)


def build_decoder(hint: Any, records: dict[Any, Decoder]) -> Decoder:
    """Raises TypeError for an unsupported type. `records` has the classes seen so far, which may be recursive."""
    kind, arguments = get_origin(hint) or hint, get_args(hint)
    if kind in (Any, object):
        return lambda data: data
    if kind is Annotated:
        return build_decoder(arguments[0], records)
    if hasattr(kind, "__supertype__"):  # NewType
        return build_decoder(kind.__supertype__, records)
    if kind is Literal:
        return {to_json(choice): choice for choice in arguments}.__getitem__
    parts = [build_decoder(argument, records) for argument in arguments if argument is not ...]
    if kind in (Union, UnionType):
        return lambda data: _decode_union(parts, data)
    if kind is tuple and parts and ... not in arguments:
        return lambda data: tuple(part(item) for part, item in zip(parts, _expect(data, list), strict=True))
    parts = parts or [build_decoder(Any, records)] * 2
    if kind in (list, tuple, set, frozenset, Sequence):
        collection = list if kind is Sequence else kind
        return lambda data: collection(
            _decode_at(f"[{index}]", parts[0], item, hint) for index, item in enumerate(_expect(data, list))
        )
    if kind in (dict, Mapping):
        return lambda data: {
            _decode_key(parts[0], key): _decode_at("[*]", parts[1], item, hint) for key, item in _expect(data, dict).items()
        }
    if kind is not None and not isinstance(kind, type):
        raise TypeError("`returns` must be a concrete type, such as Receipt or list[Receipt]")
    return records.get(kind) or _build_class_decoder(kind or NoneType, records)


def _build_class_decoder(kind: Any, records: dict[Any, Decoder]) -> Decoder:
    if kind in (str, int, bool, NoneType):
        return lambda data: _expect(data, kind)
    if kind is float:
        return lambda data: float(_expect(data, int, float))
    if kind is bytes:
        return lambda data: b64decode(data, validate=True)
    if kind is timedelta:
        return lambda data: timedelta(seconds=data)
    if issubclass(kind, Enum):
        return lambda data: kind(next((member for member in kind if to_json(member) == data), data))
    if issubclass(kind, (Decimal, UUID, PurePath)):
        return lambda data: kind(str(_expect(data, str, int, float)))
    if issubclass(kind, (date, time)):
        return lambda data: kind.fromisoformat(normalize_time(_expect(data, str)))
    if is_stripe_class(kind):
        return lambda data: kind.construct_from(_expect(data, dict), None)
    if hasattr(kind, "model_validate_json"):
        options = {"by_name": True} if validates_by_name(kind) else {}
        return lambda data: kind.model_validate_json(json.dumps(_spell_long_numbers(data)), **options)
    if hasattr(kind, "parse_obj"):  # Pydantic 1
        return lambda data: kind.parse_obj(data)
    return _build_record_decoder(kind, records)


def _build_record_decoder(kind: Any, records: dict[Any, Decoder]) -> Decoder:
    parts: dict[str, Decoder] = {}
    if hasattr(kind, "__dataclass_fields__"):
        names = [field.name for field in fields(kind)]
    elif hasattr(kind, "__required_keys__"):  # TypedDict
        names = list(kind.__annotations__)
    elif hasattr(kind, "_fields"):  # NamedTuple
        names = kind._fields
    else:
        raise TypeError(f"`returns` doesn't support {kind.__name__}: use a dataclass or a Pydantic model")
    assigned = [field.name for field in fields(kind) if not field.init] if is_dataclass(kind) else []
    required = [name for name in names if name in getattr(kind, "__required_keys__", ())] + [
        field.name
        for field in (fields(kind) if is_dataclass(kind) else ())
        if field.init and field.default is MISSING and field.default_factory is MISSING
    ]

    def decode(data: Any) -> Any:
        items = zip(names, _expect(data, list), strict=False) if issubclass(kind, tuple) else _expect(data, dict).items()
        values = {name: _decode_at(f".{name}", parts[name], item, hints.get(name)) for name, item in items if name in parts}
        for name in required:
            if name not in values:
                raise Mismatch("missing", f".{name}")
        record = kind(**{name: value for name, value in values.items() if name not in assigned})
        for name in values.keys() & assigned:
            object.__setattr__(record, name, values[name])
        return record

    records[kind] = decode
    try:
        hints = get_type_hints(kind, localns={kind.__name__: kind})
    except NameError as error:
        raise TypeError(f"`returns` can't resolve the annotations of {kind.__name__}: {error}") from None
    parts.update({name: build_decoder(hints.get(name, Any), records) for name in names})
    return decode


def _decode_union(members: list[Decoder], data: Any) -> Any:
    values = []
    for member in members:
        with suppress(Exception):
            values.append(member(data))
    if not values:
        return members[0](data)
    # A record ignores unknown fields, so prefer the member that loses nothing.
    return next((value for value in values if to_json(value) == data), values[0])


def _decode_key(decode: Decoder, key: str) -> Any:
    with suppress(Exception):
        return decode(key)
    # JSON has turned a number or a boolean into a string.
    return decode(json.loads(key))


def _expect(data: Any, *kinds: type) -> Any:
    if (float if isinstance(data, _LongNumber) else type(data)) not in kinds:
        raise Mismatch(f"expected {' or '.join(kind.__name__ for kind in kinds)}, not {type(data).__name__}")
    return data
