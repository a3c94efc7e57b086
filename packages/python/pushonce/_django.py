"""What the client needs of Django, without importing it: open transactions, connections and CSRF."""

import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import update_wrapper
from importlib import import_module
from inspect import iscoroutinefunction
from types import MethodType
from typing import Any, cast

from ._errors import OpenTransaction

_UNSAFE_METHODS = ("post", "put", "patch", "delete")


def reject_open_transaction(step: str) -> None:
    if not _has_django():
        return
    for connection in sys.modules["django.db"].connections.all():
        if connection.in_atomic_block:
            # TestCase wraps each test in transactions that production doesn't have.
            blocks = getattr(connection, "atomic_blocks", None)
            is_open = not blocks or not all(getattr(block, "_from_testcase", False) for block in blocks)
        else:
            is_open = not (connection.autocommit if connection.connection else connection.settings_dict["AUTOCOMMIT"])
        if is_open:
            raise OpenTransaction(
                f"{step}: a transaction is open on the database `{connection.alias}`, and after a rollback the retry "
                "would skip this step. Move `transaction.atomic` into the step (with ATOMIC_REQUESTS, mark the view "
                "`non_atomic_requests`), or pass `allow_transaction=True` if the step doesn't write to the database"
            )


async def reject_open_transaction_async(step: str) -> None:
    if _has_django():
        # Connections belong to the thread on which the async ORM runs its queries.
        await import_module("asgiref.sync").sync_to_async(reject_open_transaction)(step)


def close_connections() -> None:
    """Django closes a thread's connections, or returns them to its pool, only at the end of a request."""
    if _has_django():
        sys.modules["django.db"].connections.close_all()


@contextmanager
def keeping_connections() -> Iterator[None]:
    """As Django's test client does, because the end of a request would close the connection of a `TestCase`."""
    if not _has_django():
        yield
        return
    signals, close = import_module("django.core.signals"), sys.modules["django.db"].close_old_connections
    disconnected = [signal for signal in (signals.request_started, signals.request_finished) if signal.disconnect(close)]
    try:
        yield
    finally:
        for signal in disconnected:
            signal.connect(close)


def exempt_class_from_csrf(method: Callable[..., Any]) -> Callable[..., Any]:
    if "django.views" not in sys.modules or method.__name__ not in _UNSAFE_METHODS:
        return method
    wrapper: Callable[..., Any] = update_wrapper(_ViewMethod(method), method)
    if iscoroutinefunction(method):
        import_module("asgiref.sync").markcoroutinefunction(wrapper)
    return wrapper


class _ViewMethod:
    """Django looks for `csrf_exempt` on the function of `as_view`, which only the method's class can change."""

    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method
        # With these, `inspect` takes it for a function, and sees whether it is async.
        vars(self).update({name: getattr(method, name) for name in ("__code__", "__defaults__", "__kwdefaults__")})

    def __call__(self, *args: Any, **kwargs: Any) -> Any:
        return self._method(*args, **kwargs)

    def __get__(self, instance: object, _: object = None) -> Any:
        return self._method if instance is None else MethodType(self._method, instance)

    def __set_name__(self, owner: Any, name: str) -> None:
        setattr(owner, name, self._method)
        if not issubclass(owner, sys.modules["django.views"].View) or "as_view" in vars(owner):
            return

        def as_view(cls: Any, /, **options: Any) -> Any:
            view = cast(Any, super(owner, cls)).as_view(**options)
            methods = [getattr(cls, name) for name in _UNSAFE_METHODS if hasattr(cls, name)]
            if all(getattr(method, "csrf_exempt", False) for method in methods):
                view.csrf_exempt = True
            elif not getattr(view, "csrf_exempt", False):
                why = "has other methods that need the CSRF check, which rejects pushes: give the handler its own view"
                warnings.warn(f"{cls.__name__} {why}", stacklevel=2)
            return view

        owner.as_view = classmethod(as_view)


def _has_django() -> bool:
    return "django.db" in sys.modules and bool(sys.modules["django.conf"].settings.configured)
