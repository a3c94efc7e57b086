"""What a message has beside its data."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from ._wait import parse_time


@dataclass(frozen=True, kw_only=True)
class Message:
    """`once` passes it to a parameter with this annotation."""

    id: str | None
    """The id of the Pub/Sub message or the CloudEvent."""
    publish_time: datetime | None
    """When Pub/Sub got the message, or the CloudEvent's time."""
    attributes: Mapping[str, str]
    """For a CloudEvent they include `ce-type`, `ce-subject` and so on."""


class Attributes(dict[str, str]):
    """An unwrapped push has its attributes as headers, so their names are in lower case."""

    def __getitem__(self, name: str) -> str:
        return super().__getitem__(name.lower() if name in self and not super().__contains__(name) else name)

    def __contains__(self, name: object) -> bool:
        return super().__contains__(name) or super().__contains__(str(name).lower())

    def get(self, name: str, default: Any = None) -> Any:
        return self[name] if name in self else default  # noqa: SIM401


def read_message(reply: dict[str, Any]) -> Message:
    sent = reply["message"] or {}
    time = parse_time(sent.get("publish_time") or "")
    return Message(id=sent.get("id"), publish_time=time, attributes=Attributes(sent.get("attributes", {})))
