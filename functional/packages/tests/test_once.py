"""`once` in real apps, each with an error handler that returns 200 and a catch-all page."""

import json
import subprocess
from contextlib import ExitStack

import pytest
from service import APPS, NPM, WHEEL, Service
from waiting import wait_until

pytestmark = pytest.mark.extended

PYTHON_FUNCTION = "python -m functions_framework --host 127.0.0.1 --source once_function.py --target"
NODE_FUNCTION = "../../../node_modules/.bin/functions-framework --source once_function.mjs --target"
COMMANDS = {
    "flask": (WHEEL, "python -m flask --app once_flask run"),
    "fastapi": (WHEEL, "python -m uvicorn once_fastapi:app"),
    "django": (WHEEL, "python -m gunicorn once_django:app"),
    "express": (NPM, "node once_express.mjs"),
    "fastify": (NPM, "node once_fastify.mjs"),
    "python-http-function": (WHEEL, f"{PYTHON_FUNCTION} http"),
    "python-event-function": (WHEEL, f"{PYTHON_FUNCTION} event"),
    "node-http-function": (NPM, f"{NODE_FUNCTION} http"),
    "node-event-function": (NPM, f"{NODE_FUNCTION} event"),
}
# Only the long suite installs Next.js.
if (APPS / "next/node_modules").exists():
    COMMANDS["next"] = (NPM, "next/node_modules/.bin/next start next --hostname 127.0.0.1")
EVENT = {
    "ce-id": "1",
    "ce-specversion": "1.0",
    "ce-source": "//pubsub.googleapis.com/projects/p/topics/t",
    "ce-type": "google.cloud.pubsub.topic.v1.messagePublished",
}


@pytest.fixture(
    scope="module", params=[pytest.param(name, marks=pytest.mark.long) if name == "next" else name for name in COMMANDS]
)
def app(request, tmp_path_factory):
    if request.param == "next":
        build = ["next/node_modules/.bin/next", "build", "next", "--webpack"]
        subprocess.run(build, cwd=APPS, check=True)
    service = Service(COMMANDS[request.param], tmp_path_factory.mktemp(request.param), "once.toml")
    service.name = request.param
    with ExitStack() as stack:
        stack.callback(service.stop)
        service.start()
        yield service
        print(service.log())


def failures(app):
    command = [app.cli, "list", "--json", "--store", f"sqlite://{app.folder}/keys.db"]
    lines = subprocess.run(command, capture_output=True, check=True).stdout.splitlines()
    return {failure["display"]: failure for failure in map(json.loads, lines)}


def test_an_order_is_charged_once_and_mailed_once(app):
    def push(order="po-1"):
        return app.push(order, "/orders", EVENT if "event" in app.name else {})

    assert push() == 500
    failure = failures(app)["orders:po-1"]
    assert failure["step"] == "mail" and "the mail server is down" in failure["error"]
    assert [push(), push()] == [200, 204]
    assert app.events("po-1") == ["charge", "down", "mail"]

    if "function" in app.name or app.name in ("express", "fastapi"):
        assert [push("refused"), push("rejected")] == [500, 200]
        assert failures(app)["orders:rejected"]["event_status"] == "dead-lettered"
    if app.name in ("express", "fastify", "fastapi"):
        assert [push("shared-name"), push("shared-name")] == [500, 500]
        assert push("bare-rejection") == 200
        assert failures(app)["orders:bare-rejection"]["event_status"] == "dead-lettered"
    if app.name == "fastapi":
        assert push("fan-out") == 500
    if app.name == "express":
        assert push("rejection-as-json") == 200
        assert failures(app)["orders:rejection-as-json"]["event_status"] == "dead-lettered"
        assert push("missing-file") == 500
    if app.name in ("express", "fastify"):
        assert [push("callback"), push("late-status"), push("thrown-rejection")] == [500, 500, 200]
        assert failures(app)["orders:thrown-rejection"]["event_status"] == "dead-lettered"
        assert [push("returned-error"), push("passed-on")] == [500, 500]
        assert [push("early") for _ in range(3)] == [500, 200, 204]
        assert app.events("early") == ["charge", "down", "mail"]
    if "function" not in app.name:
        assert app.push("po-2", "/odrers") == 500
        assert "HTML page" in failures(app)["typo:po-2"]["error"]
    if app.name == "flask":
        assert [app.push("uncommitted", "/orders") for _ in range(2)] == [500, 500]
        wait_until(lambda: "not committed" in app.log())
        assert [app.client.get(f"/charges/{order}").json() for order in ("po-1", "uncommitted")] == [[1], [0]]
