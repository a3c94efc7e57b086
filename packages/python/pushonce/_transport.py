"""Requests to the proxy's local listener."""

import os
import re
from collections.abc import Callable, Generator
from functools import lru_cache, partial
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any, TypeVar, cast
from urllib.parse import quote

from ._errors import NotGuarded, StepFailed, mark_as_fatal
from ._http import Address, Reply, close_idle, send, send_async

if TYPE_CHECKING:
    from ._turns import Turns

T = TypeVar("T")
Request = tuple[str, str, str, bytes]
"""The method, the step's name, the query and the body. Without a name, the request is about the run."""
Transport = Callable[[str, str, str, bytes], Reply]
"""Takes a request, and returns the status and the body. Async code calls it only for reports, which need no store."""
Exchange = Generator[Request, Reply, T]
"""Yields requests and gets their replies, so that `run_blocking` and `run_async` can share it."""

FAKE_RUNS: dict[str, Transport] = {}
"""By steps URL. Only `pushonce.testing` adds any."""
REHEARSED_SIGNALS = "fake:rehearsal"
"""The entry for signals outside a run, during a rehearsal."""
FAKE_SIGNALS = "fake:signals"
"""The same for the newest `FakeProxy`. It has a function `is_in_use`."""

_STEPS_URL = re.compile(r"http://([\d.]+|\[[\da-f:.]+\]):(\d{1,5})(/runs/[\w-]+)", re.ASCII)


def find_transport(url: str | None) -> Transport:
    if not url:
        raise NotGuarded(
            "the header `pushonce-steps` is missing: call this service through a route of pushonce, and restart that after "
            'adding one. In a Firebase or Cloud Run function, give `once` its route instead: `@once(consumer="orders")`'
        )
    if url in FAKE_RUNS:
        return FAKE_RUNS[url]
    match = _STEPS_URL.fullmatch(url)
    if not match or not _can_be_proxy(match[1], int(match[2])):
        raise NotGuarded(
            "the header `pushonce-steps` is not the URL of a local proxy: "
            "if --local is not a loopback address, set PUSHONCE_LOCAL to it for this service too"
        )
    return Listener((match[1].strip("[]"), int(match[2])), match[3])


def is_fake(transport: Transport) -> bool:
    """In a test, a mistake that production only logs is an error."""
    return getattr(transport, "is_fake", False)


def raise_planned_error(transport: Transport, step: str) -> None:
    """Lets `rehearse` fail a step in place of its work."""
    if before_work := getattr(transport, "before_work", None):
        before_work(step)


def find_local_transport() -> Transport:
    """For signals outside a run."""
    local = os.environ.get("PUSHONCE_LOCAL", "").strip()
    if REHEARSED_SIGNALS in FAKE_RUNS:
        return FAKE_RUNS[REHEARSED_SIGNALS]
    if not local and (fake := FAKE_RUNS.get(FAKE_SIGNALS)) and vars(fake)["is_in_use"]():
        return fake
    host, _, port = local.rpartition(":")
    if not port.isdecimal() or not _can_be_proxy(host, int(port)):
        raise NotGuarded(
            "the proxy's address is unknown: start this service with `pushonce run`, "
            "or set PUSHONCE_LOCAL for both it and the proxy, such as to 127.0.0.1:3001"
        )
    return Listener((host.strip("[]"), int(port)), "/signals")


class Listener:
    """The transport to a real proxy."""

    def __init__(self, address: Address, path: str) -> None:
        self._address, self._path = address, path
        self._turns: Turns | None = None

    def __call__(self, method: str, name: str, query: str, body: bytes) -> Reply:
        try:
            return send(self._address, method, self._write_target(name, query), body)
        except OSError as error:
            raise _build_unanswered(name) from error

    async def call_async(self, method: str, name: str, query: str, body: bytes) -> Reply:
        if self._turns is None:
            # Blocking handlers start faster without asyncio.
            from . import _turns

            self._turns = _turns.Turns()
        turns = self._turns
        take_turn = turns.wait if query in ("sleep", "wait") else turns.begin if method == "POST" else turns.end
        try:
            call = partial(send_async, self._address, method, self._write_target(name, query), body)
            return await (take_turn(call) if name else call())
        except OSError as error:
            raise _build_unanswered(name) from error

    def close(self) -> None:
        close_idle(self._address)

    def _write_target(self, name: str, query: str) -> str:
        return f"{self._path}{name and '/' + _quote_name(name)}{query and '?'}{query}"


@lru_cache(256)
def _quote_name(name: str) -> str:
    return quote(name, safe="")


def _build_unanswered(name: str) -> StepFailed:
    return mark_as_fatal(StepFailed(f"{name or 'pushonce'}: the proxy does not respond"))


def run_blocking(transport: Transport, exchange: Exchange[T]) -> T:
    try:
        request = next(exchange)
        while True:
            try:
                reply = transport(*request)
            except StepFailed as error:
                request = exchange.throw(error)
            else:
                request = exchange.send(reply)
    except StopIteration as end:
        return cast(T, end.value)


async def run_async(transport: Transport, exchange: Exchange[T]) -> T:
    call = transport.call_async if isinstance(transport, Listener) else partial(_call_fake, transport)
    try:
        request = next(exchange)
        while True:
            try:
                reply = await call(*request)
            except StepFailed as error:
                request = exchange.throw(error)
            else:
                request = exchange.send(reply)
    except StopIteration as end:
        return cast(T, end.value)


async def _call_fake(transport: Transport, *request: Any) -> Reply:
    """Lets other tasks run, as a real request does."""
    import asyncio

    reply = transport(*request)
    await asyncio.sleep(0)
    return reply


def _can_be_proxy(host: str, port: int) -> bool:
    if not 0 < port < 65536:
        return False
    try:
        if _is_local(host):
            return True
        local_host, _, local_port = os.environ.get("PUSHONCE_LOCAL", "").strip().rpartition(":")
        return ip_address(local_host.strip("[]")) == ip_address(host.strip("[]")) and int(local_port) in (0, port)
    except ValueError:
        return False


@lru_cache(16)
def _is_local(host: str) -> bool:
    address = ip_address(host.strip("[]"))
    return address.is_loopback or address.is_unspecified
