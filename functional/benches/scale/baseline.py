"""The commands of a large incident beside the last release's, on one store."""

from collections.abc import Iterator
from pathlib import Path

from commands import list_keys, run_command
from rig import Rig, Tools

from sender import push_each, send

EVENTS = 10_000
KEYS = 40


def measure(tools: Tools, baseline: Path) -> Iterator[str]:
    """Prints a table, and yields the missed bounds."""
    rig = Rig(tools, "Datastore", "layer")
    print("| | last release | this build | times as fast | calls of the last release | of this build |\n" + "|---" * 6 + "|")

    def compare(name: str, words: list[str], expected: str, count: int, speedup: int, fewer_calls: int = 0) -> Iterator[str]:
        old, new = (run_command(rig, it, expected, count, cli) for it, cli in zip(words, (baseline, None), strict=True))
        calls, ratio = [usage.traffic["calls"] for usage in (old, new)], old.seconds / new.seconds
        print(f"| {name} | {old.seconds:.1f} s | {new.seconds:.1f} s | {ratio:.1f} | {calls[0]} | {calls[1]} |", flush=True)
        if ratio < speedup:
            yield f"{name} is less than {speedup} times as fast as in the last release"
        if calls[1] * fewer_calls > calls[0]:
            yield f"{name} makes more than 1/{fewer_calls} of the last release's calls"

    def fill(prefix: str, count: int) -> None:
        with rig.serve():
            send(rig.port, push_each("/orders", prefix, count, "fail"), (500,))
            send(rig.port, push_each("/trials", prefix, count, "wait"), (202,))

    # The last release reads the inbox for each key, which would take too long at the full size.
    fill("early", EVENTS // 20)
    for verb, prefix, first in ("reset", "orders:early", 0), ("cancel", "trials:early", 0), ("erase", "trials:early", 2):
        words = [f"{verb} {list_keys(prefix, KEYS, group)}" for group in (first, first + 1)]
        yield from compare(f"`{verb}`, {KEYS} keys", words, f"(?m)^{prefix}-", KEYS, 5)
    fill("late", EVENTS - EVENTS // 20)
    yield from compare("`failures`", ["failures"] * 2, "no such template", 1, 3, 10)
