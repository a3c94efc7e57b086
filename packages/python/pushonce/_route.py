"""Reads what `FakeProxy` needs of a route in `routes.toml`."""

import re
import sys
from dataclasses import dataclass
from importlib import import_module
from os import PathLike
from pathlib import Path
from typing import Any

_EXAMPLE_PERIODS = {"hour": "2026-01-15T03+00:00", "day": "2026-01-15", "week": "2026-W03", "month": "2026-01"}


@dataclass(frozen=True)
class Route:
    is_strict: bool
    has_timers: bool
    topics: list[str]
    consumer: str | None
    period: str | None
    """An example of the calendar period in its key."""


def read_route(file: str | PathLike[str], path: str) -> Route:
    # pytest installs tomli on Python 3.10.
    toml = import_module("tomllib" if sys.version_info >= (3, 11) else "tomli")
    routes = toml.loads(Path(file).read_text(encoding="utf-8-sig")).get("route", [])
    patterns = [(pattern.strip(), route) for route in routes for pattern in _as_list(route.get("path", "/"))]
    # As in the proxy, a literal path comes before a pattern.
    for pattern, route in sorted(patterns, key=lambda pair: pair[0].count("{")):
        if _matches(pattern, path):
            return _build_route(route)
    raise ValueError(f"{file} has no route for {path}")


def _build_route(route: dict[str, Any]) -> Route:
    parts = _as_list(route.get("key", [])) + _as_list(route.get("key-fallback", []))
    units = [part.partition(":")[0].strip() for part in parts]
    return Route(
        is_strict=bool(route.get("strict")),
        has_timers=bool(route.get("timers") or route.get("deferred")),
        topics=[topic.partition("=")[0].strip() for topic in _as_list(route.get("publish", []))],
        consumer=route.get("consumer"),
        period=next((_EXAMPLE_PERIODS[unit] for unit in units if unit in _EXAMPLE_PERIODS), None),
    )


def _as_list(value: Any) -> list[str]:
    return list(value) if isinstance(value, list | tuple) else [value]


def _matches(pattern: str, path: str) -> bool:
    parts = re.split(r"(\{[^}]*\})", pattern.rstrip("/"))
    regex = "".join(".+" if part[:2] == "{*" else "[^/]+" if part[:1] == "{" else re.escape(part) for part in parts)
    return re.fullmatch(regex, path.rstrip("/")) is not None
