"""Detects writes that a step or a handler has left uncommitted in SQLAlchemy, without importing it."""

import gc
import re
import sys
from collections.abc import Callable, Hashable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import date
from enum import Enum
from numbers import Number
from threading import Lock
from typing import Any
from weakref import WeakSet

_WRITE = re.compile(
    r"(?:[\s(]|/\*[^*]*\*/|--[^\n]*\n)*"
    r"(?:insert|update|delete|merge|replace|with\b.*\b(?:insert\s+into|delete\s+from|update\s+\S+\s+set))\b",
    re.IGNORECASE | re.DOTALL,
)

# The sessions that the current run has used, and what the current step has written.
_SESSIONS: ContextVar["WeakSet[Any] | None"] = ContextVar("pushonce_sessions", default=None)
_WRITES: ContextVar["Writes | None"] = ContextVar("pushonce_writes", default=None)
_COMMITTED: "WeakSet[Any]" = WeakSet()
_BEGUN_IN_TEST: "WeakSet[Any]" = WeakSet()
_LISTENING: set[str] = set()
_LISTENING_LOCK = Lock()
_SESSIONS_LOCK = Lock()


def watch_sessions() -> None:
    """Begins a run. An object that it loads before a step may be changed inside of it."""
    if "sqlalchemy.event" in sys.modules:
        _listen()
        _SESSIONS.set(WeakSet())


class Writes:
    """What one step has written, or the whole handler."""

    def __init__(self, sessions: "WeakSet[Any]", is_test: bool) -> None:
        self.sessions = sessions
        self.is_test = is_test
        self.pending_before = _find_pending(sessions)
        self.transactions: set[Any] = set()
        self.is_flushing_earlier_changes = False
        self.added: list[object] = []
        # After a statement's error or an explicit rollback, the step knows what it has not written.
        self.has_given_up = False

    def are_uncommitted(self) -> bool:
        uncommitted = [transaction for transaction in self.transactions if transaction not in _COMMITTED]
        is_open = any(transaction.is_active for transaction in uncommitted)
        is_dropped = any(sys.modules["sqlalchemy"].inspect(instance).transient for instance in self.added)
        is_lost = (bool(uncommitted) or is_dropped) and not self.has_given_up
        return is_open or is_lost or not _find_pending(self.sessions) <= self.pending_before


@contextmanager
def watch_handler(arguments: Iterable[object], *, is_test: bool) -> Iterator[Writes | None]:
    """A dependency may have loaded objects into a session that the handler gets."""
    if "sqlalchemy.orm" in sys.modules:
        for argument in arguments:
            if any(kind.__module__.startswith("sqlalchemy.") for kind in type(argument).__mro__):
                session = getattr(argument, "sync_session", argument)
                if isinstance(session, sys.modules["sqlalchemy.orm"].Session):
                    _note_session(session, None)
    with _watch(is_test) as writes:
        yield writes
    if writes and is_test:
        # A fixture begins its transaction before the delivery, or binds the session to it.
        own = set(_BEGUN_IN_TEST) - {session.bind for session in writes.sessions}
        writes.transactions = {transaction for transaction in writes.transactions if transaction.connection in own}


@contextmanager
def watch_step(*, is_enabled: bool, is_test: bool) -> Iterator[Writes | None]:
    outer = _WRITES.get()
    with _watch(is_test) as writes:
        yield writes if is_enabled else None
    if outer and writes and not is_enabled:
        outer.pending_before |= _find_pending(writes.sessions) - writes.pending_before
    elif outer and writes and not writes.has_given_up:
        outer.transactions |= writes.transactions


def note_test_delivery() -> None:
    """Tells the transactions of the app from those that a test's fixture has begun before."""
    if "sqlalchemy.event" in sys.modules:
        _listen()
        _BEGUN_IN_TEST.clear()


@contextmanager
def collecting_sessions() -> Iterator[None]:
    """The session of a thread that has ended, as in `scoped_session`, keeps its connection until it is collected."""
    sessions = _SESSIONS.get()
    before = WeakSet(sessions or ())
    try:
        yield
    finally:
        if any(session not in before and session.in_transaction() for session in list(sessions or ())):
            gc.collect()


@contextmanager
def _watch(is_test: bool) -> Iterator[Writes | None]:
    if "sqlalchemy.event" not in sys.modules:
        yield None
        return
    _listen()
    # Each step has its own set, because it may run beside another one's session.
    with _SESSIONS_LOCK:
        sessions = WeakSet(_SESSIONS.get() or ())
    writes = Writes(sessions, is_test)
    tokens = _SESSIONS.set(writes.sessions), _WRITES.set(writes)
    try:
        yield writes
    finally:
        _SESSIONS.reset(tokens[0])
        _WRITES.reset(tokens[1])
        with _SESSIONS_LOCK:
            if (outer := _SESSIONS.get()) is not None:
                outer.update(writes.sessions)


def _find_pending(sessions: Iterable[Any]) -> set[Hashable]:
    """The changes that have not even been flushed. A step may change an object again that was changed before it."""
    pending: set[Hashable] = set()
    for session in list(sessions):
        pending.update((id(instance), "deleted") for instance in session.deleted)
        for instance in [*session.new, *filter(session.is_modified, session.dirty)]:
            state = sys.modules["sqlalchemy"].inspect(instance)
            pending.add(id(instance))
            pending.update((id(instance), name, _identify(state.dict.get(name))) for name in state.committed_state)
    return pending


def _identify(value: object) -> Hashable:
    if isinstance(value, str | bytes | Number | date | Enum):
        return value
    return id(value), len(value) if isinstance(value, list | set | dict) else None


def _listen() -> None:
    engine, session = ("sqlalchemy.engine", "Engine"), ("sqlalchemy.orm", "Session")
    listeners: list[tuple[tuple[str, str], str, Callable[..., None]]] = [
        (engine, "after_cursor_execute", _note_statement),
        (engine, "commit", lambda connection: _COMMITTED.add(connection.get_transaction() or connection)),
        (engine, "begin", lambda connection: _BEGUN_IN_TEST.add(connection)),
        (engine, "handle_error", _note_given_up),
        (session, "after_transaction_create", _note_session),
        (session, "after_attach", _note_session),
        (session, "after_commit", _note_commit),
        (session, "after_soft_rollback", _note_given_up),
        (session, "transient_to_pending", _note_added),
        (session, "before_flush", _begin_flush),
        (session, "after_flush", _end_flush),
    ]
    with _LISTENING_LOCK:
        for (module, target), name, listener in listeners:
            if module in sys.modules and name not in _LISTENING:
                sys.modules["sqlalchemy.event"].listen(getattr(sys.modules[module], target), name, listener)
                _LISTENING.add(name)


def _note_session(session: Any, _: object) -> None:
    if (sessions := _SESSIONS.get()) is not None:
        # The items of a batch may open a session while its threads read this set.
        with _SESSIONS_LOCK:
            sessions.add(session)


def _note_commit(session: Any) -> None:
    """A test's fixture binds the session to a connection whose transaction it rolls back at the end."""
    if (writes := _WRITES.get()) and writes.is_test:
        with suppress(Exception):
            writes.transactions.discard(session.get_bind().get_transaction())


def _note_given_up(*_: object) -> None:
    if writes := _WRITES.get():
        writes.has_given_up, writes.is_flushing_earlier_changes = True, False


def _note_added(_: object, instance: object) -> None:
    if writes := _WRITES.get():
        writes.added.append(instance)


def _begin_flush(session: Any, *_: object) -> None:
    """A mere query flushes what the handler has changed before the step."""
    if writes := _WRITES.get():
        writes.is_flushing_earlier_changes = _find_pending([session]) <= writes.pending_before


def _end_flush(*_: object) -> None:
    if writes := _WRITES.get():
        writes.is_flushing_earlier_changes = False


def _note_statement(connection: Any, _cursor: object, statement: str, *_: object) -> None:
    writes = _WRITES.get()
    if writes is None or writes.is_flushing_earlier_changes or not _WRITE.match(statement):
        return
    level = connection.get_execution_options().get("isolation_level")
    level = level or getattr(connection.dialect, "_on_connect_isolation_level", None)
    if level != "AUTOCOMMIT" and (transaction := connection.get_transaction()) is not None:
        writes.transactions.add(transaction)
