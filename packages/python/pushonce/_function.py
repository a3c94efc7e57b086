"""`once` with a route: hands a function's event to a child proxy, which says whether to run the handler."""

import json
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from datetime import timedelta
from inspect import unwrap
from typing import TYPE_CHECKING, Any

from ._child import find_child
from ._errors import StepFailed
from ._event import is_event, read_attributes, rename_pointers, write_event
from ._http import Reply
from ._transport import Exchange, Listener, run_async, run_blocking

if TYPE_CHECKING:
    from asyncio import Task

_NO_EVENT = (
    "`once` with a route needs a CloudEvent, as a 2nd gen function with an event trigger gets. `on_schedule` doesn't work, "
    'because its retries can\'t be recognized. Use `on_message_published(topic="daily", retry=True, timeout_sec=540)` and '
    '`key="day:ZONE"`, where ZONE is a time zone such as Europe/London. Then run `gcloud scheduler jobs create pubsub '
    "daily --topic=daily --schedule='0 6 * * *' --time-zone=ZONE --message-body={} --location=REGION`. For HTTP, deploy "
    "a Cloud Run service, with `once` without arguments behind `pushonce run`"
)
_log = logging.getLogger("pushonce")


class Function:
    rehearsal: "Callable[[bytes, dict[str, Any]], dict[str, str] | None] | None" = None
    """Takes the child's place during `rehearse`. Gets the event and the route, and returns the run's headers, or None."""

    def __init__(self, handler: Callable[..., Any], options: Mapping[str, object]) -> None:
        self._handler = handler
        self._route = {
            name.replace("_", "-"): round(value.total_seconds()) if isinstance(value, timedelta) else value
            for name, value in options.items()
        }
        self._has_retries: bool | None = None
        self._timeout: int | None = None
        self._has_begun = self._has_warned = False

    def call(self, args: tuple[Any, ...], run: Callable[[dict[str, str]], object]) -> None:
        start, body = self._read(args)
        if Function.rehearsal:
            if headers := Function.rehearsal(body, start["route"]):
                run(headers)
            return
        child = find_child(start)
        try:
            reply = child("POST", "", "", body)
        except StepFailed:
            # The handler has not run, so a new child can take the event.
            child = find_child(start, may_be_dying=True)
            reply = child("POST", "", "", body)
        if not (begun := self._read_run(reply)):
            return
        try:
            run(begun["headers"])
        except BaseException as error:
            run_blocking(child, self._end(begun["id"], error))
        else:
            run_blocking(child, self._end(begun["id"], None))

    async def call_async(self, args: tuple[Any, ...], run: Callable[[dict[str, str]], Awaitable[object]]) -> None:
        import asyncio

        start, body = self._read(args)
        if Function.rehearsal:
            if headers := Function.rehearsal(body, start["route"]):
                await run(headers)
            return
        handover = asyncio.create_task(self._hand_over(start, body))
        try:
            child, reply = await asyncio.shield(handover)
        except asyncio.CancelledError:
            handover.add_done_callback(_release_key)
            raise
        if not (begun := self._read_run(reply)):
            return
        try:
            await run(begun["headers"])
        except BaseException as error:
            await run_async(child, self._end(begun["id"], error))
        else:
            await run_async(child, self._end(begun["id"], None))

    async def _hand_over(self, start: dict[str, Any], body: bytes) -> tuple[Listener, Reply]:
        child = find_child(start)
        with suppress(StepFailed):
            return child, await child.call_async("POST", "", "", body)
        child = find_child(start, may_be_dying=True)
        return child, await child.call_async("POST", "", "", body)

    def _read(self, args: tuple[Any, ...]) -> tuple[dict[str, Any], bytes]:
        """Returns the child's first line, and the event."""
        event = next(filter(is_event, args), None)
        if event is None:
            raise TypeError(_NO_EVENT)
        if not self._has_begun:
            self._read_trigger()
            self._has_begun = True
        start = {"event_type": str(read_attributes(event)["type"]), "route": rename_pointers(self._route, event)}
        return start | {"timeout_seconds": self._timeout, "is_retried": bool(self._has_retries)}, write_event(event)

    def _read_trigger(self) -> None:
        """Firebase's decorator is above `once`, and has put its options on a function of the handler's module."""
        handler = unwrap(self._handler)
        outer = getattr(handler, "__globals__", {}).get(getattr(handler, "__name__", ""))
        endpoint = getattr(outer, "__firebase_endpoint__", None)
        if isinstance(timeout := getattr(endpoint, "timeoutSeconds", None), int):
            self._timeout = timeout
        if trigger := getattr(endpoint, "eventTrigger", None):
            self._has_retries = bool(trigger.get("retry"))
        if self._has_retries is False:
            _log.warning(
                "Firebase doesn't retry `%s`, so a failed event waits for you. Pass `retry=True` to its decorator. "
                'If it has no such option, write `%s.__firebase_endpoint__.eventTrigger["retry"] = True` below it',
                *[handler.__name__] * 2,
            )

    def _read_run(self, reply: Reply) -> dict[str, Any] | None:
        """Returns None if the event is settled without a run."""
        if reply[0] == 201:
            return dict(json.loads(reply[1]))
        self._raise_unless_settled(reply, None)
        return None

    def _end(self, run: str, error: BaseException | None) -> Exchange[None]:
        try:
            reply = yield "DELETE" if error else "PUT", run, "", b""
        except StepFailed:
            if error is None:
                raise
            raise error from error.__cause__
        self._raise_unless_settled(reply, error)

    def _raise_unless_settled(self, reply: Reply, error: BaseException | None) -> None:
        why = json.loads(reply[1])["retry"] if reply[0] == 200 else f"the proxy returned {reply[0]}"
        if why is None and isinstance(error, Exception | None):
            return
        if self._has_retries is None and not self._has_warned:
            self._has_warned = True
            _log.warning("an event has failed and is stored. Only a function with retries (`--retry`) runs it again")
        raise error or StepFailed(f"the event must be retried: {why}")


def _release_key(handover: "Task[tuple[Listener, Reply]]") -> None:
    """Ends a run whose caller was cancelled. Otherwise the child would hold its key until the time limit."""
    import asyncio

    with suppress(StepFailed, asyncio.CancelledError):
        child, (status, body) = handover.result()
        if status == 201:
            child("DELETE", json.loads(body)["id"], "", b"")
