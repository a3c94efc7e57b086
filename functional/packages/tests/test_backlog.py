"""Deferred routes of a small app: a burst for a real gunicorn with two threads, and a command of Slack."""

import hmac
import time

import pytest
from service import NPM, WHEEL, Service
from waiting import wait_until

pytestmark = pytest.mark.extended

GUNICORN = "python -m gunicorn --bind 127.0.0.1:$PORT --threads 2 small_app:app"


@pytest.fixture(autouse=True)
def secret(monkeypatch):
    monkeypatch.setenv("SLACK_SECRET", "s3cr3t")


@pytest.mark.parametrize("command", [(WHEEL, GUNICORN), (NPM, "node small_app.mjs")])
def test_a_deferred_command_has_its_form_as_data(command, tmp_path):
    app = Service(command, tmp_path, "small_app.toml")
    body = "command=%2Fbuild&text=caf%C3%A9+now&tag=a&tag=b&tag=c&trigger_id=1"
    app.start()
    try:
        now = str(int(time.time()))
        headers = {
            "content-type": "application/x-www-form-urlencoded",
            "x-slack-request-timestamp": now,
            "x-slack-signature": "v0=" + hmac.new(b"s3cr3t", f"v0:{now}:{body}".encode(), "sha256").hexdigest(),
        }
        response = app.client.post("/slack", content=body, headers=headers)
        assert (response.status_code, response.text) == (200, "")
        wait_until(lambda: app.events("replies"))
        assert app.events("replies") == ["café now", "3"]
    finally:
        app.stop()


@pytest.mark.long
def test_a_page_responds_during_a_backlog_whose_events_run_once_each(tmp_path):
    app, ids = Service((WHEEL, GUNICORN), tmp_path, "small_app.toml"), [str(number) for number in range(500)]
    app.start()
    try:
        assert {app.client.post("/jobs", json={"id": id}).status_code for id in ids} == {202}
        wait_until(lambda: app.events("jobs"))
        assert app.client.get("/").text == "a page"
        assert app.events("jobs") == ["0"]
        (tmp_path / "go").touch()
        for count in range(100, 501, 100):
            wait_until(lambda count=count: len(app.events("jobs")) >= count)
        assert app.events("jobs") == ids
    finally:
        app.stop()
