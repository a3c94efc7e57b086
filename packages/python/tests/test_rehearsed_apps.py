import asyncio
import json
from base64 import b64encode
from contextlib import ExitStack, asynccontextmanager
from itertools import product

import flask
import functions_framework
import httpx
import pytest
from fastapi import FastAPI, Request
from fastapi.testclient import TestClient
from pushonce import AsyncSteps, Steps, dead_letter, once
from pushonce.testing import rehearse
from starlette.applications import Starlette
from starlette.responses import Response
from starlette.routing import Route

pytestmark = pytest.mark.extended

mails = []
OPTIONS = {"effects": mails, "reset": mails.clear}
ORDER = {"id": "po-1"}


def order(data, step):
    step.do("mail", lambda _: mails.append(f"mail {data['id']}"))
    step.sleep("rest", 60)


async def order_async(data, step):
    await step.do("mail", lambda _: mails.append(f"mail {data['id']}"))
    await step.sleep("rest", 60)


def build_flask():
    app = flask.Flask(__name__)
    app.post("/sync")(once(order))
    app.post("/async")(once(order_async))
    app.post("/plain")(lambda: order(flask.request.json, Steps(flask.request.headers)) or "")
    return app


def build_fastapi(**options):
    app = FastAPI(**options)
    app.post("/sync")(once(order))
    app.post("/async")(once(order_async))

    @app.post("/plain")
    async def plain(request: Request):
        await order_async(await request.json(), AsyncSteps(request.headers))

    return app


APPS = {
    "flask": lambda _: build_flask(),
    "flask client": lambda _: build_flask().test_client(),
    "fastapi": lambda _: build_fastapi(),
    "fastapi client": lambda _: TestClient(build_fastapi()),
    "started fastapi client": lambda stack: stack.enter_context(TestClient(build_fastapi())),
    "httpx client": lambda _: httpx.AsyncClient(transport=httpx.ASGITransport(build_fastapi()), base_url="http://test"),
}


def build_case(is_async_test, path, kind):
    """Each kind of app, each path and each kind of test occurs outside the long suite too."""
    if is_async_test:
        is_extended = (path == "/async" and kind.startswith("fastapi")) or (path == "/plain" and kind.startswith("flask"))
    else:
        is_extended = path == "/sync"
    return pytest.param(is_async_test, path, kind, marks=[] if is_extended else pytest.mark.long)


@pytest.mark.parametrize(
    ("is_async_test", "path", "kind"),
    [build_case(*case) for case in product([False, True], ["/sync", "/async", "/plain"], APPS)],
)
def test_an_app_or_a_client_is_rehearsed_without_logs(kind, path, is_async_test, caplog, capfd):
    def check(app):
        result = rehearse(app, path, ORDER, tolerate="mail", **OPTIONS)
        assert (result.steps, result.effects) == (["mail", "rest"], ["mail po-1"])
        with pytest.raises(AssertionError, match="1 of 7 histories:\n\nafter a crash during `mail`"):
            rehearse(app, path, ORDER, **OPTIONS)
        with pytest.raises(AssertionError, match=r"failed: KeyError: 'id' \(test_rehearsed_apps.py:\d+\)$"):
            rehearse(app, path, {}, **OPTIONS)

    async def check_async(app):
        check(app)

    with ExitStack() as stack:
        app = APPS[kind](stack)
        asyncio.run(check_async(app)) if is_async_test else check(app)
    assert (caplog.messages, capfd.readouterr()) == ([], ("", ""))


@pytest.mark.parametrize("is_client", [False, True])
def test_the_lifespan_runs_once_on_the_loop_of_the_requests(is_client):
    events = []

    @asynccontextmanager
    async def lifespan(_):
        events.append("startup")
        yield {"loop": asyncio.get_running_loop()}
        events.append("shutdown")

    async def handle(request):
        mails[:] = [(request.state.loop is asyncio.get_running_loop(), request.query_params["shop"], *events)]
        return Response()

    async def reset():
        mails.clear()

    app = Starlette(routes=[Route("/", handle, methods=["POST"])], lifespan=lifespan)
    with ExitStack() as stack:
        app = stack.enter_context(TestClient(app)) if is_client else app
        assert rehearse(app, "/?shop=acme", effects=mails, reset=reset).effects == [(True, "acme", "startup")]
    assert events == ["startup", "shutdown"]


def test_a_failed_startup_is_raised():
    @asynccontextmanager
    async def lifespan(_):
        yield {}["DATABASE_URL"]

    with pytest.raises(RuntimeError, match=r"(?s)startup has failed.*DATABASE_URL"):
        rehearse(build_fastapi(lifespan=lifespan), "/sync", ORDER, **OPTIONS)


@pytest.mark.parametrize("kind", ["http", "cloud_event"])
def test_a_function_of_functions_framework_gets_the_data_of_an_envelope(kind, tmp_path, monkeypatch):
    monkeypatch.setenv("FUNCTION_SIGNATURE_TYPE", "http")
    (source := tmp_path / "main.py").write_text(
        f"import functions_framework, pushonce, {__name__} as test\n"
        f"order = functions_framework.{kind}(pushonce.once(test.order))"
    )
    message = {"data": b64encode(json.dumps(ORDER).encode()).decode(), "messageId": "1"}
    envelope = {"message": message, "subscription": "projects/shop/subscriptions/orders"}
    app = functions_framework.create_app("order", str(source))
    assert rehearse(app, "/", envelope, tolerate="mail", **OPTIONS).effects == ["mail po-1"]


@pytest.mark.parametrize(
    ("response", "end"),
    [
        (("", 409), "failed: the response is 409"),
        (("", 200, dead_letter("no street")), "dead-lettered: no street"),
        (dead_letter("no street"), "dead-lettered: no street"),
        (("", 200, {"pushonce-retry-after": "60"}), "failed: the handler asks for a retry"),
    ],
)
def test_the_response_decides_without_once(response, end):
    app = flask.Flask(__name__)
    app.post("/")(lambda: response)
    with pytest.raises(AssertionError, match=f"the event ended as {end}"):
        rehearse(app, "/", **OPTIONS)


def test_a_step_that_outlives_its_response_stays_in_its_history():
    app = FastAPI()

    async def mail(_):
        await asyncio.sleep(0.02)
        mails.append("mail")

    @app.post("/")
    async def handle(request: Request):
        step, begun = AsyncSteps(request.headers), asyncio.Event()

        async def mail_first():
            await step.do("mail", lambda id: begun.set() or mail(id))
            begun.set()

        async def ship():
            await begun.wait()
            await step.do("ship", str)

        await asyncio.gather(mail_first(), ship())

    assert rehearse(app, "/", tolerate="mail", **OPTIONS).effects == ["mail"]


def test_a_wrong_path_or_app_is_named():
    with pytest.raises(AssertionError, match="the response is 404"):
        rehearse(build_flask(), "/missing", **OPTIONS)
    with pytest.raises(TypeError, match="a WSGI app, an ASGI app or a test client, not str"):
        rehearse("app:app", "/", **OPTIONS)
