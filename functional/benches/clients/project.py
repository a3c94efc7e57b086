"""Installs the clients beside the apps, and starts and observes their processes."""

import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from statistics import median

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[2]
STARTUP_SECONDS = 60


@dataclass(frozen=True)
class Project:
    folder: Path
    binary: Path
    python: str
    node: str

    @property
    def variables(self) -> dict[str, str]:
        return {"PATH": os.environ["PATH"], "PUSHONCE_BIND": "127.0.0.1"}


def read_output(*command: str | Path) -> str:
    return subprocess.check_output(command, text=True).strip()


def install(folder: Path, binary: Path) -> Project:
    def install_pinned(name: str, file: Path) -> Path:
        return Path(read_output(ROOT / "packages/dependencies", name, file))

    node, app = read_output(ROOT / "functional/tool", "node"), folder / "app"
    shutil.copytree(HERE / "apps", app)
    shutil.copytree(ROOT / "packages/python/pushonce", app / "pushonce")
    (app / "bin").mkdir()
    # As in the packages.
    read_output("strip", "-o", app / "bin/pushonce", binary)
    binary = app / "bin/pushonce"
    (folder / "node_modules").symlink_to(install_pinned("bench-node", HERE / "package-lock.json") / "node_modules")
    package, system = app / "node_modules/pushonce", os.uname()
    (package / "bin").mkdir(parents=True)
    (package / f"bin/pushonce-{system.sysname}-{system.machine}").symlink_to(binary)
    shutil.copy(ROOT / "packages/node/package.json", package)
    modules = install_pinned("typescript", ROOT / "packages/node/package-lock.json") / "node_modules"
    options: list[str | Path] = ["--typeRoots", modules / "@types", "--outDir", package / "dist"]
    read_output(node, modules / ".bin/tsc", "--project", ROOT / "packages/node", *options)
    return Project(app, binary, str(install_pinned("bench-python", HERE / "requirements.txt") / "bin/python"), node)


def pick_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return int(free.getsockname()[1])


@contextmanager
def serve(project: Project, command: list[str], variables: dict[str, str]) -> Iterator[tuple[int, int]]:
    """Yields the port and the process id."""
    port = pick_port()
    env, log = {**project.variables, **variables, "PORT": str(port)}, project.folder / f"{port}.log"
    with log.open("w") as file, subprocess.Popen(command, cwd=project.folder, env=env, stdout=file, stderr=file) as process:
        try:
            deadline = time.monotonic() + STARTUP_SECONDS
            while not responds(port):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"{command} did not start:\n{log.read_text()}")
                time.sleep(0.05)
            yield port, process.pid
        finally:
            process.terminate()


def responds(port: int) -> bool:
    """gunicorn listens before its worker has loaded the app."""
    with suppress(ConnectionError), closing(HTTPConnection("127.0.0.1", port, timeout=STARTUP_SECONDS)) as connection:
        connection.request("POST", "/orders", b"{}")
        return connection.getresponse().status > 0
    return False


def list_descendants(pid: int) -> list[int]:
    children = [int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in file.read_text().split()]
    return [found for child in children for found in (child, *list_descendants(child))]


def summarize(values: list[float], digits: int) -> str:
    return f"{median(values):.{digits}f} ({min(values):.{digits}f}\N{EN DASH}{max(values):.{digits}f})"
