"""The commands of a large incident beside the last release's, on one store."""

from collections.abc import Iterator
from pathlib import Path

from commands import list_keys, run_command
from rig import Rig, Tools

from sender import push_each, send

EVENTS = 10_000
KEYS = 40
MAX_TIME_RATIO = 1.25
"""Each command runs only once, so its time is noisy."""
MAX_CALLS_RATIO = 1.1


def measure(tools: Tools, baseline: Path) -> Iterator[str]:
    """Prints a table, and yields the missed bounds."""
    rig = Rig(tools, "Datastore", "layer")
    print("| | last release | this build | times as fast | calls of the last release | of this build |\n" + "|---" * 6 + "|")

    def compare(name: str, words: list[str], expected: str, count: int) -> Iterator[str]:
        old, new = (run_command(rig, it, expected, count, cli) for it, cli in zip(words, (baseline, None), strict=True))
        calls, ratio = [usage.traffic["calls"] for usage in (old, new)], old.seconds / new.seconds
        print(f"| {name} | {old.seconds:.1f} s | {new.seconds:.1f} s | {ratio:.1f} | {calls[0]} | {calls[1]} |", flush=True)
        if new.seconds > MAX_TIME_RATIO * old.seconds:
            yield f"{name} is slower than in the last release"
        if calls[1] > MAX_CALLS_RATIO * calls[0]:
            yield f"{name} makes more calls than in the last release"

    def fill(prefix: str, count: int) -> None:
        with rig.serve():
            send(rig.port, push_each("/orders", prefix, count, "fail"), (500,))
            send(rig.port, push_each("/trials", prefix, count, "wait"), (202,))

    fill("early", EVENTS // 20)
    for verb, prefix, first in ("reset", "orders:early", 0), ("cancel", "trials:early", 0), ("erase", "trials:early", 2):
        words = [f"{verb} {list_keys(prefix, KEYS, group)}" for group in (first, first + 1)]
        yield from compare(f"`{verb}`, {KEYS} keys", words, f"(?m)^{prefix}-", KEYS)
    fill("late", EVENTS - EVENTS // 20)
    yield from compare("`failures`", ["failures"] * 2, "no such template", 1)
