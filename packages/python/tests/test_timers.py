import asyncio
import os
import subprocess
import threading
from contextlib import suppress
from datetime import datetime, timedelta, timezone

import flask
import pytest
import requests
from conftest import RealMessage
from ports import free_port, is_listening
from pushonce import AsyncSteps, StepFailed, Steps, Waiting, once
from pushonce.testing import FakeProxy
from waiting import DEADLINE, wait_until
from werkzeug.serving import make_server


def shop(effects, wait):
    app = flask.Flask(__name__)

    @app.post("/")
    @once
    def onboard(step):
        step.do("welcome", lambda _: effects.append("welcome"))
        try:
            step.sleep("trial", wait)
        except Exception:
            effects.append("swallowed")
        if "busy" not in effects:
            effects.append("busy")
            step.retry_after(wait)
        step.do("remind", lambda _: effects.append("remind"))

    return app


def test_the_fake_skips_a_sleep_at_the_next_delivery():
    effects, fake = [], FakeProxy({})
    client = shop(effects, timedelta(days=3)).test_client()
    for expected in [("trial", None), (None, 3 * 86_400), (None, None)]:
        client.post("/", headers=fake.deliver())
        assert (fake.sleeping, fake.retry_after) == expected
    assert effects == ["welcome", "busy", "remind"]


def test_the_proxy_wakes_a_flask_handler():
    effects = []
    server = make_server("127.0.0.1", 0, shop(effects, 0.5), threaded=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    port = free_port()
    command = f"pushonce proxy --to http://127.0.0.1:{server.port} --store memory: --consumer c --key /id --timers --strict"
    with subprocess.Popen(command.split(), env=os.environ | {"PORT": str(port), "PUSHONCE_BIND": "127.0.0.1"}) as proxy:
        try:
            wait_until(lambda: is_listening(port))
            assert requests.post(f"http://127.0.0.1:{port}", json={"id": 1}, timeout=DEADLINE).status_code == 202
            wait_until(lambda: "remind" in effects)
        finally:
            proxy.kill()
            server.shutdown()
    assert effects == ["welcome", "busy", "remind"]


@pytest.mark.extended
def test_an_async_handler_sleeps_until_a_time():
    import fastapi
    from fastapi.testclient import TestClient

    app, fake = fastapi.FastAPI(), FakeProxy({})

    @app.post("/")
    @once
    async def remind(step):
        await step.sleep_until("due", datetime.now(timezone.utc) + timedelta(hours=1))
        await step.do("remind", lambda _: None)

    for ran in [[], ["remind"]]:
        TestClient(app).post("/", headers=fake.deliver())
        assert fake.ran == ran


@pytest.mark.parametrize("wait", [lambda step: step.sleep("trial", 60), lambda step: step.retry_after(0)])
def test_no_step_begins_after_a_swallowed_wait(wait):
    step = Steps(FakeProxy().deliver())
    with pytest.raises(Waiting):
        wait(step)
    with pytest.raises(Waiting):
        step.do("remind", lambda _: pytest.fail("it has run"))


@pytest.mark.parametrize("wait", ["60", None, True, float("nan")])
def test_a_wait_is_a_number_or_a_timedelta(wait):
    with pytest.raises(TypeError, match="a wait must be"):
        Steps(FakeProxy().deliver()).sleep("trial", wait)


def test_a_time_needs_its_zone():
    with pytest.raises(ValueError, match="time zone"):
        Steps(FakeProxy().deliver()).sleep_until("trial", datetime.fromisoformat("2030-01-01"))


def test_a_route_without_timers_names_the_remedy(proxy):
    message = RealMessage(*proxy)
    with pytest.raises(StepFailed, match="`timers` in the proxy"):
        Steps(message.deliver()).sleep("trial", 60)
    message.fail()


def test_a_step_that_swallows_its_retry_is_not_recorded_nor_is_the_one_around_it(message):
    step, ran = Steps(message.deliver()), []

    def swallowing(work):
        def run(_):
            with suppress(Waiting):
                work()

        return run

    with pytest.raises(Waiting):
        step.do("outer", swallowing(lambda: step.do("inner", swallowing(lambda: step.retry_after(3600)))))
    step = Steps(message.deliver())
    step.do("outer", lambda _: step.do("inner", ran.append))
    assert len(ran) == 1


def test_a_retry_reaches_the_framework_as_an_error_so_that_it_rolls_back():
    app = shop(["welcome"], 0)
    app.testing = True
    with pytest.raises(StepFailed, match="later retry"):
        app.test_client().post("/", headers=FakeProxy({}).deliver())


def test_an_async_retry_needs_no_await(message):
    step, ran = AsyncSteps(message.deliver()), []

    def work(_):
        step.retry_after(3600)

    with pytest.raises(Waiting):
        asyncio.run(step.do("call", work))
    Steps(message.deliver()).do("call", ran.append)
    assert len(ran) == 1
