"""Looks into what a step's work returns, so that work that has failed or not begun is never recorded as done."""

from collections import deque
from collections.abc import Callable, Iterator, Mapping, ValuesView
from contextlib import suppress
from dataclasses import is_dataclass
from functools import partial
from inspect import isasyncgen, isawaitable, iscoroutine, isgenerator, isroutine
from typing import Any

from ._encode import SCALARS, read_http_status
from ._errors import StepFailed

_MAX_DEPTH = 8


def wait_for_futures(name: str, value: object) -> Any:
    """Replaces each future, such as Pub/Sub's, with its result."""
    if type(value) in SCALARS:
        return value
    if awaitables := [part for part in _walk(value) if isawaitable(part)]:
        for awaitable in awaitables:
            _abandon(awaitable)
        raise NeedsAsync(name)
    results, errors = {}, []
    for future in filter(_is_future, _walk(value)):
        try:
            results[id(future)] = _wait(future)
        except Exception as error:
            errors.append(error)
    if errors:
        raise errors[0]
    return _replace(value, results) if results else value


async def wait_for_awaitables(value: object) -> Any:
    """The same for coroutines too, which run in order. After a failure no further one begins."""
    # An ORM's object may be awaitable, and return itself.
    seen: dict[int, object] = {}
    while parts := {id(it): it for it in _walk(value) if id(it) not in seen and (isawaitable(it) or _is_future(it))}:
        import asyncio

        seen |= parts
        results, errors = {}, list[Exception]()
        for key, part in parts.items():
            if errors and iscoroutine(part):
                part.close()
                continue
            try:
                results[key] = await (part if isawaitable(part) else asyncio.to_thread(_wait, part))
            except Exception as error:
                errors.append(error)
        if errors:
            raise errors[0]
        value = _replace(value, results)
    return value


def raise_if_not_done(name: str, value: object) -> None:
    if type(value) in SCALARS:
        return
    items = value if isinstance(value, list | tuple) and value else [value]
    if all(isroutine(item) or isinstance(item, partial) for item in items):
        raise StepFailed(f"{name}: its work returned a function, which has not run: call it")
    if all(isinstance(item, BaseException) for item in items):
        raise StepFailed(f"{name}: its work returned a {type(items[0]).__name__}: raise it")
    for part in _walk(value):
        if getattr(type(part), "is_dml", False) is True:
            raise StepFailed(f"{name}: its work returned an SQL statement, which has not run: execute and commit it")
        if isgenerator(part) or isasyncgen(part) or isinstance(part, map | filter):
            raise StepFailed(f"{name}: its work returned a generator, which has not run: use a loop, or `step.batch`")
        status = read_http_status(part)
        # 303 leads to the result of a POST that has had its effect.
        if status is not None and not 200 <= status < 300 and status != 303:
            raise StepFailed(f"{name}: its HTTP request returned {status}")


def has_failed_part(value: object) -> bool:
    """As from `gather(return_exceptions=True)`. A retry would repeat the other parts."""
    return isinstance(value, list | tuple | Mapping) and any(isinstance(part, BaseException) for part in _walk(value))


class NeedsAsync(TypeError):
    def __init__(self, name: str) -> None:
        super().__init__(f"{name}: the work is async, so use `AsyncSteps` in an `async def`")


def _abandon(awaitable: Any) -> None:
    import asyncio

    stop: Callable[[], object] | None = getattr(awaitable, "cancel" if asyncio.isfuture(awaitable) else "close", None)
    with suppress(RuntimeError):
        if stop:
            stop()


def _is_future(value: object) -> bool:
    """Or the results of `Executor.map`, whose work has begun."""
    if isgenerator(value):
        return value.gi_code.co_name == "result_iterator"
    return hasattr(type(value), "add_done_callback") and hasattr(type(value), "result")


def _wait(future: Any) -> object:
    return list(future) if isgenerator(future) else future.result()


def _walk(value: Any, depth: int = _MAX_DEPTH) -> Iterator[Any]:
    """Yields the objects in a value's collections."""
    if type(value) in SCALARS:
        return
    if is_dataclass(type(value)):
        yield from _walk(list(getattr(value, "__dict__", {}).values()), depth)
    elif isinstance(value, Mapping | list | tuple | set | deque | ValuesView):
        for item in (value.values() if isinstance(value, Mapping) else value) if depth else ():
            yield from _walk(item, depth - 1)
    elif not isinstance(value, str | int | float | None):
        yield value


def _replace(value: Any, results: dict[int, Any]) -> Any:
    if id(value) in results:
        return results[id(value)]
    if is_dataclass(type(value)) or not any(id(part) in results for part in _walk(value)):
        return value
    if isinstance(value, Mapping):
        return {key: _replace(item, results) for key, item in value.items()}
    items = [_replace(item, results) for item in value]
    return getattr(value, "_make", tuple)(items) if isinstance(value, tuple) else items
