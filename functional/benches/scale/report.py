"""Pairs the samples of both sizes, and formats them."""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple

from rig import Usage

MAX_GROWTH = 12


class Sample(NamedTuple):
    name: str
    size: int
    interface: str
    usage: Usage


Cases = Iterable[tuple[str, Callable[[int], Iterable[Sample]]]]
"""Each has a name, and takes the multiple of its usual size."""


@dataclass(frozen=True)
class Row:
    store: str
    usual: Sample
    large: Sample

    @property
    def name(self) -> str:
        return self.large.name.format(f"{self.large.size:,}")

    @property
    def growth(self) -> float:
        return self.large.usage.cpu / self.usual.usage.cpu


def format_growth(growth: float) -> str:
    return f"**\N{MULTIPLICATION SIGN}{growth:.1f}**" if growth > MAX_GROWTH else f"\N{MULTIPLICATION SIGN}{growth:.0f}"


def format_traffic(usage: Usage) -> list[str]:
    calls, round_trips, size = (usage.traffic.get(name, 0) for name in ("calls", "round_trips", "bytes"))
    return [f"{calls:,}", f"{round_trips:,}", f"{size / 1e6:.1f}"] if calls else [""] * 3


def format_table(header: list[str], rows: Iterable[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(cells)} |" for cells in [header, ["---"] * len(header), *rows])


def format_all(rows: list[Row]) -> str:
    def format_usage(sample: Sample) -> list[str]:
        usage = sample.usage
        return [f"{usage.seconds:.2f}", f"{usage.cpu * 1000:.0f}", *format_traffic(usage), f"{usage.mebibytes:.0f}"]

    def format_row(row: Row) -> list[str]:
        pairs = zip(format_usage(row.usual), format_usage(row.large), strict=True)
        figures = [f"{usual} \N{RIGHTWARDS ARROW} {large}" if large else "" for usual, large in pairs]
        return [row.name, row.large.interface, row.store, *figures, format_growth(row.growth)]

    header = ["work", "through", "store", "seconds", "CPU, ms", "calls", "round trips", "MB", "peak MiB", "growth"]
    return format_table(header, map(format_row, rows))


def format_for_manual(rows: list[Row]) -> str:
    """The large size, without SQLite and the commands that use no store."""
    by_name: dict[str, dict[str, Row]] = {}
    for row in rows:
        if row.store == "memory" or row.large.usage.traffic.get("calls"):
            by_name.setdefault(row.name, {})[row.large.interface] = row

    def format_cpu(row: Row | None) -> str:
        return f"{row.large.usage.cpu * 1000:,.0f} ({format_growth(row.growth)})" if row else ""

    interfaces, features, commands = ["layer", "proxy", "Node.js", "Python"], [], []
    for name, found in by_name.items():
        if layer := found.get("layer"):
            features.append(
                [name, *format_traffic(layer.large.usage)[:2], *(format_cpu(found.get(it)) for it in interfaces)]
            )
        else:
            [(interface, row)] = found.items()
            label, usage = name if interface == "CLI" else f"console: {name}", row.large.usage
            commands.append([label, *format_traffic(usage), format_cpu(row), f"{usage.mebibytes:.0f}"])
    tables = [
        format_table(["", "calls", "round trips", *interfaces], features),
        format_table(["", "calls", "round trips", "MB", "CPU", "peak MiB"], commands),
    ]
    return "\n\n".join(tables)
