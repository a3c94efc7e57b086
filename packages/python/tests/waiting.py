"""How tests wait for another thread or process."""

import time
from collections.abc import Callable

DEADLINE = 300
"""In seconds. It only ends a wait that hangs, also in a thread, which pytest's own timeout can't interrupt."""


def wait_until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, "the condition never became true"
        time.sleep(0.05)
