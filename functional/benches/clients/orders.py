"""The throughput of a three-step order beside DBOS and Restate, in each framework."""

import asyncio
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from uuid import uuid4

from load import push_orders
from project import Project, list_descendants, read_output, serve, summarize
from restate_server import PATH, serve_restate

ROUNDS = 7
TURN_SECONDS = 1
MIN_RATIOS = {"FastAPI": {1: 1.7, 16: 3.5}, "Flask": {1: 1.6, 16: 3.0}, "Express": {1: 1.7, 16: 2.6}}
"""By the number of orders in flight: the measured ratios, less a margin for noise."""
MIN_RESTATE_RATIO = 2
ROUTES = '[[route]]\npath = "/orders"\nconsumer = "orders"\nkey = "/id"\n'


@dataclass
class Contender:
    port: int
    pids: list[int]
    path: str
    rates: list[float] = field(default_factory=list)
    cpu_ms: list[float] = field(default_factory=list)

    def read_cpu_seconds(self) -> float:
        pids = [found for pid in self.pids for found in (pid, *list_descendants(pid))]
        stats = (Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids)
        return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")

    def take_turn(self, in_flight: int) -> None:
        before = self.read_cpu_seconds()
        count, seconds = asyncio.run(push_orders(self.port, self.path, in_flight, TURN_SECONDS))
        self.rates.append(count / seconds)
        self.cpu_ms.append(1000 * (self.read_cpu_seconds() - before) / count)


def list_commands(project: Project) -> dict[str, list[str]]:
    """Ours comes first. Of several ways to use DBOS, the fastest counts."""
    uvicorn = f"{project.python} -m uvicorn --no-access-log --port $PORT"
    gunicorn = f"{project.python} -m gunicorn --bind 127.0.0.1:$PORT"
    return {
        "FastAPI": [f"{uvicorn} ours:fastapi", f"{uvicorn} theirs:fastapi", f"{uvicorn} theirs:fastapi_sync"],
        "Flask": [f"{gunicorn} --threads {it}" for it in ("16 ours:flask", "16 theirs:flask", "4 theirs:flask")],
        "Express": [f"{project.node} ours.cjs", f"{project.node} theirs.cjs"],
    }


@contextmanager
def create_database() -> Iterator[str]:
    server, name = os.environ["PUSHONCE_TEST_POSTGRES"], f"orders_{uuid4().hex}"
    read_output("psql", server, "--command", f"CREATE DATABASE {name}")
    try:
        yield f"{server.rpartition('/')[0]}/{name}".replace("postgres://", "postgresql://")
    finally:
        read_output("psql", server, "--command", f"DROP DATABASE {name} WITH (FORCE)")


def measure(project: Project, table: list[str]) -> Iterator[str]:
    """Fills the table, and yields the missed bounds."""
    table += ["| | in flight | orders/s | DBOS | ratio | Restate | ratio | CPU for an order | DBOS |", "|---" * 9 + "|"]
    for framework, commands in list_commands(project).items():
        with ExitStack() as stack:
            servers = []
            for command in commands:
                url = stack.enter_context(create_database())
                proxy = [str(project.binary), "run", "--"] if command is commands[0] else []
                variables = {"DATABASE": url, "PUSHONCE_STORE": url, "PUSHONCE_ROUTES": ROUTES}
                port, pid = stack.enter_context(serve(project, [*proxy, "sh", "-c", f"exec {command}"], variables))
                servers.append((port, [pid], "/orders"))
            if framework != "Express":
                servers.append((*stack.enter_context(serve_restate(project)), PATH))
            # Opens the connections, and lets Node.js compile.
            for server in servers * 4:
                Contender(*server).take_turn(16)
            for in_flight, bound in MIN_RATIOS[framework].items():
                ours, *others = order = [Contender(*server) for server in servers]
                for _ in range(ROUNDS):
                    for contender in order:
                        contender.take_turn(in_flight)
                    order.append(order.pop(0))
                on_dbos, on_restate = ([it for it in others if (it.path == PATH) == wanted] for wanted in (False, True))
                best, cells = max(on_dbos, key=lambda other: median(other.rates)), [f"{median(ours.rates):.0f}"]
                for name, peer, least in [("DBOS", best, bound), *(("Restate", it, MIN_RESTATE_RATIO) for it in on_restate)]:
                    ratios = [own / other for own, other in zip(ours.rates, peer.rates, strict=True)]
                    cells += [f"{median(peer.rates):.0f}", summarize(ratios, 2)]
                    if median(ratios) < least:
                        yield f"{framework} with {in_flight} in flight reaches less than {least} times {name}"
                cells += [""] * (5 - len(cells)) + [f"{median(it.cpu_ms):.1f} ms" for it in (ours, best)]
                table.append(f"| {framework} | {in_flight} | {' | '.join(cells)} |")
