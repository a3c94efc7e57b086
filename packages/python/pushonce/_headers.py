"""The headers that the proxy adds to a request, and the one that it reads from a response."""

from collections.abc import Iterable
from dataclasses import dataclass
from string import punctuation
from typing import Any, Literal, Protocol
from urllib.parse import quote

from ._errors import NotGuarded, truncate
from ._transport import find_transport

History = Literal["fresh", "failed", "unknown"]
_HISTORIES: dict[str, History] = {"fresh": "fresh", "failed": "failed"}


class Headers(Protocol):
    """The request headers of any framework, or a dict."""

    def items(self) -> Iterable[tuple[str, Any]]: ...


class Extensions(dict[str, Any]):
    """A CloudEvent function gets no headers, so the proxy repeats them as extensions, whose names have no hyphens."""


@dataclass(frozen=True, kw_only=True)
class Run:
    """One attempt at a message. A keyless message on an `allow-unguarded` route has only `is_replay`."""

    effect_id: str | None
    """A downstream idempotency key, stable across retries."""
    attempt: int | None
    """The run's number, from 1."""
    history: History | None
    """How the previous run ended."""
    fence: int | None
    """The fencing token."""
    is_replay: bool = False
    """Whether `pushonce replay` started the run."""
    is_tie: bool = False
    """Under `newest`, whether another event with the same version has begun."""
    period: str | None = None
    """The calendar period in the route's key, such as `2026-10-25`. A retry after midnight still has it."""


def require_guard(headers: Headers) -> Run:
    """Returns the request's run. Raises `NotGuarded` unless the request came through a route of the proxy."""
    headers = select_headers(headers)
    find_transport(read_header(headers, "pushonce-steps"))
    history = read_header(headers, "pushonce-history")
    return Run(
        effect_id=read_header(headers, "pushonce-effect-id"),
        attempt=_read_number(headers, "pushonce-attempt"),
        history=None if history is None else _HISTORIES.get(history, "unknown"),
        fence=_read_number(headers, "pushonce-fence"),
        is_replay=read_header(headers, "pushonce-replay") == "true",
        is_tie=read_header(headers, "pushonce-tie") == "true",
        period=read_header(headers, "pushonce-period"),
    )


def dead_letter(reason: str) -> dict[str, str]:
    """Response headers that reject the message for good.

    The reason is cut to 1,000 bytes. `%` and everything but printable ASCII is percent-encoded.
    """
    encoded = quote(truncate(reason).strip(), safe=punctuation.replace("%", " "))
    return {"pushonce-dead-letter": encoded or "rejected"}


class _Selected(dict[str, str]):
    """By their names in lower case, without hyphens."""


def select_headers(headers: Headers) -> _Selected:
    """The proxy's own. Each pass over a framework's headers decodes all of them."""
    if isinstance(headers, _Selected):
        return headers
    if not hasattr(headers, "items"):
        raise TypeError(f"expected `request.headers`, not {type(headers).__name__}")
    prefix = "pushonce" if isinstance(headers, Extensions) else "pushonce-"
    own = [(name.lower(), str(value)) for name, value in headers.items() if name.lower().startswith(prefix)]
    return _Selected((name.replace("-", ""), value) for name, value in reversed(own))


def read_header(headers: Headers, name: str) -> str | None:
    return select_headers(headers).get(name.replace("-", ""))


def _read_number(headers: Headers, name: str) -> int | None:
    value = read_header(headers, name)
    try:
        return None if value is None else int(value)
    except ValueError:
        raise NotGuarded(f"the header `{name}` is not a number") from None
