"""The options of `once` for a function. A unit test of the CLI generates the members from its flags."""

from datetime import timedelta
from typing import Literal, TypedDict


class RouteOptions(TypedDict, total=False):
    """The keys of `routes.toml` that a function can have."""

    consumer: str
    key: str | list[str]
    key_fallback: str | list[str]
    serialize: str | list[str]
    serialize_fallback: str | list[str]
    newest: str
    newest_fallback: str
    supersede: bool
    shared_consumer: bool
    compare: str | list[str]
    payload_check: Literal["off", "alert", "refuse"]
    hash_keys: bool
    lease: str | int | timedelta
    time_limit: str | int | timedelta
    ttl: str | int | timedelta
    wait: str | int | timedelta
    publish: str | list[str]
    max_failures: int
    omit_errors: bool
