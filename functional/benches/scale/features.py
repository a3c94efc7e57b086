"""The features of a handler, and the rehearsals."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from report import Cases, Sample
from rig import Rig, Tools

from sender import Request, encode_event, push, push_each, send, sign_for_github, submit_task

INTERFACES = ("layer", "Node.js", "Python")


@dataclass(frozen=True)
class Feature:
    name: str
    """With a place for the size."""
    size: int
    requests: Callable[[int], list[Request]]
    status: int = 200
    finished: Callable[[int], int] = lambda size: size
    """How many handlers run to their end."""
    earlier: Callable[[int], list[Request]] = lambda size: []
    in_flight: int = 16
    interfaces: tuple[str, ...] = INTERFACES


def many(path: str, work: str = "nothing", size: int = 1) -> Callable[[int], list[Request]]:
    return lambda count: push_each(path, "po", count, work, size)


def in_one_run(name: str, size: int, work: str, path: str = "/orders", status: int = 200) -> Feature:
    return Feature(name, size, lambda size: push_each(path, "po", 1, work, size), status, lambda _: 1)


def large(path: str) -> Callable[[int], list[Request]]:
    return lambda size: [push(path, encode_event(f"po-{number}", padding=size * 1000)) for number in range(10)]


def signal(name: Callable[[int], str]) -> Callable[[int], list[Request]]:
    return lambda count: [push("/orders", encode_event(name(number), "signal")) for number in range(count)]


def call_api(count: int) -> list[Request]:
    return [
        Request("/charges", encode_event("po"), {"x-account": "acme", "idempotency-key": str(it)}) for it in range(count)
    ]


FEATURES = [
    Feature("{} messages", 100, many("/orders")),
    Feature("{} duplicates", 100, many("/orders"), 204, lambda _: 0, many("/orders")),
    Feature("{} failures", 50, many("/orders", "fail"), 500, lambda _: 0),
    Feature("{} dead letters", 50, many("/orders", "reject"), 200, lambda _: 0),
    Feature("{} GitHub events", 50, lambda count: [sign_for_github(encode_event(str(it))) for it in range(count)]),
    Feature("{} `Idempotency-Key` requests", 50, call_api),
    Feature("{} messages under `newest`", 50, many("/accounts")),
    Feature("ten messages of {} KB", 100, large("/orders"), finished=lambda _: 10),
    Feature("ten deferred messages of {} KB", 100, large("/jobs"), 202, lambda _: 10),
    in_one_run("{} steps in sequence", 20, "steps"),
    in_one_run("{} concurrent steps", 500, "together"),
    in_one_run("a batch of {}, half failing", 200, "batch"),
    in_one_run("ten steps of {} bytes", 100_000, "values"),
    in_one_run("{} sleeps in sequence", 3, "sleeps", "/trials", 202),
    Feature("{} sleeping events", 30, many("/trials", "sleeps"), 202),
    Feature("{} deferred events", 30, many("/jobs"), 202),
    Feature("{} signals and wakes", 20, signal("po-{}/paid".format), 200, lambda it: 2 * it, many("/trials", "wait")),
    Feature(
        "{} signals to one key",
        10,
        signal("po-0/part-{}".format),
        earlier=lambda _: many("/trials", "wait")(1),
        in_flight=100,
    ),
    Feature("{} published events", 30, many("/orders", "publish")),
    Feature(
        "{} submitted tasks", 30, lambda it: list(map(submit_task, range(it))), 202, lambda _: 0, interfaces=INTERFACES[:2]
    ),
    Feature("{} transactions", 30, many("/orders", "commit"), interfaces=("layer",)),
    Feature("{} messages that call `lock`", 50, many("/orders", "lock"), interfaces=("layer",)),
]


def measure_feature(tools: Tools, store: str, tried: str, feature: Feature, scale: int) -> Iterator[Sample]:
    rig, size = Rig(tools, store, tried), feature.size * scale
    with rig.serve():
        # Opens connections, and lets Node.js compile.
        send(rig.port, push_each("/orders", "warm", 32, "steps"))
        send(rig.port, feature.earlier(size), (200, 202, 204))
        requests, finished = feature.requests(size), rig.count_done() + feature.finished(size)
        is_local = requests[0].path.startswith("/tasks") and rig.interface != "layer"

        def work() -> None:
            statuses = (200, 204) if feature.status == 200 else (feature.status,)
            send(rig.local_port if is_local else rig.port, requests, statuses, feature.in_flight)
            rig.await_done(finished)

        usages = rig.measure_service(work)
        if rig.count_done() != finished:
            raise RuntimeError(f"{feature.name}: {rig.count_done()} handlers have finished, and not {finished}")
    for interface, usage in usages.items():
        if not is_local or interface == "proxy":
            yield Sample(feature.name, size, interface, usage)


def list_cases(tools: Tools, store: str) -> Cases:
    for feature in FEATURES:
        for interface in feature.interfaces:
            yield f"{interface} {feature.name}", partial(measure_feature, tools, store, interface, feature)


def list_rehearsals(tools: Tools, store: str) -> Cases:
    programs: dict[str, list[str | Path]] = {
        "layer": [tools.app],
        "Node.js": [tools.project.node, "scale.cjs"],
        "Python": [tools.project.python, "scale.py"],
    }

    def measure(name: str, mode: str, interface: str, scale: int) -> Iterator[Sample]:
        usage, _ = Rig(tools, store, interface).measure_program([*programs[interface], mode, str(3 * scale)])
        yield Sample(name, 3 * scale, interface, usage)

    for name, mode in ("`rehearse`, {} steps", "rehearse"), ("`rehearse_together`, {} sleeps", "together"):
        for interface in programs:
            yield f"{interface} {name}", partial(measure, name, mode, interface)
