"""Steps for sync handlers."""

from collections.abc import Callable, Iterable
from concurrent.futures import Future
from functools import partial
from inspect import iscoroutinefunction
from typing import Any, Literal, NoReturn, TypeVar, overload

from ._batch import Batch, Id, Item, ItemResult
from ._django import reject_open_transaction
from ._headers import Headers, read_header, require_guard
from ._protocol import ExceptionTypes, StepCall, accept_failure, allow_skip, reporting_failure
from ._publish import publish
from ._result import NeedsAsync, wait_for_futures
from ._signal import Cancelled, Key, Signalled, cancel_in_run, signal_in_run
from ._sqlalchemy import watch_sessions
from ._transport import Exchange, find_transport, run_blocking
from ._wait import Time, Wait, retry_after, sleep, sleep_until, wait_for

T = TypeVar("T")


class Steps:
    """The steps of one request: `step = Steps(request.headers)`. Raises `NotGuarded` as `require_guard` does."""

    def __init__(self, headers: Headers) -> None:
        self.run = require_guard(headers)
        self._transport = find_transport(read_header(headers, "pushonce-steps"))
        watch_sessions()

    @overload
    def do(
        self,
        name: str,
        work: Callable[[str], Future[T]],
        *,
        at_most_once: Literal[False] = False,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> T: ...

    @overload
    def do(
        self,
        name: str,
        work: Callable[[str], T],
        *,
        at_most_once: Literal[False] = False,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> T: ...

    @overload
    def do(
        self,
        name: str,
        work: Callable[[str], Future[T]],
        *,
        at_most_once: bool,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> T | None: ...

    @overload
    def do(
        self,
        name: str,
        work: Callable[[str], T],
        *,
        at_most_once: bool,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> T | None: ...

    def do(
        self,
        name: str,
        work: Callable[[str], object],
        *,
        at_most_once: bool = False,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> Any:
        """Calls `work` once for this message. This run and every retry get its value, with its type.

        A value that can't be stored, such as an HTTP response, an ORM object or a secret, raises `StepFailed` when it
        is used.

        Args:
            name: Unique among the message's steps.
            work: Gets an id that is stable across retries. Pass it downstream as the idempotency key.
            at_most_once: Never rerun the work. The value is None if an earlier run began it and didn't finish.
            permanent: Exceptions of `work` to record as a `PermanentFailure`. After any other, a retry reruns it.
            allow_transaction: Skip the checks for an open transaction of Django or SQLAlchemy.

        Raises:
            PermanentFailure: The work has failed for good, in this run or an earlier one.
            StepFailed: The step can't begin, or its value is not available.
        """
        with reporting_failure(self._transport, name):
            call = StepCall(self._transport, name, work, permanent)
            if iscoroutinefunction(work):
                raise NeedsAsync(name)
            if not allow_transaction:
                reject_open_transaction(name)
        if (effect_id := self._send(call.begin(at_most_once))) is not None:
            try:
                with call.working(allow_transaction):
                    value = wait_for_futures(name, work(effect_id))
                judged = call.judge(value)
            except BaseException as error:
                self._send(call.fail(error))
                raise
            self._send(call.complete(judged))
        return call.read_value()

    @overload
    def batch(
        self, name: str, items: Iterable[Item], work: Callable[[Item, str], Future[T]], *,
        key: Callable[[Item], Id], concurrency: int = 1, permanent: ExceptionTypes = (), allow_transaction: bool = False,
    ) -> list[ItemResult[Id, T]]: ...

    @overload
    def batch(
        self, name: str, items: Iterable[Item], work: Callable[[Item, str], T], *,
        key: Callable[[Item], Id], concurrency: int = 1, permanent: ExceptionTypes = (), allow_transaction: bool = False,
    ) -> list[ItemResult[Id, T]]: ...

    def batch(
        self,
        name: str,
        items: Iterable[Item],
        work: Callable[[Item, str], object],
        *,
        key: Callable[[Item], Id],
        concurrency: int = 1,
        permanent: ExceptionTypes = (),
        allow_transaction: bool = False,
    ) -> list[ItemResult[Id, Any]]:
        """Runs the step `name/ID` for each item, as `do` does, and returns each item's result in order.

        A permanent error becomes its item's `failure`. The first other error of the work is raised once all items have
        had their turn, and the retry does only the items that failed. No further item begins after a repeated or invalid
        id, or an error of `items`, `key`, the proxy or the store. The run then fails even if the handler catches it.

        Args:
            name: Unique among the message's steps.
            items: They are taken as needed, in the calling thread, and are not kept.
            work: Gets an item, and an id that is stable across retries.
            key: Returns an item's own id, never its position.
            concurrency: How many run at a time. Above 1 they run in threads, so each needs its own database session.
            permanent: As for `do`.
            allow_transaction: As for `do`.
        """
        batch = Batch(self._transport, name, key, concurrency)
        do = partial(self.do, permanent=permanent, allow_transaction=allow_transaction)
        with batch.stopping_on_error():
            batch.check(items, work, permanent)
            batch.run(items, lambda step, item: do(step, partial(work, item)))
        return batch.finish()

    def publish(self, name: str, topic: str, event: object, *, ordering_key: str | None = None) -> str:
        """A step that publishes `event` as JSON, and returns the message's id.

        A crash can make it publish twice, under an id by which the next pushonce handler drops the repeat.

        Args:
            name: Unique among the message's steps.
            topic: A name in the route's `publish`.
            event: Anything that can be a step's value.
            ordering_key: Pub/Sub's ordering key.
        """
        return self.do(name, lambda id: self._send(publish(topic, event, ordering_key, id)))

    def sleep(self, name: str, duration: Wait) -> None:
        """Waits for up to 366 days without holding the request. The route needs `timers`.

        Until its deadline it raises `Waiting`, and a timer runs the handler again from its start. So put each side
        effect before it into a step.

        Args:
            name: Unique among the message's steps.
            duration: Seconds or a `timedelta`, counted from the first call.
        """
        self._send(sleep(self._transport, name, duration))

    def sleep_until(self, name: str, time: Time) -> None:
        """As `sleep`, until a time. The first call's time counts.

        Args:
            name: Unique among the message's steps.
            time: A `datetime` or an RFC 3339 string with a time zone, or a Unix time in seconds or milliseconds.
        """
        self._send(sleep_until(self._transport, name, time))

    @overload
    def wait_for(self, name: str, timeout: Wait, *, returns: type[T]) -> T | None: ...

    @overload
    def wait_for(self, name: str, timeout: Wait, *, returns: object = ...) -> Any: ...

    def wait_for(self, name: str, timeout: Wait, *, returns: object = Any) -> Any:
        """Waits for the signal `name` to this key, as `sleep` does. One that has come earlier is found.

        The timeout is a deadline: a signal after it is late. If another wait for `name` follows, use `interim_wait`.

        Args:
            name: No step's name.
            timeout: Seconds or a `timedelta`, counted from the first call.
            returns: The type to rebuild from the signal's JSON.

        Returns:
            The signal's value, or True if it has none. None after the timeout. Every later run gets the same.
        """
        return self._send(wait_for(self._transport, name, timeout, returns))

    @overload
    def interim_wait(self, name: str, timeout: Wait, *, returns: type[T]) -> T | None: ...

    @overload
    def interim_wait(self, name: str, timeout: Wait, *, returns: object = ...) -> Any: ...

    def interim_wait(self, name: str, timeout: Wait, *, returns: object = Any) -> Any:
        """As `wait_for`, for a wait that is not the last. A signal after its timeout counts, and the next wait gets it."""
        return self._send(wait_for(self._transport, name, timeout, returns, is_interim=True))

    def signal(self, consumer: str, key: Key, name: str, value: object = None) -> Signalled:
        """A step that sends a signal to the handler of another key. The first value of a name counts.

        Args:
            consumer: That of the waiting handler's route.
            key: Its key, or a tuple of the parts of a joined key.
            name: What it passes to `wait_for`.
            value: Anything that can be a step's value. A key's signals are limited to 32 KiB together.

        Returns:
            "late" if `wait_for` has timed out or the key has ended. After any other result the handler gets the
            signal, but after "delayed" only at its deadline.
        """
        return self._send(signal_in_run(self._transport, consumer, key, name, value))

    def cancel(self, consumer: str, key: Key) -> Cancelled:
        """A step that makes another key done, without the rest of its work. An event that comes later is skipped too."""
        return self._send(cancel_in_run(self._transport, consumer, key))

    def retry_after(self, wait: Wait) -> NoReturn:
        """Fails the run by raising `Waiting`, and has a timer retry it after these seconds or this `timedelta`."""
        retry_after(self._transport, wait)

    def accept_failure(self, name: str) -> None:
        """Declares that the run may succeed although this step fails. The handler still has to catch the step's error.

        The name of a batch covers its items.
        """
        self._send(accept_failure(name))

    def allow_skip(self, name: str) -> None:
        """Declares that this run may leave out a step that an earlier run has finished, or a signal of this name.

        Otherwise `pushonce failures` may list a finding, because such a run looks as if a step was renamed, or as if the
        handler had compensated for a transient error. Call it in every run, at the handler's start.
        """
        self._send(allow_skip(name))

    def _send(self, exchange: Exchange[T]) -> T:
        return run_blocking(self._transport, exchange)
