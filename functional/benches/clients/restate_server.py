"""Starts Restate's server, and registers the Python app with it."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from tempfile import TemporaryDirectory
from urllib.request import Request, urlopen

from project import STARTUP_SECONDS, Project, pick_port, serve

PATH = "/orders/{}/run"


@contextmanager
def serve_restate(project: Project) -> Iterator[tuple[int, list[int]]]:
    """Yields the port of its ingress, and the process ids."""
    [server] = project.folder.parent.glob("node_modules/@restatedev/restate-server-*/bin/restate-server")
    hypercorn = f"exec {project.python} -m hypercorn --bind 127.0.0.1:$PORT --config hypercorn.toml on_restate:app"
    admin, node = (f"127.0.0.1:{pick_port()}" for _ in range(2))
    variables = {"RESTATE_ADMIN__BIND_ADDRESS": admin, "RESTATE_DISABLE_TELEMETRY": "true", "RESTATE_LOG_FILTER": "warn"}
    with TemporaryDirectory() as data:
        options = f"--listen-mode tcp --bind-address {node} --base-dir {data}"
        command = f"RESTATE_INGRESS__BIND_ADDRESS=127.0.0.1:$PORT exec {server} {options}"
        variables["RESTATE_ADVERTISED_ADDRESS"] = f"http://{node}"
        with serve(project, ["sh", "-c", hypercorn], {}) as app, serve(project, ["sh", "-c", command], variables) as ingress:
            deployment = json.dumps({"uri": f"http://127.0.0.1:{app[0]}"}).encode()
            post_once_ready(f"http://{admin}/deployments", deployment)
            post_once_ready(f"http://127.0.0.1:{ingress[0]}{PATH.format('first')}", b"{}")
            yield ingress[0], [app[1], ingress[1]]


def post_once_ready(url: str, body: bytes) -> None:
    deadline = time.monotonic() + STARTUP_SECONDS
    while True:
        try:
            urlopen(Request(url, body, {"content-type": "application/json"}), timeout=STARTUP_SECONDS).close()
            return
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.2)
