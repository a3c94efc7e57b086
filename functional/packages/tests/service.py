"""An app under the `pushonce run` of an installed package."""

import base64
import json
import os
import sqlite3
import subprocess
import time
from contextlib import closing
from pathlib import Path

import httpx
from ports import free_port
from waiting import DEADLINE, wait_until

APPS = Path(__file__).parent / "apps"
PROJECT = Path(__file__).parents[1]
WHEEL, NPM = PROJECT / "venv/bin/pushonce", PROJECT / "node_modules/.bin/pushonce"
COMMANDS = {
    "fastapi": (WHEEL, "python -m uvicorn --port $PORT fastapi_app:app"),
    "django": (WHEEL, "python -m gunicorn --bind 127.0.0.1:$PORT --workers 2 django_app:app"),
    "python-function": (WHEEL, "python -m functions_framework --host 127.0.0.1 --source function.py --target handle"),
    "express": (NPM, "node express_app.mjs"),
    "node-function": (NPM, "../../../node_modules/.bin/functions-framework --source function.mjs --target handle"),
}


def build_client():
    # No test uses TLS, and with `verify`, each new client would load all certificates.
    return httpx.Client(timeout=DEADLINE, headers={"connection": "close"}, verify=False)


CLIENT = build_client()


def expire_leases(store):
    """Ages each claim in this SQLite file by its whole lease, and returns their number. Their holders must be dead."""
    statement = """
        UPDATE pushonce SET document = json_set(document, '$.aged_us', json_extract(document, '$.lease_us'))
        WHERE json_extract(document, '$.state') = 'claimed'
    """
    with closing(sqlite3.connect(store, timeout=DEADLINE)) as db, db:
        return db.execute(statement).rowcount


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except OSError:
        return False


class Service:
    def __init__(self, command, folder, routes="routes.toml"):
        self.cli, self.command = command
        self.folder, self.routes = folder, routes
        self.process = None
        self.client = build_client()

    def start(self):
        if self.process and self.process.poll() is None:
            return
        port = free_port()
        self.client.base_url = f"http://127.0.0.1:{port}"
        variables = {"PORT": str(port), "LEDGER": str(self.folder), "PUSHONCE_STORE": f"sqlite://{self.folder}/keys.db"}
        command = [self.cli, "run", "--routes", self.routes, "--pass-through", "--service-port", str(free_port())]
        command += ["--", "sh", "-c", f"exec {self.command}"]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, cwd=APPS, env=os.environ | variables, stdout=log, stderr=log)
        wait_until(lambda: self.process.poll() is not None or self.is_healthy())
        assert self.process.poll() is None, self.log()

    def stop(self):
        if self.process:
            self.process.terminate()
            try:
                self.process.wait(DEADLINE)
            finally:
                self.process.kill()

    def is_healthy(self):
        try:
            return self.client.get("/healthz").is_success
        except httpx.TransportError:
            return False

    def push(self, order, path="/orders/new", headers=None):
        return self.client.post(path, json=envelope(order), headers=headers).status_code

    def events(self, order):
        ledger = self.folder / order
        return ledger.read_text().splitlines() if ledger.exists() else []

    def resume(self, order):
        with (self.folder / order).open("a") as ledger:
            ledger.write("resume\n")

    def log(self):
        return (self.folder / "log").read_text()


def envelope(order):
    data = base64.b64encode(json.dumps({"id": order}).encode()).decode()
    return {"message": {"messageId": str(time.time_ns()), "data": data}}
