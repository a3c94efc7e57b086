"""A rehearsal refuses what the proxy refuses, and needs nothing that production has and a test lacks."""

import os
import signal
import subprocess
import sys
from datetime import datetime, timezone
from pathlib import Path

import pytest
from cloudevents.http import CloudEvent
from flask import Flask
from pushonce import Message, once
from pushonce.testing import rehearse
from waiting import DEADLINE

pytestmark = pytest.mark.extended

calls = {}
FAKES = {"effects": calls.values, "reset": calls.clear}
ORDER = {"id": "po-1", "cents": 1999}
DAY = 86_400


@pytest.fixture(autouse=True)
def in_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def charge(step):
    step.do("charge", lambda id: calls.setdefault(id, "charge"))


def play(route, handler=charge, data=ORDER, **options):
    Path("routes.toml").write_text(f'[[route]]\npath = "/orders"\nconsumer = "orders"\n{route}')
    app = Flask(__name__)
    app.post("/orders")(once(handler))
    return rehearse(app, "/orders", data, **FAKES, **options)


def poll(step):
    if step.run.attempt <= 5:
        step.retry_after(60)


@pytest.mark.parametrize(
    ("route", "then", "words"),
    [
        ('key = "/order_id"', None, "unkeyed.*/order_id"),
        ('key = "/order_id"\nallow-unguarded = true', None, "after a duplicate,\n  these effects were extra:\n    charge"),
        ('serialize = "/customer"', None, "/customer"),
        ('serialize = "/id"\nnewest = "/version"', None, "/version"),
        ('kye = "/id"', None, "would not start: routes.toml, line 4: unknown field `kye`"),
        ('[[route]]\npath = "/other"\nconsumer = "orders"', None, "two routes have the consumer orders"),
        ('sender = "signed-webhook"\nsecret-from = "S"\nsignature = "header:x-sig"\nid = "/event"', None, "a duplicate"),
        ("timers = true", lambda step: step.sleep("renewal", 367 * DAY), "limited to 366 days"),
        ("timers = true", lambda step: step.sleep("trial", DAY) or step.do("trial", str), "an earlier sleep or wait has"),
        ("timers = true", lambda step: step.wait_for("paid", DAY) or step.do("paid", str), "an earlier sleep or wait has"),
        ("", lambda step: step.signal("trials", 1, "paid", "x" * 33_000), "32768 bytes"),
        ("", lambda step: step.signal("trials", " ", "paid"), "signal: .*key"),
        ("", lambda step: step.signal("order", 1, "paid"), "no route has the consumer name `order`"),
        pytest.param(
            "max-failures = 1",
            lambda step: [step.do(f"page-{n}", lambda _: "x" * 1_000_000) for n in range(18)],
            "page-17",
            marks=pytest.mark.long,
        ),
        ("timers = true\nmax-failures = 3", poll, "limit of failed runs"),
        ("max-failures = 3", lambda _: {}["total"], "limit of failed runs: KeyError: 'total'"),
    ],
)
def test_what_production_refuses_or_repeats_fails(route, then, words):
    def order(step):
        charge(step)
        then and then(step)

    with pytest.raises(AssertionError, match=words):
        play(route, order)


def play_function(kind, data, **route):
    event = CloudEvent({"type": kind, "source": "//test"}, data)
    return rehearse(once(consumer="orders", **route)(lambda event, step: charge(step)), event, **FAKES)


@pytest.mark.parametrize(
    ("route", "words"),
    [({"key": "day:Europe/Berln"}, "zone"), ({"key": "month:UTC"}, "ttl"), ({"kye": "/id"}, "no option `kye`")],
)
def test_a_function_that_would_not_start_fails(route, words):
    with pytest.raises(AssertionError, match=f"would not start: .*{words}"):
        play_function("google.cloud.pubsub.topic.v1.messagePublished", {"message": {"data": ""}}, **route)


@pytest.mark.parametrize("kind", ["google.cloud.storage.object.v1.finalized", "google.cloud.firestore.document.v1.created"])
def test_an_event_may_lack_what_the_platform_always_sends(kind):
    assert play_function(kind, {"name": "a.png"}).effects == ["charge"]


SIGNED = ["stripe", "github", "shopify", "slack", "sendgrid", "standard-webhooks", "eventbridge:x-key", "event-grid:x-key"]
UNSIGNED = ["pubsub", "cloud-tasks", "cloud-scheduler", "eventarc-advanced", "header:x-id", "idempotency-key:x-account"]


@pytest.mark.parametrize(
    "route",
    [
        *(f'sender = "{name}"\nsecret-from = "MISSING"' for name in SIGNED),
        *(f'sender = "{name}"' for name in UNSIGNED),
        'sender = "sns:arn:aws:sns:us-east-1:123456789012:orders"',
        'sender = "signed-webhook"\nsecret-from = "MISSING"\nsignature = "header:x-sig"\nid = "header:x-id"',
        'sender = "stripe"\nsecret-from = "MISSING"\noriginal-body = true\ndeferred = true',
        'key = "attribute:shop"\nserialize = "/cents"\nnewest = "publish-time"',
        'dead-letters = "projects/shop/topics/dead"\nmax-failures = 1',
    ],
)
def test_a_route_needs_no_secret_and_the_handler_gets_the_tests_message(route):
    def order(data, message: Message, step):
        step.do("charge", lambda id: calls.setdefault(id, (data, message.attributes["shop"])))

    assert play(route, order, {"cents": 1}, attributes={"shop": "acme"}).effects == [({"cents": 1}, "acme")]


def test_a_period_doesnt_depend_on_today():
    def bill(step):
        calls[step.run.effect_id] = step.run.period

    assert play('key = "day:America/Los_Angeles"', bill).effects == ["2026-01-15"]
    assert play('key = "day:UTC"', bill, period="2030-02-03").effects == ["2030-02-03"]


def test_a_signal_to_another_service_is_accepted():
    def order(step):
        calls["results"] = [step.signal(name, 1, "paid") for name in ("trials", "orders2")]

    assert play("", order).effects == [["sent", "sent"]]


@pytest.mark.parametrize("path", ["/order", "/Orders"])
def test_a_path_that_nearly_has_a_route_fails(path):
    Path("routes.toml").write_text(f'[[route]]\npath = "{path}"\nconsumer = "orders"')
    with pytest.raises(ValueError, match=f"no route for /orders, but one for {path}"):
        rehearse(Flask(__name__), "/orders", ORDER, **FAKES)


def test_a_published_event_may_have_a_time():
    def order(step):
        now = datetime.now(timezone.utc)
        step.publish("announce", "sales", {"at": [now.isoformat(), str(now), now.timestamp(), int(now.timestamp() * 1000)]})

    assert play('publish = "sales=projects/shop/topics/sales"', order).steps == ["announce"]


def test_a_sleep_starts_the_attempts_again():
    def remind(step):
        if step.run.attempt == 1:
            calls[len(calls)] = "mail"
        step.sleep("first", DAY)
        step.sleep("second", DAY)

    with pytest.raises(AssertionError, match=r"(extra|missing):\s+mail"):
        play("timers = true", remind)


def test_the_environment_is_ignored_and_no_file_is_left(monkeypatch):
    variables = {"PUSHONCE_STORE": "sqlite://keys.db", "PUSHONCE_DISABLED": "1", "K_SERVICE": "orders"}
    for name, value in {**variables, "PUSHONCE_AUDIENCE": "https://orders", "PUSHONCE_LOCAL": "127.0.0.1:1"}.items():
        monkeypatch.setenv(name, value)
    assert play('key = "/id"\ntimers = true').effects == ["charge"]
    assert os.listdir() == ["routes.toml"]


def test_the_proxy_ends_with_a_killed_test():
    test = """
import time
from pushonce._engine import Engine
from pushonce.testing import rehearse
def app(environ, respond):
    print(Engine.current._child.pid, flush=True)
    time.sleep(600)
rehearse(app, "/", effects=[], reset=list)
"""
    with subprocess.Popen([sys.executable, "-c", test], stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        os.kill(int(process.stdout.readline()), 0)
        process.send_signal(signal.SIGKILL)
        # The proxy shares this pipe, so the pipe ends when the proxy does.
        assert process.communicate(timeout=DEADLINE)[1] == b""
