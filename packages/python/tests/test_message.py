from functools import wraps

import flask
import pytest
from cloudevents.http import CloudEvent
from pushonce import Message, once, require_guard
from pushonce.testing import FakeProxy, rehearse

UPLOAD = {"eventType": "OBJECT_FINALIZE"}


def call(handler, headers):
    """As a CloudEvent function."""
    extensions = {name.replace("-", ""): value for name, value in headers.items()}
    return once(handler)(CloudEvent({"type": "upload", "source": "test", **extensions}))


def test_each_delivery_has_the_same_message():
    def upload(about: Message | None):
        seen.append(about)
        raise LookupError

    fake, seen = FakeProxy(attributes={"eventtype": "lower", "Id": "exact", "id": "other"}), []
    for _ in range(2):
        with pytest.raises(LookupError):
            call(upload, fake.deliver())
    first, second = seen
    assert first == second and first.id.isdecimal() and first.publish_time.tzinfo
    attributes = first.attributes
    assert (attributes["eventType"], attributes.get("eventType"), attributes["Id"]) == ("lower", "lower", "exact")
    assert "eventType" in attributes and "Other" not in attributes and attributes.get("Other", 7) == 7
    with pytest.raises(KeyError, match="Other"):
        attributes["Other"]


@pytest.mark.extended
def test_fastapi_takes_neither_the_message_for_a_body_nor_a_body_for_the_message():
    from test_fastapi import Sparse, post

    async def both(order: Sparse, message: Message):
        return [order.id, message.attributes]

    def body(message: Sparse):
        return message.id

    assert post(both, FakeProxy({"id": "po-1"}, attributes=UPLOAD)).json() == ["po-1", UPLOAD]
    assert post(body, FakeProxy({"id": "po-1"})).json() == "po-1"


def test_a_plain_parameter_gets_the_message_only_if_nothing_else_fills_it():
    def show(message):
        return str(getattr(message, "attributes", message))

    app = flask.Flask(__name__)
    app.add_url_rule("/plain", "plain", once(show), methods=["POST"])
    app.add_url_rule("/path/<message>", "path", once(show), methods=["POST"])
    app.add_url_rule("/default", "default", once(lambda message="default": message), methods=["POST"])
    app.add_url_rule("/wrapped", "wrapped", once(wraps(show)(lambda: show("wrapped"))), methods=["POST"])
    paths = ["/plain", "/path/hello", "/default", "/wrapped"]
    shown = [app.test_client().post(path, headers=FakeProxy(attributes=UPLOAD).deliver()).text for path in paths]
    assert shown == [str(UPLOAD), "hello", "default", "wrapped"]
    assert call(lambda message: message["type"], FakeProxy().deliver()) == "upload"


@pytest.mark.parametrize(
    ("settings", "period"),
    [
        ('key = "day:Europe/Berlin"', "2026-01-15"),
        ('key = ["/tenant", "week:UTC"]', "2026-W03"),
        ('key = "attribute:day"\nsender = "slack"\ndeferred = true\ndefer-replies = true', None),
    ],
)
def test_a_calendar_key_has_an_example_period(tmp_path, settings, period):
    route = {"route": "/", "routes": tmp_path / "routes.toml"}
    route["routes"].write_text(f"[[route]]\n{settings}")
    assert require_guard(FakeProxy(**route).deliver()).period == period
    assert require_guard(FakeProxy(period="2027-02", **route).deliver()).period == "2027-02"


def test_each_history_of_a_rehearsal_has_the_same_message():
    app, calls = flask.Flask(__name__), {}

    @app.post("/uploads")
    @once
    def uploads(message: Message, step):
        step.do("import", lambda id: calls.update({id: message}))

    rehearsed = rehearse(app, "/uploads", attributes=UPLOAD, effects=calls.values, reset=calls.clear)
    assert [message.attributes for message in rehearsed.effects] == [UPLOAD]
