"""A service on a new store, and what it or a command uses."""

import ctypes
import json
import os
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen
from uuid import uuid4

from project import Project, list_descendants, pick_port, serve

ROUND_TRIP_MS = 20
TOPIC = "projects/scale/topics/orders"


@dataclass(frozen=True)
class Usage:
    seconds: float
    cpu: float
    mebibytes: float
    traffic: dict[str, int] = field(default_factory=dict)
    """Datastore's `calls`, `round_trips` and `bytes`. Empty on SQLite."""


@dataclass(frozen=True)
class Tools:
    project: Project
    app: Path
    meter: "subprocess.Popen[str]"
    meter_host: str
    time: str
    """GNU time. The peak memory of a direct child would include this process's."""

    def take_traffic(self, delay_ms: int) -> dict[str, int]:
        assert self.meter.stdin and self.meter.stdout
        print(delay_ms, file=self.meter.stdin, flush=True)
        return dict(json.loads(self.meter.stdout.readline()))


def call_pubsub(method: str, path: str, body: Any) -> None:
    url = f"http://{os.environ['PUBSUB_EMULATOR_HOST']}/v1/{path}"
    try:
        urlopen(Request(url, json.dumps(body).encode(), {"content-type": "application/json"}, method=method)).close()
    except HTTPError as error:
        # An earlier run on the same emulator has created it.
        if error.code != 409:
            raise


def read_cpu(pid: int) -> float:
    clock = ctypes.c_int()
    if ctypes.CDLL(None).clock_getcpuclockid(pid, ctypes.byref(clock)):
        raise ProcessLookupError(pid)
    return time.clock_gettime(clock.value)


def read_peak(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) / 1024


class Rig:
    """`store` is `SQLite` or `Datastore`, and `interface` is `layer`, `Python` or `Node.js`."""

    def __init__(self, tools: Tools, store: str, interface: str) -> None:
        self.tools, self.interface, self.is_metered = tools, interface, store == "Datastore"
        self.folder, self.name, self.local_port = tools.project.folder, f"p{uuid4().hex[:16]}", pick_port()
        self.port = self.pid = 0
        self.variables = {
            "PUSHONCE_STORE": f"datastore://{self.name}" if self.is_metered else f"sqlite://{self.folder}/data/keys.db",
            "PUSHONCE_TASKS": TOPIC,
            "PUSHONCE_LOCAL": f"127.0.0.1:{self.local_port}",
            "DATASTORE_EMULATOR_HOST": tools.meter_host,
            "PUBSUB_EMULATOR_HOST": os.environ["PUBSUB_EMULATOR_HOST"],
            "GITHUB_SECRET": "secret",
        }
        shutil.rmtree(self.folder / "data", ignore_errors=True)
        (self.folder / "data").mkdir()
        (self.folder / "fixed").unlink(missing_ok=True)
        (self.folder / "done").write_bytes(b"")

    @contextmanager
    def serve(self) -> Iterator[None]:
        project = self.tools.project
        proxy = [str(project.binary), "run", "--"]
        command = {
            "layer": [str(self.tools.app), "serve"],
            "Python": [*proxy, project.python, "-m", "gunicorn", "--threads=32", "--bind=127.0.0.1:$PORT", "scale:app"],
            "Node.js": [*proxy, project.node, "scale.cjs"],
        }[self.interface]
        with serve(project, command, self.variables) as (self.port, self.pid):
            try:
                yield
            except Exception:
                print(f"The end of the {self.interface} log:", (self.folder / f"{self.port}.log").read_text()[-3000:])
                raise

    def count_done(self) -> int:
        return (self.folder / "done").stat().st_size

    def await_done(self, count: int) -> None:
        deadline = time.monotonic() + 120
        while self.count_done() < count:
            if time.monotonic() > deadline:
                raise TimeoutError(f"only {self.count_done()} of {count} handlers have finished")
            time.sleep(0.005)

    def await_quiet(self) -> dict[str, int]:
        """Some writes follow the response. Returns the traffic, and removes the delay."""
        time.sleep(0.15)
        traffic = self.tools.take_traffic(0)
        return traffic if self.is_metered else {}

    def measure_service(self, work: Callable[[], object]) -> dict[str, Usage]:
        """Returns the usage by interface. A client's includes its proxy's."""
        pids = [self.pid, *list_descendants(self.pid)]
        self.await_quiet()
        self.tools.take_traffic(ROUND_TRIP_MS)
        before, began = [read_cpu(pid) for pid in pids], time.monotonic()
        work()
        seconds, traffic = time.monotonic() - began, self.await_quiet()
        cpu, peaks = [read_cpu(pid) - it for pid, it in zip(pids, before, strict=True)], [read_peak(pid) for pid in pids]
        proxy = {"proxy": Usage(seconds, cpu[0], peaks[0], traffic)} if self.interface == "Node.js" else {}
        return {**proxy, self.interface: Usage(seconds, sum(cpu), sum(peaks), traffic)}

    def measure_program(
        self, command: Sequence[str | Path], drive: Callable[[int, Path], object] | None = None, codes: Sequence[int] = (0,)
    ) -> tuple[Usage, str]:
        """Returns the usage and the output. `drive` gets the process id of `time` and the output's file."""
        peak, output = self.folder / "peak", self.folder / "output"
        env = {**self.tools.project.variables, **self.variables, "PUSHONCE_SERVICE_URL": f"http://127.0.0.1:{self.port}"}
        self.tools.take_traffic(ROUND_TRIP_MS)
        with output.open("w") as file:
            timed = [self.tools.time, "--quiet", "--format=%M", f"--output={peak}", *command]
            began = time.monotonic()
            process = subprocess.Popen(timed, cwd=self.folder, env=env, stdin=subprocess.DEVNULL, stdout=file, stderr=file)
            if drive:
                drive(process.pid, output)
            _, status, used = os.wait4(process.pid, 0)
        seconds, process.returncode = time.monotonic() - began, os.waitstatus_to_exitcode(status)
        if process.returncode not in codes:
            raise RuntimeError(f"{command[:4]} has exited with {process.returncode}:\n{output.read_text()[-600:]}")
        usage = Usage(seconds, used.ru_utime + used.ru_stime, int(peak.read_text()) / 1024, self.await_quiet())
        return usage, output.read_text()
