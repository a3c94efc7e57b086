"""The Python recipes of the manual, as they are printed, under a real gunicorn."""

import json
import re
import subprocess
from datetime import datetime, timedelta, timezone

import pytest
from service import APPS, PROJECT, WHEEL, Service, wait_until

PRELUDE = """
from datetime import datetime, timedelta
import os, pathlib, pushonce
from flask import Flask, request
from pushonce import dead_letter, once

app, polls = Flask(__name__), []

def note(line):
    with (pathlib.Path(os.environ["LEDGER"]) / "effects").open("a") as effects:
        effects.write(line + "\\n")

def poll(job):
    polls.append(job)
    if len(polls) == 2:
        raise OSError("503")
    return "polled" if len(polls) > 2 else None

mail = lambda template, about, id: note(f"{template} {about}")
submit = lambda video, id: f"job-{video}"
publish = lambda url, id: note(url)
reindex = lambda page: note(f"reindex {page}")
"""


@pytest.fixture
def app(tmp_path):
    pages = "".join((PROJECT / "docs" / page).read_text() for page in ("signals.md", "reminders.md"))
    python, routes = (re.findall(rf"```{language}\n(.*?)```", pages, re.DOTALL) for language in ("python", "toml"))
    (tmp_path / "recipes.py").write_text("\n".join([PRELUDE, *python]))
    (tmp_path / "routes.toml").write_text("\n".join([*routes, routes[-1].replace("bookings", "edits")]))
    command = f"python -m gunicorn --bind 127.0.0.1:$PORT --threads 6 --chdir {tmp_path} recipes:app"
    service = Service((WHEEL, command), tmp_path, tmp_path / "routes.toml")
    service.start()
    yield service
    service.stop()


def cli(app, *arguments):
    command = [WHEEL, *arguments, "--json", "--store", f"sqlite://{app.folder}/keys.db"]
    done = subprocess.run(command, cwd=APPS, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode < 2, done.stderr
    return [json.loads(line) for line in done.stdout.splitlines()]


def push(app, path, **data):
    push.count = getattr(push, "count", 0) + 1
    headers = {"x-goog-pubsub-message-id": str(push.count)}
    assert app.client.post(path, json=data, headers=headers).is_success, app.log()


def skip_wait(app):
    """Ends the only wait there is."""
    wait_until(lambda: len(cli(app, "waiting")) == 1)
    cli(app, "replay", cli(app, "waiting")[0]["display"], "--now", "--url", str(app.client.base_url))


def test_a_trial_gets_thanks_or_a_reminder(app):
    for path, user in [("/payments", 1), ("/trials", 1), ("/trials", 2), ("/trials", 3), ("/payments", 2)]:
        push(app, path, tenant="acme", user=user)
    push(app, "/payments", tenant="zeta", user=3)
    wait_until(lambda: "thanks 2" in app.events("effects"))
    skip_wait(app)
    assert app.events("effects") == ["welcome 1", "thanks 1", "welcome 2", "welcome 3", "thanks 2", "reminder 3"]


def test_a_job_ends_by_its_callback_or_by_polling(app):
    for video in (1, 2):
        push(app, "/renders", id=video)
    assert app.client.post("/callback", json={"video": 1, "url": "called"}).text == "sent"
    wait_until(lambda: app.events("effects") == ["called"])
    for _ in range(2):
        skip_wait(app)
    wait_until(lambda: app.events("effects") == ["called", "polled"])
    assert app.client.post("/callback", json={"video": 2, "url": "called"}).text == "late"


def test_a_booking_gets_only_its_last_reminder(app):
    for version in range(1, 6):
        starts_at = (datetime.now(timezone.utc) + timedelta(days=version)).isoformat()
        push(app, "/bookings", id=7, version=version, starts_at=starts_at, is_cancelled=version == 4)
    skip_wait(app)
    assert app.events("effects") == [*(f"confirmation {version}" for version in (1, 2, 3, 5)), "reminder 5"]
    assert cli(app, "failures") == []


def test_a_burst_of_edits_is_indexed_once(app):
    for version in range(1, 6):
        push(app, "/edits", id=7, version=version)
    skip_wait(app)
    assert (app.events("effects"), cli(app, "waiting")) == (["reindex 7"], [])
