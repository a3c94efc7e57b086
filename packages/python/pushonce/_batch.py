"""`step.batch`: takes items as it needs them, continues after a failure, and keeps only their results."""

import sys
from collections import abc
from collections.abc import AsyncGenerator, AsyncIterable, Awaitable, Callable, Container, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import aclosing, contextmanager
from contextvars import copy_context
from dataclasses import dataclass
from functools import partial
from typing import Any, Generic, TypeVar
from uuid import UUID

from ._django import close_connections
from ._errors import OpenTransaction, PermanentFailure, StepFailed, build_permanent_failure, is_fatal
from ._protocol import ExceptionTypes, check_arguments, report_failure
from ._result import NeedsAsync
from ._sqlalchemy import collecting_sessions
from ._transport import Transport

Item = TypeVar("Item")
ItemId = str | int | UUID
Id = TypeVar("Id", bound=ItemId)
T = TypeVar("T")
_MAX_STEPS = 10_000


@dataclass(frozen=True, slots=True)
class ItemResult(Generic[Id, T]):
    """What `step.batch` returns for one item, the same in every run."""

    id: Id
    """What `key` has returned."""
    value: T | None = None
    """The work's value, or None after a failure."""
    failure: PermanentFailure | None = None
    """It has the message and the `type` of the work's error, but not that error itself."""


class Batch:
    """One call of `step.batch`. Its items may end in several threads."""

    def __init__(self, transport: Transport, name: str, key: Callable[[Any], ItemId], concurrency: int) -> None:
        self._transport, self._name, self._key, self._concurrency = transport, name, key, concurrency
        self._results: dict[str, ItemResult[Any, Any]] = {}
        self._first_error: BaseException | None = None
        self._stopped_by: BaseException | None = None

    def check(self, items: object, work: object, permanent: ExceptionTypes) -> None:
        """A query set has a length too, but only by loading its rows."""
        listed = items if isinstance(items, abc.Sequence | abc.Set | abc.Mapping | abc.ValuesView) else ()
        _check_items(self._name, listed, self._key, self._concurrency)
        check_arguments(self._name, work, permanent)

    def run(self, items: Iterable[Any], do: Callable[[str, Any], object]) -> None:
        def run_item(step: str, item: object) -> None:
            with self._noting_error(step):
                if self._stopped_by is None:
                    self._results[step] = ItemResult(self._results[step].id, do(step, item))

        jobs = (partial(run_item, self._add(item), item) for item in items)
        if self._concurrency > 1:
            return self._run_in_threads(jobs)
        while self._stopped_by is None and (job := next(jobs, None)):
            job()

    def _run_in_threads(self, jobs: Iterator[Callable[[], None]]) -> None:
        """Only the calling thread advances the items, which may come from its database connection."""
        # gevent may patch these modules after this one was imported.
        from queue import SimpleQueue
        from threading import Semaphore

        queue, idle, workers = SimpleQueue[Callable[[], None] | None](), Semaphore(0), list[Future[None]]()

        def take() -> Callable[[], None] | None:
            idle.release()
            return queue.get()

        def work() -> None:
            with self.stopping_on_error():
                _run_worker(take)
            idle.release()

        with collecting_sessions(), ThreadPoolExecutor(self._concurrency, thread_name_prefix="pushonce") as pool:
            with self.stopping_on_error():
                while self._stopped_by is None:
                    if len(workers) < self._concurrency:
                        workers.append(pool.submit(copy_context().run, work))
                    idle.acquire()
                    if self._stopped_by is not None or not (job := next(jobs, None)):
                        break
                    queue.put(job)
            for _ in workers:
                queue.put(None)

    async def run_async(self, items: Iterable[Any] | AsyncIterable[Any], do: Callable[[str, Any], Awaitable[Any]]) -> None:
        import asyncio

        async def run_item(step: str, item: object) -> None:
            with self._noting_error(step):
                if self._stopped_by is None:
                    self._results[step] = ItemResult(self._results[step].id, await do(step, item))
            slots.release()

        running, slots = set[asyncio.Task[None]](), asyncio.Semaphore(self._concurrency - 1)
        with self.stopping_on_error():
            async with aclosing(_iterate(items)) as source:
                async for item in source:
                    running.add(task := asyncio.create_task(run_item(self._add(item), item)))
                    task.add_done_callback(running.discard)
                    # The slot of the next item.
                    await slots.acquire()
                    if self._stopped_by is not None:
                        break
            if running:
                await asyncio.wait(running)
        # After an error or a cancellation, too.
        if running:
            await asyncio.wait(running)

    def finish(self) -> list[ItemResult[Any, Any]]:
        for error in self._stopped_by, self._first_error:
            if error is not None:
                raise error
        return list(self._results.values())

    def _add(self, item: object) -> str:
        item_id = self._key(item)
        step = _name_item(self._name, item_id, self._results)
        self._results[step] = ItemResult(item_id)
        return step

    @contextmanager
    def _noting_error(self, step: str) -> Iterator[None]:
        try:
            yield
        except PermanentFailure as failure:
            # Its traceback would keep the item alive.
            copy = build_permanent_failure(str(failure), failure.type)
            self._results[step] = ItemResult(self._results[step].id, failure=copy)
        except BaseException as error:
            if not isinstance(error, Exception) or isinstance(error, OpenTransaction | NeedsAsync) or is_fatal(error):
                self._stop(error)
            elif self._first_error is None:
                self._first_error = error

    @contextmanager
    def stopping_on_error(self) -> Iterator[None]:
        try:
            yield
        except BaseException as error:
            self._stop(error)

    def _stop(self, error: BaseException) -> None:
        """Fails the whole run, because accepting a step's failure doesn't make up for the items that never began."""
        if self._stopped_by is None or not isinstance(error, Exception):
            self._stopped_by = error
            report_failure(self._transport, error)


async def _iterate(items: Iterable[T] | AsyncIterable[T]) -> AsyncGenerator[T, None]:
    if isinstance(items, AsyncIterable):
        async for item in items:
            yield item
    else:
        for item in items:
            yield item


def _check_items(name: str, items: Iterable[Item], key: Callable[[Item], ItemId], concurrency: int) -> None:
    """Checks all ids before the first step runs."""
    if concurrency < 1:
        raise ValueError(f"{name}: `concurrency` must be at least 1")
    steps: set[str] = set()
    for item in items:
        steps.add(_name_item(name, key(item), steps))
    if len(steps) > _MAX_STEPS:
        raise StepFailed(f"{name}: it has {len(steps)} items, but a key is limited to {_MAX_STEPS} steps: group them")


def _name_item(name: str, item_id: object, earlier: Container[str]) -> str:
    # The text of another object may differ in each run.
    if not isinstance(item_id, str | int | UUID) or item_id == "":
        raise TypeError(f"{name}: the id of an item must be a string that is not empty, an integer or a UUID")
    if (step := f"{name}/{item_id}") in earlier:
        raise StepFailed(f"{step}: two items have this id, so one would be skipped")
    return step


def _run_worker(next_work: Callable[[], Callable[[], None] | None]) -> None:
    """The life of one thread of a fan-out."""
    try:
        while work := next_work():
            copy_context().run(_run_apart, work)
    finally:
        close_connections()


def _run_apart(work: Callable[[], Any]) -> Any:
    """Flask-SQLAlchemy has one session for each app context, which threads must not share."""
    flask = sys.modules.get("flask")
    if not flask or not flask.has_app_context():
        return work()
    with flask.current_app.app_context():
        return work()
