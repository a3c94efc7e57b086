"""The options of `once` for a function. A unit test of the CLI generates the members from its flags."""

from datetime import timedelta
from typing import Literal, TypedDict


class RouteOptions(TypedDict, total=False):
    """The keys of `routes.toml` that a function can have."""

