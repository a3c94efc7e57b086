import asyncio
from dataclasses import dataclass
from functools import wraps
from typing import Annotated, Any

import pymongo
import pytest
import stripe
from fastapi import BackgroundTasks, Body, Depends, FastAPI, Request
from fastapi.testclient import TestClient
from flask import Flask, request
from pushonce import AsyncSteps, OpenTransaction, StepFailed, Steps, dead_letter, once
from pushonce.testing import FakeProxy
from pydantic import BaseModel, Field
from sqlalchemy import create_engine
from sqlalchemy.orm import Session
from test_sqlalchemy import Base, Order

pytestmark = pytest.mark.extended

ENVELOPE = {"message": {"messageId": "1", "data": "e30="}, "subscription": "s"}


def post(handler, fake, body=ENVELOPE):
    app = FastAPI()
    app.post("/orders")(once(handler))
    return TestClient(app).post("/orders", headers=fake.deliver(), json=body)


def test_a_dependency_is_not_taken_for_the_request():
    with pymongo.MongoClient("127.0.0.1", connect=False) as client:

        def orders(db: Annotated[object, Depends(lambda: client.shop)], incoming: Request):
            return [db.name, incoming.url.path]

        assert post(orders, FakeProxy()).json() == ["shop", "/orders"]


class Sparse(BaseModel):
    id: str | None = None
    message: str | None = None
    subscription: str | None = None


class Envelope(BaseModel):
    message: dict


def test_a_body_model_gets_the_data_unless_it_describes_the_envelope():
    def named(order: Sparse):
        return order.id

    def marked(request: Annotated[Sparse | None, Body()] = None):
        return request.id

    def enveloped(push: Envelope):
        return push.message["messageId"]

    results = [post(handler, FakeProxy({"id": "po-1"})).json() for handler in (named, marked, enveloped)]
    assert results == ["po-1", "po-1", "1"]
    assert post(named, FakeProxy({"id": 7}), {"id": 7}).json()["detail"][0]["loc"] == ["body", "id"]
    assert post(named, FakeProxy({"id": "po-3"}), None).json() == "po-3"
    assert post(named, FakeProxy(), {"id": "po-2"}).json() == "po-2"


@dataclass
class Line:
    cents: int


@dataclass
class Basket:
    lines: dict[str, list[Line]]


class Model(BaseModel):
    lines: dict[str, list[Line]] = Field(alias="lines")


@pytest.mark.parametrize("kind", [Basket, Model, Basket | None])
@pytest.mark.parametrize("line", [{"cents": "ada"}, {}])
def test_a_mismatch_names_the_field_and_no_data(kind, line):
    def orders(data: kind):
        pytest.fail("it has run")

    with pytest.raises(ValueError, match=r"`lines\[\*\]\[0\]\.cents`") as raised:
        post(orders, FakeProxy({"lines": {"ada": [line]}}))
    assert "ada" not in str(raised.value) and raised.value.__context__ is None


def test_data_may_be_an_event_of_stripe():
    def events(data: stripe.Event):
        return isinstance(data.data.object, stripe.Customer) and data.data.object.id

    event = {"id": "evt_1", "object": "event", "data": {"object": {"id": "cus_1", "object": "customer"}}}
    assert post(events, FakeProxy(event)).json() == "cus_1"


def test_uncommitted_writes_and_background_steps_fail_under_the_fake(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    Base.metadata.create_all(engine)

    def commit_later():
        with Session(engine) as session, session.begin():
            yield session

    def outside(db: Annotated[Session, Depends(commit_later)]):
        db.add(Order())

    def inside(step, db: Annotated[Session, Depends(commit_later)]):
        step.do("save", lambda _: (db.add(Order()), db.flush()))

    def after_waiver(step, db: Annotated[Session, Depends(commit_later)]):
        step.do("mail", str, allow_transaction=True)
        db.add(Order())

    def queue(tasks: BackgroundTasks):
        return lambda _: tasks.add_task(print)

    async def background(step, mail: Annotated[object, Depends(queue)]):
        await step.do("mail", mail)

    for handler in outside, inside, after_waiver:
        with pytest.raises(OpenTransaction, match="not committed"):
            post(handler, FakeProxy())
    with pytest.raises(StepFailed, match="background task"):
        post(background, FakeProxy())


def test_a_handler_may_commit_inside_the_rollback_of_a_fixture(tmp_path):
    engine = create_engine(f"sqlite:///{tmp_path}/shop.db")
    Base.metadata.create_all(engine)
    with engine.connect() as connection, connection.begin() as outer:

        def orders(step, db: Annotated[Session, Depends(lambda: Session(connection))]):
            db.add(Order())
            db.flush()
            step.do("save", lambda _: (db.add(Order()), db.commit()))

        assert post(orders, FakeProxy(strict=True)).status_code == 204
        outer.rollback()


ROUTES = """\ufeff
[[route]]
path = "/orders"
consumer = "orders"

[[route]]
path = ["/hooks/{tenant}"]
consumer = "hooks"
strict = true
deferred = true
publish = "sales=projects/p/topics/sales"
"""


def swallow(step):
    with pytest.raises(ZeroDivisionError):
        step.do("mail", lambda _: 1 / 0)


@pytest.mark.parametrize(
    ("handler", "outcomes"),
    [
        (lambda: None, ["ran", "ran"]),
        (lambda: dead_letter("no"), ["dead-lettered", "dead-lettered"]),
        (swallow, ["failed", "failed"]),
        (lambda step: step.sleep("trial", 3), ["failed", "waiting"]),
        (lambda step: step.retry_after(3), ["misuse", "waiting"]),
        (lambda step: step.publish("announce", "sales", 1), ["failed", "ran"]),
    ],
)
def test_the_fake_follows_its_route(tmp_path, monkeypatch, handler, outcomes):
    (tmp_path / "routes.toml").write_text(ROUTES)
    monkeypatch.chdir(tmp_path)
    app, fakes = FastAPI(), [FakeProxy(route=route) for route in ("/orders", "/hooks/acme/")]
    app.post("/")(once(handler))
    for fake in fakes:
        TestClient(app, raise_server_exceptions=False).post("/", headers=fake.deliver())
    assert [fake.outcome for fake in fakes] == outcomes
    with pytest.raises(ValueError, match="no route for /hooks"):
        FakeProxy(route="/hooks")


@pytest.mark.parametrize("annotation", [AsyncSteps, Any])
def test_an_async_handler_under_a_plain_decorator_gets_async_steps(annotation):
    def timed(handler):
        return wraps(handler)(lambda *args, **kwargs: handler(*args, **kwargs))

    async def orders(step: annotation):
        return await step.do("charge", lambda _: asyncio.sleep(0, "receipt"))

    app, fake = FastAPI(), FakeProxy()
    app.post("/")(once(timed(orders)))
    assert TestClient(app).post("/", headers=fake.deliver()).json() == "receipt"
    assert (fake.outcome, fake.values) == ("ran", {"charge": "receipt"})


@pytest.mark.parametrize("annotation", [Steps, Any])
def test_such_a_handler_keeps_blocking_steps_if_it_awaits_none(annotation):
    async def orders(step: annotation):
        return step.do("charge", lambda _: "receipt").upper()

    assert post(wraps(orders)(lambda step: orders(step)), FakeProxy()).json() == "RECEIPT"


def test_a_decorator_may_run_an_async_handler_itself_but_not_drop_it():
    async def orders():
        step = AsyncSteps(request.headers)
        return await step.do("charge", lambda _: "receipt")

    app, fake = Flask(__name__), FakeProxy()
    app.post("/runs", endpoint="runs")(once(wraps(orders)(lambda: asyncio.run(orders()))))
    app.post("/drops", endpoint="drops")(once(wraps(orders)(lambda: orders())))
    assert app.test_client().post("/runs", headers=fake.deliver()).text == "receipt"
    fake = FakeProxy()
    assert app.test_client().post("/drops", headers=fake.deliver()).status_code == 500
    assert fake.outcome == "failed"
