"""Real apps behind the installed packages."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from hashlib import sha256
from random import Random

import pytest
from fastapi.testclient import TestClient
from pushonce.testing import FakeProxy
from service import APPS, COMMANDS, Service, envelope, expire_leases, is_running
from waiting import DEADLINE, wait_until

pytestmark = pytest.mark.extended


@pytest.fixture(scope="module")
def services(tmp_path_factory):
    services = {name: Service(COMMANDS[name], tmp_path_factory.mktemp(name)) for name in COMMANDS}
    with ExitStack() as stack:
        for service in services.values():
            stack.callback(service.stop)
        yield services


@pytest.fixture(params=COMMANDS)
def app(request, services):
    service = services[request.param]
    service.start()
    earlier = len(service.log())
    yield service
    print(service.log()[earlier:])


def only(*names):
    return pytest.mark.parametrize("app", names, indirect=True)


LONG_IN_FUNCTIONS = only(*(pytest.param(name, marks=pytest.mark.long) if "function" in name else name for name in COMMANDS))


def test_login_and_upload_pass_through(app):
    login = app.client.post("/login", data={"user": "ada"})
    assert (login.status_code, login.headers["location"]) == (302, "/")
    file = Random(0).randbytes(3_000_000)
    assert app.client.post("/upload", files={"file": file}).json() == {"user": "ada", "sha256": sha256(file).hexdigest()}


def test_duplicates_charge_once(app):
    with ThreadPoolExecutor(6) as pool:
        statuses = sorted(pool.map(app.push, ["duplicate"] * 6))
    assert statuses[0] == 200 and set(statuses[1:]) <= {204, 503}
    assert app.push("duplicate") == 204
    assert app.events("duplicate") == ["charge", "mail 19.90"]


def fail_beside_the_charge(app, order):
    with ThreadPoolExecutor() as pool:
        first = pool.submit(app.push, order)
        try:
            wait_until(lambda: "failure" in app.events(order))
            assert [app.push(order) for _ in range(3)] == [503] * 3
        finally:
            app.resume(order)
        assert first.result() == 500
    wait_until(lambda: app.push(order) == 200)
    assert app.events(order) == ["charge", "failure", "resume", "mail 19.90"]


@LONG_IN_FUNCTIONS
def test_a_failed_parallel_step_charges_once(app):
    fail_beside_the_charge(app, "parallel")


@only("django")
def test_an_async_view_under_wsgi_finishes_its_steps(app):
    fail_beside_the_charge(app, "parallel-async")


def test_the_guard_check_rejects_an_alias(app):
    forged = f"{app.client.base_url.join('/runs/1')}"
    for headers in {}, {"pushonce-steps": forged}, {"pushonce_steps": forged}:
        assert app.push("alias", "/orders/alias", headers) == 500
    assert not (app.folder / "alias").exists()
    wait_until(lambda: "`pushonce-steps` is missing" in app.log())


def test_the_proxy_gets_the_reason_of_a_rejection(app):
    app.push("rejected")
    wait_until(lambda: r"no such größe\r\nx-injected: 1" in app.log())


@only("django")
def test_a_step_inside_a_transaction_fails_the_request(app):
    assert app.push("atomic") == 500
    assert app.events("atomic") == []
    wait_until(lambda: "OpenTransaction: charge" in app.log())


@only("fastapi")
def test_a_step_after_the_response_raises_and_is_logged(app):
    assert app.push("background") == 200
    app.resume("background")
    wait_until(lambda: app.events("background") == ["resume", "refused"])
    wait_until(lambda: any("ERROR" in line and "late-charge" in line for line in app.log().splitlines()))


def kill_between_steps(app, order, kill):
    with ThreadPoolExecutor() as pool:
        pool.submit(app.push, order)
        wait_until(lambda: "pause" in app.events(order))
        worker = int((app.folder / f"{order}.pid").read_text())
        kill(worker)
        wait_until(lambda: not is_running(worker))
    app.start()
    wait_until(lambda: app.push(order) == 200)
    assert app.push(order) == 204
    assert app.events(order) == ["charge", "pause", "mail 19.90"]


@LONG_IN_FUNCTIONS
def test_a_kill_between_two_steps_charges_once(app):
    def kill(_):
        app.process.kill()
        app.process.wait()
        assert not app.is_healthy()
        assert expire_leases(app.folder / "keys.db") == 1

    kill_between_steps(app, "killed", kill)


@only("django")
def test_a_killed_gunicorn_worker_charges_once(app):
    kill_between_steps(app, "killed-worker", lambda worker: os.kill(worker, signal.SIGKILL))


@only("express")
def test_sigterm_to_the_npm_launcher_drains_and_ends_everything(app):
    with ThreadPoolExecutor() as pool:
        pushed = pool.submit(app.push, "killed-gently")
        wait_until(lambda: "pause" in app.events("killed-gently"))
        app.process.terminate()
        wait_until(lambda: not app.is_healthy())
        app.resume("killed-gently")
        assert pushed.result() == 200
    app.process.wait(DEADLINE)
    assert not is_running((app.folder / "killed-gently.pid").read_text())


def test_the_fake_plays_a_retry_through_a_test_client(tmp_path, monkeypatch):
    monkeypatch.setenv("LEDGER", str(tmp_path))
    monkeypatch.syspath_prepend(APPS)
    from fastapi_app import app

    client, fake = TestClient(app, raise_server_exceptions=False), FakeProxy()
    fake.crash_before("mail")
    for status in 500, 200:
        assert client.post("/orders/new", json=envelope("po-1"), headers=fake.deliver()).status_code == status
    assert (tmp_path / "po-1").read_text() == "charge\nmail 19.90\n"
