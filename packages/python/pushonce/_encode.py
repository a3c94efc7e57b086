"""Turns a step's value into JSON."""

import json
import logging
from base64 import b64encode
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from inspect import signature
from math import isfinite
from pathlib import PurePath
from typing import Any
from uuid import UUID

MAX_VALUE_BYTES = 1024 * 1024
SCALARS = (str, int, float, bool, type(None))
"""A value of exactly such a type has no parts to check, and JSON keeps it as it is."""

_ENCODER = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"))


class Unserializable(Exception):
    """Says why, and never quotes the value."""


def encode(value: object) -> bytes:
    try:
        # The error handler writes a lone surrogate as its JSON escape.
        encoded = _ENCODER.encode(to_json(value)).encode(errors="backslashreplace")
    except Unserializable:
        raise
    except RecursionError:
        raise Unserializable("it is circular or nested too deeply") from None
    except Exception as error:
        raise Unserializable(f"serializing it raised {type(error).__name__}") from None
    if len(encoded) > MAX_VALUE_BYTES:
        raise Unserializable(f"it is above the limit of {MAX_VALUE_BYTES} bytes")
    return encoded


def encode_message(value: object) -> bytes:
    """For an event or a signal, which is never read back here."""
    encoded = encode(value)
    if b'"**********"' in encoded:
        logging.getLogger("pushonce").warning("an event or a signal has a masked secret, such as a `SecretStr`")
    return encoded


def to_json(value: Any) -> Any:
    match value:
        case Enum():
            return to_json(value.value)
        case float() if not isfinite(value):
            raise Unserializable("JSON has no NaN or infinity")
        case None | str() | int() | float():
            return value
        case Mapping():
            return {to_json(key): to_json(item) for key, item in value.items()}
        case list() | tuple() | set() | frozenset():
            return [to_json(item) for item in value]
        case Decimal() | UUID() | PurePath():
            return str(value)
        case date() | time():
            return value.isoformat()
        case timedelta():
            return value.total_seconds()
        case bytes():
            return b64encode(value).decode()
    kind: Any = type(value)
    if (status := read_http_status(value)) is not None:
        return {"ok": 200 <= status < 300, "status": status}
    if hasattr(kind, "model_validate_json"):
        return to_json(value.model_dump(mode="json", round_trip=True, by_alias=not validates_by_name(kind)))
    if hasattr(kind, "parse_obj"):  # Pydantic 1
        return to_json(json.loads(value.json(by_alias=True)))
    if is_dataclass(kind):
        return {field.name: to_json(getattr(value, field.name)) for field in fields(value)}
    if hasattr(kind, "to_dict"):  # The objects of SDKs, such as Stripe's
        return to_json(kind.to_dict(value))
    raise Unserializable(f"the type {kind.__name__} is not supported")


def is_stripe_class(kind: type) -> bool:
    return kind.__module__.startswith("stripe.") and hasattr(kind, "construct_from")


def read_http_status(value: object) -> int | None:
    """The status of a response of requests, httpx, aiohttp, urllib3 or urllib."""
    clients = ("requests", "httpx", "aiohttp", "urllib3", "http")
    if not any(kind.__module__.partition(".")[0] in clients for kind in type(value).__mro__):
        return None
    status = getattr(value, "status_code", None) or getattr(value, "status", None)
    return status if isinstance(status, int) else None


@lru_cache
def validates_by_name(model: Any) -> bool:
    """Field names round-trip even if a model's input and output aliases differ, but older Pydantic can't read them."""
    return "by_name" in signature(model.model_validate_json).parameters
