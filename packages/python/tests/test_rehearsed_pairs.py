"""`rehearse_together` finds programs that go wrong when two events meet, and passes their right versions."""

import asyncio
import os
import threading
from collections import Counter
from datetime import timedelta
from pathlib import Path

import pytest
from cloudevents.http import CloudEvent
from fastapi import FastAPI
from flask import Flask
from pushonce import once
from pushonce.testing import may_fail, rehearse_together

pytestmark = pytest.mark.extended

DAY = timedelta(days=1)
SERIAL = 'serialize = "/id"'
NEWEST = 'serialize = "/id"\nnewest = "/n"\nsupersede = true\ntimers = true'
BY_ID = 'key = "/id"\ntimers = true'
calls, rows = {}, Counter()
FAKES = {"effects": lambda: [*calls.values(), *sorted(rows.items())], "reset": lambda: calls.clear() or rows.clear()}


@pytest.fixture(autouse=True)
def in_folder(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)


def send(key, effect):
    may_fail(TimeoutError())
    calls.setdefault(key, effect)


def save(**values):
    may_fail(TimeoutError())
    dict.update(rows, values)


def do(step, name):
    step.do(name, lambda id: send(id, name))


def play(kinds, route, handler, check=None, **options):
    """The events are named by their kinds, and numbered 1 and 2. The kind `stop` has a route of its own."""
    stop = '[[route]]\npath = "/stop"\nconsumer = "stops"\n'
    Path("routes.toml").write_text(f'{stop}[[route]]\npath = "/work"\nconsumer = "work"\nstrict = true\n{route}')
    app = Flask(__name__)
    app.post("/<any(work, stop):_>")(once(lambda data, step, _: handler(data, step)))
    data = [{"id": "a", "kind": kind, "n": n} for n, kind in enumerate(kinds, 1)]
    events = {it["kind"]: ("/stop" if it["kind"] == "stop" else "/work", it) for it in data}
    return rehearse_together(app, events, **FAKES, check=check, **options)


def fails_with(words):
    return pytest.raises(AssertionError, match=f"(?s){words}")


def test_a_functions_thumbnail_is_that_of_the_newest_upload():
    def play(**route):
        @once(consumer="thumbnails", **route)
        def draw(event, data):
            save(thumbnail=data["generation"])

        kind = {"type": "google.cloud.storage.object.v1.finalized", "source": "//storage"}
        uploads = {name: CloudEvent(kind, {"name": "a.png", "generation": n}) for name, n in [("old", "1"), ("new", "2")]}
        return rehearse_together(draw, uploads, **FAKES, check=lambda run: rows["thumbnail"] == "2")

    with fails_with("`old` arrives after `new`.*`serialize` and `newest`"):
        play()
    assert play(serialize="/name", newest="/generation") == 6


@pytest.mark.long
def test_a_revoked_deletion_is_whole_or_absent():
    def delete(step):
        for service in "ab":
            do(step, f"delete/{service}")

    def superseded(data, step):
        if data["kind"] == "delete":
            step.sleep("grace", 30 * DAY)
            delete(step)

    def signalled(data, step):
        if data["kind"] == "stop":
            step.signal("work", "a", "revoked")
        elif step.wait_for("revoked", 30 * DAY) is None:
            delete(step)

    with fails_with("a transient failure of `delete/b`, and `revoke` arrives before the retry.*stopped halfway"):
        play(["delete", "revoke"], NEWEST, superseded, lambda run: len(calls) in (0, 2))
    play(["delete", "stop"], BY_ID, signalled, lambda run: len(calls) in (0, 2))


def test_dunning_never_cancels_after_the_payment():
    def signalled(data, step):
        if data["kind"] == "stop":
            step.signal("work", "a", "paid")
        elif step.wait_for("paid", 3 * DAY) is None:
            do(step, "mail")
            do(step, "cancel")

    def cancelled(data, step):
        if data["kind"] == "stop":
            step.cancel("work", "a")
            return
        step.sleep("grace", 3 * DAY)
        do(step, "mail")
        do(step, "cancel")

    with fails_with(r"\+3d  stop arrives.*cancel its key"):
        play(["unpaid", "stop"], BY_ID, signalled, lambda run: not run.began_after("cancel", "stop"))
    play(["unpaid", "stop"], BY_ID, cancelled, lambda run: not run.began_after("cancel", "stop"))


def test_a_signal_that_is_late_for_a_retry_is_not_taken_for_an_old_read():
    def ticket(data, step):
        if data["kind"] == "stop":
            step.signal("work", "a", "replied")
            step.do("resolve", lambda _: save(incident=0))
        elif step.wait_for("replied", DAY) is None:
            step.do("page", lambda _: save(incident=1))

    with fails_with("before the retry.*A signal counts only until its wait has timed out"):
        play(["opened", "stop"], BY_ID, ticket, lambda run: not rows["incident"])


@pytest.mark.long
def test_a_parcel_gets_one_email_for_a_state_and_a_ticket_only_when_it_rests():
    def remembered(data, step):
        if not step.do("read", lambda _: rows["state"]):
            do(step, "mail")
            step.do("save", lambda _: save(state=1))
        step.sleep("silence", 5 * DAY)
        do(step, "ticket")

    def keyed(data, step):
        step.do("mail", lambda _: send("a/in-transit", "mail"))
        step.sleep("silence", 5 * DAY)
        do(step, "ticket")

    def rule(run):
        times = [moment.at for moment in run.timeline if moment.step is None]
        tickets = [moment.at for moment in run.timeline if moment.step == "ticket" and moment.event == "next"]
        assert min(tickets) >= times[0] + 5 * DAY
        return run.effects.count("mail") == 1 and not run.began_after("ticket", "next")

    with fails_with("`next` was skipped as a duplicate of `scan`"):
        play(["scan", "next"], BY_ID, keyed, rule)
    with fails_with(r"mail\s+mail.*that both events share"):
        play(["scan", "next"], NEWEST, remembered, rule)
    play(["scan", "next"], NEWEST, keyed, rule)


def in_two_steps(data, step):
    balance = step.do("read", lambda _: rows["balance"])
    step.do("write", lambda _: save(balance=balance + data["n"]))


def test_a_balance_has_both_payments():
    def at_once(data, step):
        if not rows[data["kind"]]:
            save(balance=rows["balance"] + data["n"], **{data["kind"]: 1})

    with fails_with("one step instead of two"):
        play(["one", "two"], SERIAL, in_two_steps, lambda run: rows["balance"] == 3)
    play(["one", "two"], SERIAL, at_once, lambda run: rows["balance"] == 3)


def test_a_digest_mails_each_comment_once():
    def mail(id, newest):
        send(id, newest)
        save(mailed=newest)

    def in_one_step(data, step):
        if data["kind"] == "tick":
            step.do("digest", lambda id: mail(id, rows["comments"]))

    def read_first(data, step):
        if data["kind"] == "tick":
            newest = step.do("read", lambda _: rows["comments"])
            step.do("digest", lambda id: mail(id, newest))

    options = {"check": lambda run: rows["mailed"] in calls.values(), "on_arrival": lambda name: rows.update(comments=1)}
    with fails_with("in a step of its own"):
        play(["tick", "comment"], "", in_one_step, **options)
    play(["tick", "comment"], "", read_first, **options)


def test_without_a_rule_it_prints_the_outcomes():
    with fails_with(r"needs a rule.* 3 outcome.*'balance', 1.*'balance', 2.*'balance', 3"):
        play(["one", "two"], SERIAL, in_two_steps)


def test_a_rule_that_cannot_fail_is_refused():
    with fails_with("got the step `raed`"):
        play(["one", "two"], "", lambda data, step: do(step, "read"), lambda run: not run.began_after("raed", "two"))
    with pytest.raises(TypeError, match="True or False"):
        play(["one", "two"], "", lambda data, step: None, lambda run: None)


def test_two_events_need_a_route():
    with pytest.raises(ValueError, match="neither path has one"):
        rehearse_together(Flask(__name__), {"one": ("/a", {}), "two": ("/a", {})}, **FAKES)
    assert not os.listdir()


def test_each_webhook_has_its_own_id_and_attributes():
    Path("routes.toml").write_text('[[route]]\npath = "/hook"\nconsumer = "hooks"\nsender = "github"\nsecret-from = "S"')
    app = Flask(__name__)
    app.post("/hook")(once(lambda message: send(message.id, message.attributes["shop"])))
    events = {shop: ("/hook", {}, {"attributes": {"shop": shop}}) for shop in "ab"}
    rehearse_together(app, events, **FAKES, check=lambda run: sorted(run.effects) == ["a", "b"])


@pytest.mark.long
def test_a_lock_that_is_never_released_is_reported():
    lock = threading.Lock()
    with fails_with("doesn't settle.*hold a lock") as failure:
        play(["one", "two"], "", lambda data, step: lock.acquire() and None)
    assert "lock.acquire()" in str(failure.getrepr())


@pytest.mark.long
def test_in_an_async_test_a_lock_that_is_never_released_is_reported():
    Path("routes.toml").write_text('[[route]]\npath = "/work"\nconsumer = "work"')
    app, lock = FastAPI(), asyncio.Lock()

    @app.post("/work")
    @once
    async def leak():
        await lock.acquire()

    async def test():
        rehearse_together(app, {"one": ("/work", {}), "two": ("/work", {})}, **FAKES)

    with fails_with("doesn't settle.*hold a lock"):
        asyncio.run(test())


def test_an_early_event_uses_up_its_failures():
    def book(data, step):
        if data["kind"] == "refund" and not rows.get("payment"):
            raise LookupError("no payment yet")
        save(**{data["kind"]: 1})

    with fails_with("`refund` has used up its failures.*`refund` became a dead letter"):
        play(["payment", "refund"], "max-failures = 3", book, lambda run: len(rows) == 2)
    play(["payment", "refund"], "max-failures = 3", book, lambda run: len(rows) == 2 or run.dead_letters == ["refund"])


@pytest.mark.parametrize(
    "check", [lambda run: (False for _ in "a"), lambda run: [False], lambda run: (False, "why"), lambda run: rows.get]
)
def test_a_result_that_is_true_by_mistake_is_refused(check):
    with pytest.raises(TypeError, match="True or False"):
        play(["one", "two"], "", lambda data, step: None, check)
