"""What the proxy tells a handler about its message and its run, in both clients."""

import base64
import json
import re
from contextlib import ExitStack
from pathlib import Path

import pytest
from cloudevents.http import CloudEvent
from pushonce import once, require_guard
from pushonce.testing import FakeProxy
from service import NPM, PROJECT, WHEEL, Service
from test_manual import run
from test_once import EVENT, NODE_FUNCTION, PYTHON_FUNCTION

pytestmark = pytest.mark.extended

# `check` copies the tests out of the repository, but takes pytest from its target/tools.
PROXY = next(filter(Path.exists, (up / "crates/cli/src/proxy/steps/mod.rs" for up in Path(pytest.__file__).parents)))
FUNCTIONS = {"python": (WHEEL, PYTHON_FUNCTION), "node": (NPM, NODE_FUNCTION)}
TIME, MILLISECONDS = "2026-10-24T23:30:00.123456789Z", 1_792_884_600_123

NODE_RUNS = """
import { once, requireGuard } from "pushonce";
import { FakeProxy } from "pushonce/testing";

const show = (run) => JSON.stringify(run, (_, value) => (typeof value === "bigint" ? String(value) : value));
const given = { "pushonce-steps": new FakeProxy().deliver()["pushonce-steps"] };
for (const headers of JSON.parse(process.argv[1]).map((more) => ({ ...given, ...more }))) {
  const event = Object.fromEntries(Object.entries(headers).map(([name, value]) => [name.replaceAll("-", ""), value]));
  await once(({ step }) => console.log(show([requireGuard(headers), step.run])))({ specversion: "1.0", ...event });
}
"""


def read_python_runs(cases):
    runs = []
    for more in cases:
        headers = {"pushonce-steps": FakeProxy().deliver()["pushonce-steps"], **more}
        event = CloudEvent({"type": "t", "source": "s", **{name.replace("-", ""): it for name, it in headers.items()}})
        once(lambda step, headers=headers: runs.append([require_guard(headers), step.run]))(event)
    return runs


def read_node_runs(cases):
    status, output = run(PROJECT, "node", "--input-type=module", "--eval", NODE_RUNS, json.dumps(cases))
    assert status == 0, output
    return list(map(json.loads, output.splitlines()))


@pytest.mark.parametrize("read_runs", [read_python_runs, read_node_runs])
def test_each_header_of_the_proxy_reaches_the_run_of_a_cloud_event_function(read_runs):
    listed = re.search(r"RESERVED_HEADERS: .*? = \[(.*?)\]", PROXY.read_text(), re.DOTALL)[1]
    # No run begins without the first, and the clients leave the second to the handler.
    names = sorted(set(re.findall('"(.+?)"', listed)) - {"pushonce-steps", "pushonce-received-at"})
    cases = [{name: "7" if name in ("pushonce-attempt", "pushonce-fence") else "true"} for name in names]
    (empty, _), *runs = read_runs([{}, *cases])
    assert "pushonce-tie" in names
    for name, (from_headers, from_event) in zip(names, runs, strict=True):
        assert from_event == from_headers != empty, name


@pytest.mark.parametrize("target", ["http", "event"])
@pytest.mark.parametrize("language", FUNCTIONS)
def test_a_function_gets_its_message_and_cannot_hide_a_stopped_batch(language, target, tmp_path):
    def push(path, id, items=(1, 2, 3), headers=EVENT if target == "event" else {}):
        data = base64.b64encode(json.dumps(items).encode()).decode()
        message = {"messageId": id, "publishTime": TIME, "attributes": {"eventType": "OBJECT_DELETE"}, "data": data}
        return app.client.post(path, json={"message": message}, headers=headers).status_code

    def read(id):
        return json.loads((tmp_path / id).read_text())

    cli, command = FUNCTIONS[language]
    app = Service((cli, f"{command.replace('once_function', 'message_function')} {target}"), tmp_path, "message.toml")
    with ExitStack() as stack:
        stack.callback(lambda: print(app.log()))
        stack.callback(app.stop)
        app.start()
        assert [push("/billing", "1"), push("/billing", "2")] == [200, 204]
        assert read("1") == [MILLISECONDS, "OBJECT_DELETE", None, "2026-10-25"]
        assert push("/uploads", "3", [1, 1, 2]) == 500

        upload = {"ce-id": "4", "ce-type": "google.cloud.storage.object.v1.finalized", "ce-subject": "objects/a.csv"}
        assert app.client.post("/uploads", json=[1], headers=EVENT | upload | {"ce-time": TIME}).status_code == 200
        assert read("4") == [MILLISECONDS, None, "objects/a.csv", None]
        if target == "http":
            unwrapped = {"x-goog-pubsub-message-id": "5", "x-goog-pubsub-publish-time": TIME, "eventType": "OBJECT_DELETE"}
            assert app.client.post("/uploads", json=[1], headers=unwrapped).status_code == 200
            assert read("5") == [MILLISECONDS, "OBJECT_DELETE", None, None]
