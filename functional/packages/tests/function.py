"""A function under the real functions-framework, and the events of its triggers."""

import base64
import json
import os
import subprocess
from contextlib import suppress
from datetime import datetime, timezone
from pathlib import Path
from uuid import uuid4

import httpx
import pytest
from ports import free_port, is_listening
from service import APPS, CLIENT, PROJECT, WHEEL, is_running
from test_manual import run
from waiting import wait_until

PUBLISHED = "google.cloud.pubsub.topic.v1.messagePublished"
TIME = "2026-01-15T03:00:00.123Z"
FRAMEWORK = PROJECT / "../node_modules/.bin/functions-framework"
# Google's libraries must not look for credentials.
OFFLINE = {
    "FIREBASE_CONFIG": '{"projectId": "demo"}',
    "GCLOUD_PROJECT": "demo",
    "FIRESTORE_EMULATOR_HOST": "127.0.0.1:1",
    "NO_GCE_CHECK": "true",
    "METADATA_SERVER_DETECTION": "none",
}


class Function:
    def __init__(self, language, folder):
        self.language, self.folder, self.processes = language, folder, []

    def start(self, target, *, source=None, variables=(), **options):
        self.port = free_port()
        if self.language == "python":
            command, own = ["python", "-m", "functions_framework", "--host", "127.0.0.1"], "main.py"
        else:
            command, own = ["node", "--require", APPS / "loopback.cjs", FRAMEWORK], "index.cjs"
        command += ["--source", source or APPS / "firebase" / own, "--target", target, "--signature-type", "cloudevent"]
        env = os.environ | OFFLINE | {"PORT": str(self.port), "LEDGER": str(self.folder), "OPTIONS": json.dumps(options)}
        env |= {"FUNCTION_TARGET": target, "PYTHONUNBUFFERED": "1", **dict(variables)}
        with (self.folder / "log").open("a") as log:
            process = subprocess.Popen(command, cwd=self.folder, env=env, stdout=log, stderr=log, start_new_session=True)
        self.processes.append(process)
        wait_until(lambda: process.poll() is not None or is_listening(self.port))
        assert process.poll() is None, self.log()

    def stop(self):
        children = self.children()
        for process in self.processes:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, 9)
            process.wait()
        wait_until(lambda: not any(map(is_running, children)))

    def children(self):
        """The proxies of all its workers."""
        found, waiting = [], [process.pid for process in self.processes]
        while waiting:
            pid = waiting.pop()
            with suppress(OSError):
                if Path(f"/proc/{pid}/cmdline").read_bytes().endswith(b"\0function\0"):
                    found.append(pid)
                for task in Path(f"/proc/{pid}/task").iterdir():
                    waiting += map(int, (task / "children").read_text().split())
        return found

    def send(self, event):
        """Returns whether the event was acked."""
        headers, body = event
        with suppress(httpx.TransportError):
            return CLIENT.post(f"http://127.0.0.1:{self.port}/", headers=headers, content=body).is_success
        return False

    def switch(self, name, is_on=True):
        (self.folder / name).touch() if is_on else (self.folder / name).unlink()

    def read(self, name="po-1"):
        return (self.folder / name).read_text().splitlines() if (self.folder / name).exists() else []

    def seen(self):
        return json.loads(self.read("seen")[0])

    def cli(self, *arguments):
        return run(self.folder, WHEEL, *arguments)[1]

    def log(self):
        return (self.folder / "log").read_text()


def build_event(kind, source, body, **others):
    media = "application/protobuf" if isinstance(body, bytes) else "application/json"
    attributes = {"specversion": "1.0", "id": str(uuid4()), "time": TIME, "type": kind, "source": source, **others}
    headers = {"content-type": media, **{f"ce-{name}": value for name, value in attributes.items()}}
    return headers, body if isinstance(body, bytes) else json.dumps(body).encode()


def published(order="po-1", *, message=None, **more):
    data = base64.b64encode(json.dumps({"id": order, **more}).encode()).decode()
    message = message or {"messageId": str(uuid4().int)[:16], "data": data, "attributes": {"shop": "köln"}}
    message |= {"message_id": message["messageId"], "publishTime": TIME, "publish_time": TIME}
    body = {"message": message, "subscription": "projects/demo/subscriptions/eventarc-1"}
    return build_event(PUBLISHED, "//pubsub.googleapis.com/projects/demo/topics/orders", body, id=message["messageId"])


def document(change="created", path="orders/o-7", **more):
    # The basic suite imports this module, and doesn't install this library.
    from google.events.cloud import firestore

    root, time = "projects/demo/databases/(default)", datetime(2026, 1, 15, 3, tzinfo=timezone.utc)
    fields = {
        "id": {"string_value": "po-1"},
        "at": {"timestamp_value": time},
        "user": {"reference_value": f"{root}/documents/users/ada"},
        "place": {"geo_point_value": {"latitude": 1.5, "longitude": 2.5}},
        "blob": {"bytes_value": b"\xff\x00"},
        "ratio": {"double_value": float("nan")},
        "lines": {"array_value": {"values": [{"map_value": {"fields": {"data": {"integer_value": 2}}}}]}},
        **{name: {"string_value": value} if isinstance(value, str) else value for name, value in more.items()},
    }
    value = {"name": f"{root}/documents/{path}", "fields": fields, "create_time": time, "update_time": time}
    sides = {"deleted": ["old_value"], "updated": ["old_value", "value"]}.get(change, ["value"])
    body = firestore.DocumentEventData.serialize(firestore.DocumentEventData(**dict.fromkeys(sides, value)))
    place = {"location": "eur3", "project": "demo", "namespace": "(default)", "database": "(default)", "document": path}
    kind = f"google.cloud.firestore.document.v1.{change}"
    return build_event(kind, f"//firestore.googleapis.com/{root}", body, subject=f"documents/{path}", **place)


def uploaded(generation="1", **more):
    names = {"bucket": "uploads", "name": "po-1", "id": f"uploads/po-1/{generation}", "storageClass": "STANDARD"}
    body = {**names, "generation": generation, "metageneration": "1", "size": "3", **more}
    source = "//storage.googleapis.com/projects/_/buckets/uploads"
    return build_event("google.cloud.storage.object.v1.finalized", source, body, subject="objects/po-1", bucket="uploads")


@pytest.fixture(name="function", params=["python", "node"])
def provide_function(request, tmp_path):
    function = Function(request.param, tmp_path)
    yield function
    print(function.log() if function.processes else "")
    function.stop()
