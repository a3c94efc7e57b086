"""What a framework does after the handler, behind the real proxy."""

import re
import sqlite3
import subprocess
from contextlib import closing

import pytest
from service import WHEEL, Service
from waiting import wait_until

pytestmark = pytest.mark.extended

COMMANDS = {
    # After a late exception, uvicorn closes the connection, which the proxy must not have reused by then.
    "fastapi": "python -m uvicorn --header connection:close late_failures:fastapi",
    "flask": "python -m gunicorn late_failures:flask",
    "django": "python -m gunicorn late_failures:django",
}


@pytest.fixture
def app(request, tmp_path):
    service = Service((WHEEL, COMMANDS[request.param]), tmp_path, "late_failures.toml")
    service.start()
    yield service
    (tmp_path / "resume").touch()
    service.stop()


def sales(app):
    with closing(sqlite3.connect(app.folder / "shop.db")) as db:
        return sorted(id for (id,) in db.execute("SELECT id FROM sales"))


def cli(app, *arguments):
    command = [WHEEL, *arguments, "--store", f"sqlite://{app.folder}/keys.db"]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def follow_advice(app, key):
    """Fixes the step, and runs the command that the failure names."""
    (app.folder / "fixed").touch()
    advice = re.search(r"`pushonce (reset KEY --step \w+)`", cli(app, "show", key))[1]
    cli(app, *advice.replace("KEY", key).split())


@pytest.mark.parametrize("app", ["fastapi"], indirect=True)
def test_no_write_is_acked_and_lost_and_no_refusal_repeats_work(app):
    (app.folder / "down").touch()
    assert app.push("outside", "/strict") == 500
    wait_until(lambda: "the commit has failed" in app.log())
    assert app.push("recorded", "/lenient") == 500
    (app.folder / "down").unlink()
    assert app.push("outside", "/strict") == 200

    assert [app.push("refused", "/strict") for _ in range(3)] == [500] * 3
    assert (app.events("refused"), sales(app)) == (["mail"], ["outside"])
    follow_advice(app, "strict:refused")
    assert app.push("refused", "/strict") == 200
    follow_advice(app, "lenient:recorded")
    assert app.push("recorded", "/lenient") == 200
    assert sales(app) == ["outside", "recorded", "refused"]

    assert app.push("background", "/strict") == 500
    wait_until(lambda: "has only queued a background task" in app.log())
    assert "late-step" not in app.log()


@pytest.mark.parametrize("app", COMMANDS, indirect=True)
def test_a_later_retry_rolls_back_and_is_no_error_in_sentry(app):
    assert [app.push("busy", "/strict"), app.push("broken", "/strict")] == [202, 500]
    wait_until(lambda: app.events("sentry"))
    assert (set(app.events("sentry")), sales(app)) == ({"LookupError"}, [])
