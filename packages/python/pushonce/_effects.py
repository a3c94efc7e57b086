"""Turns what a test's fakes have recorded into strings that a rehearsal can compare."""

import re
from collections.abc import Mapping, Set
from contextlib import suppress
from copy import deepcopy
from dataclasses import fields, is_dataclass
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest.mock import call


def write_effect(effect: object) -> str:
    """Like `repr`, without addresses, and without the order of keys and sets."""
    return effect if isinstance(effect, str) else _write(effect, ())


def copy_effect(effect: object) -> object:
    """So that `reset` can't change a result."""
    with suppress(Exception):
        if isinstance(effect, type(call)):
            # A call takes `__deepcopy__` for a method of its mock.
            return type(call)(deepcopy(tuple(effect)), two=len(effect) == 2)
        if write_effect(copied := deepcopy(effect)) == write_effect(effect):
            return copied
    return effect


def _write(value: Any, outer: tuple[int, ...]) -> str:
    if id(value) in outer:
        return "..."
    write, kind = partial(_write, outer=(*outer, id(value))), type(value)

    def write_call(name: str, args: Any, kwargs: Mapping[str, object]) -> str:
        return f"{name}({', '.join([*map(write, args), *(f'{key}={write(kwargs[key])}' for key in sorted(kwargs))])})"

    if kind is type(call):
        return write_call((value[0] if len(value) == 3 else "") or "call", *value[-2:])
    if isinstance(value, Mapping):
        return "{" + ", ".join(sorted(f"{write(key)}: {write(item)}" for key, item in value.items())) + "}"
    if isinstance(value, Set):
        return "{" + ", ".join(sorted(map(write, value))) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(write, value))}]"
    if isinstance(value, tuple):
        return write_call("" if kind is tuple else kind.__name__, value, {})
    if is_dataclass(kind):
        return write_call(kind.__name__, (), {it.name: getattr(value, it.name) for it in fields(value) if it.compare})
    has_repr = any("__repr__" in vars(base) for base in kind.__mro__[:-1])
    if not has_repr or kind is SimpleNamespace or hasattr(kind, "parse_obj"):
        attributes = getattr(value, "__dict__", {})
        return write_call(kind.__name__, (), {name: item for name, item in attributes.items() if name[:1] != "_"})
    return repr(value) if isinstance(value, str | bytes) else re.sub(r" at 0x[0-9a-f]+", "", repr(value))
