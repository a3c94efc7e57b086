"""What a function's handler gets as `data` from each trigger, and what it is told about its platform."""

import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from function import OFFLINE, build_event, document, provide_function, published, uploaded  # noqa: F401
from service import PROJECT
from test_manual import find_sample, run
from waiting import wait_until

pytestmark = pytest.mark.extended

VECTOR = {"__type__": {"string_value": "__vector__"}, "value": {"array_value": {"values": [{"double_value": 0.5}]}}}


@pytest.mark.parametrize("target", ["uploaded", "echo"])
def test_an_upload_has_the_events_names_in_its_data_and_rules(function, target):
    event = uploaded(contentType="image/png", md5Hash="x", metadata={"taken_by": "ada"})
    function.start(target, key="/md5Hash")
    assert function.send(event)
    assert function.seen().items() >= json.loads(event[1]).items()
    assert "done" in function.cli("show", "mails:x")


@pytest.mark.parametrize("function", ["python"], indirect=True)
def test_python_keeps_firebases_names_of_an_upload(function):
    function.start("uploaded", key="/md5_hash")
    assert function.send(uploaded(contentType="image/png", md5Hash="x"))
    assert (function.seen()["content_type"], function.seen()["metadata"]) == ("image/png", None)
    assert "done" in function.cli("show", "mails:x")


def test_typed_classes_take_either_name_and_the_child_gets_only_the_old_ones(tmp_path):
    program = """
import json
from dataclasses import dataclass, fields, make_dataclass
from cloudevents.http import CloudEvent
from firebase_functions import storage_fn
from pushonce import _event, once
from pydantic import ConfigDict, create_model

@dataclass
class Both:
    content_type: str
    contentType: str | None = None

old = {field.name: (object, ...) for field in fields(storage_fn.StorageObjectData)}
for kind in Both, create_model("Strict", __config__=ConfigDict(extra="forbid"), **old):
    @storage_fn.on_object_finalized(bucket="b")
    @once(consumer=kind.__name__)
    def handle(event, data: kind):
        print("GOT", data.content_type, getattr(data, "contentType", None), b"contentType" in _event.write_event(event))

    upload = dict.fromkeys("bucket name id generation metageneration size storageClass contentType".split(), "1")
    handle(CloudEvent({"type": "google.cloud.storage.object.v1.finalized", "source": "s"}, upload))
"""
    output = run(tmp_path, "python", "-c", program)[1]
    assert [line for line in output.splitlines() if line.startswith("GOT")] == ["GOT 1 1 False", "GOT 1 None False"], output


@pytest.mark.parametrize("change", ["created", "deleted", "written", "updated"])
def test_a_document_is_the_same_json_in_both_languages(function, change):
    function.start(f"echo_{change}")
    assert function.send(document(change, embedding={"map_value": {"fields": VECTOR}}))
    seen = function.seen()
    if change in ("written", "updated"):
        assert seen.pop("before") == (None if change == "written" else seen["after"])
        seen = seen["after"]
    assert (seen["embedding"], seen["user"], seen["lines"]) == ([0.5], "users/ada", [{"data": 2}])


def test_text_arrives_without_quotes(function):
    function.start("text")
    event = {"specversion": "1.0", "id": "1", "source": "s", "type": "t", "datacontenttype": "text/plain", "data": 'a "b"'}
    headers, _ = build_event("t", "s", {})
    structured = {"content-type": "application/cloudevents+json"}, json.dumps(event).encode()
    binary = headers | {"content-type": "text/plain"}, b'a "b"'
    # The framework of Node.js throws for text in binary mode.
    for sent in [structured, binary] if function.language == "python" else [structured]:
        assert function.send(sent)
        assert function.seen() == 'a "b"'
        function.switch("seen", False)


def test_show_finds_a_document_by_its_real_name(function):
    function.start("created")
    headers, body = document(path="orders/Öl à Zoë")
    assert function.send(({name: value.encode() for name, value in headers.items()}, body))
    assert "mails:" in function.cli("show", "Öl à Zoë")
    assert "done" in function.cli("show", f"mails:documents/orders/Öl à Zoë | {headers['ce-id']}")


def test_a_run_that_outlasts_the_timeout_warns_once(function):
    function.start("hurried")
    function.switch("hang")
    with ThreadPoolExecutor(2) as pool:
        sent = [pool.submit(function.send, published(order)) for order in ("a", "b")]
        wait_until(lambda: "a run has taken over 1s" in function.log() and len(function.read("pids")) == 2)
        function.switch("hang", False)
    assert all(future.result() for future in sent)
    assert function.log().count("raise `timeoutSeconds`") == 1


def test_a_schedule_is_refused_with_the_recipe():
    python = """
from firebase_functions import scheduler_fn
from pushonce import once
once(consumer="daily")(lambda: None)(scheduler_fn.ScheduledEvent("job", None))
"""
    node = "require('pushonce').once({ consumer: 'daily' }, () => {})({ jobName: 'job' })"
    for command in ["python", "-c", python], ["node", "--eval", node]:
        status, output = run(PROJECT, *command)
        assert status != 0 and "gcloud scheduler jobs create pubsub daily" in output and "day:ZONE" in output, output


def test_firebases_test_kit_runs_each_event_in_each_test_run():
    (folder := PROJECT / "functions_kit").mkdir()
    (folder / "index.js").write_text(find_sample("functions.md", "js"))
    program = """
const { wrap } = require("firebase-functions-test")();
const { firestore, pubsub, storage } = require("firebase-functions/v2");
const { once } = require("pushonce");
const say = (consumer) => once({ consumer }, ({ data }) => console.log("RAN", consumer, data.name ?? data.after.name));
(async () => {
  for (const id of ["po-1", "po-1"]) await wrap(require("./index.js").confirm)({ data: { message: { json: { id } } } });
  for (const name of ["a", "b"]) {
    await wrap(pubsub.onMessagePublished("t", say("topic")))({ data: { message: { json: { name } } } });
    await wrap(firestore.onDocumentCreated("users/{uid}", say("created")))({ data: { name } });
    await wrap(firestore.onDocumentWritten("users/{uid}", say("written")))({ data: { after: { name } } });
    await wrap(storage.onObjectFinalized("photos", say("upload")))({ data: { name } });
  }
})();
"""
    expected = [f"RAN {consumer} {name}" for name in "ab" for consumer in ("topic", "created", "written", "upload")]
    for _ in range(2):
        status, output = run(folder, "node", "--eval", program, env=os.environ | OFFLINE)
        assert (status, output.count("mailing po-1")) == (0, 1), output
        assert [line for line in output.splitlines() if line.startswith("RAN")] == expected
    assert not list(folder.glob(".pushonce*"))


@pytest.mark.parametrize(("kind", "file"), [("esm", "bundle.mjs"), ("cjs", "bundle.cjs")])
def test_a_bundle_of_esbuild_runs(tmp_path, kind, file):
    (tmp_path / "node_modules").symlink_to(PROJECT / "node_modules")
    (tmp_path / "index.mjs").write_text("""
import { once } from "pushonce";
const handle = once({ consumer: "mails" }, ({ step }) => step("mail", () => console.log("RAN")));
handle({ specversion: "1.0", id: "1", source: "s", type: "t" });
""")
    esbuild = PROJECT / "../node_modules/.bin/esbuild"
    options = "--bundle", "--platform=node", f"--format={kind}", f"--outfile={file}"
    assert run(tmp_path, esbuild, "index.mjs", *options)[0] == 0
    status, output = run(tmp_path, "node", file)
    assert (status, output.splitlines().count("RAN")) == (0, 1), output
