import asyncio
import unittest
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from types import SimpleNamespace
from uuid import UUID

import pushonce
import pytest
from pushonce import AsyncSteps, NotGuarded, StepFailed, Steps, Waiting
from pushonce._transport import FAKE_RUNS, FAKE_SIGNALS
from pushonce.testing import FakeProxy

SOON = datetime.now(timezone.utc) + timedelta(days=1)


@dataclass
class Payment:
    cents: int


@pytest.mark.parametrize(("value", "expected"), [(None, True), (False, False), ({"cents": 1}, {"cents": 1})])
def test_a_signal_without_a_value_is_no_timeout(value, expected):
    fake = FakeProxy()
    with pytest.raises(Waiting):
        Steps(fake.deliver()).wait_for("paid", 60)
    fake.signal("paid", value)
    with pytest.raises(ValueError, match="late"):
        fake.signal("paid", "second")
    assert Steps(fake.deliver()).wait_for("paid", 60) == expected


def test_the_next_delivery_lets_a_wait_time_out():
    fake = FakeProxy()
    with pytest.raises(Waiting):
        Steps(fake.deliver()).wait_for("paid", timedelta(days=3))
    assert Steps(fake.deliver()).wait_for("paid", timedelta(days=3), returns=Payment) is None
    with pytest.raises(ValueError, match="late"):
        fake.signal("paid")


def test_a_handler_can_wait_again_after_a_timeout():
    fake = FakeProxy()

    def run():
        step = Steps(fake.deliver())
        return [step.wait_for("paid", 60) for _ in range(2)]

    for _ in range(2):
        with pytest.raises(Waiting):
            run()
    fake.signal("paid", 7)
    assert run() == run() == [None, 7]


def test_a_value_has_its_type_and_is_never_quoted():
    fake = FakeProxy()
    fake.signal("paid", Payment(7))
    fake.signal("other", "s3cr3t")
    step = AsyncSteps(fake.deliver())
    assert asyncio.run(step.wait_for("paid", 60, returns=Payment)) == Payment(7)
    with pytest.raises(StepFailed, match="doesn't match") as raised:
        asyncio.run(step.wait_for("other", 60, returns=Payment))
    assert "s3cr3t" not in str(raised.value)


def test_a_key_has_strings_numbers_and_uuids():
    fake = FakeProxy()
    step = Steps(fake.deliver())
    assert step.signal("trials", ("acme", 42, UUID(int=0)), "paid", Payment(7)) == "sent"
    step.cancel("trials", 42)
    parts = ["acme", "42", str(UUID(int=0))]
    assert fake.signalled == [{"consumer": "trials", "key": parts, "name": "paid", "value": {"cents": 7}}]
    assert fake.cancelled == [{"consumer": "trials", "key": ["42"]}]
    for key in [None, True, 1.5, (), ("acme", None), {"id": 1}]:
        with pytest.raises(TypeError, match="a key must be"):
            step.cancel("trials", key)


def test_a_page_without_a_proxy_gets_the_remedy(monkeypatch):
    monkeypatch.delitem(FAKE_RUNS, FAKE_SIGNALS, raising=False)
    for address in ["", "127.0.0.1:0", "localhost"]:
        monkeypatch.setenv("PUSHONCE_LOCAL", address)
        with pytest.raises(NotGuarded, match="PUSHONCE_LOCAL"):
            pushonce.signal("trials", "ada", "paid")
        # From now on there is a fake, which a configured address overrides.
        FakeProxy()


def test_a_fake_gets_no_signal_of_a_later_test(monkeypatch):
    monkeypatch.delenv("PUSHONCE_LOCAL", raising=False)
    fake = FakeProxy()
    monkeypatch.setenv("PYTEST_CURRENT_TEST", "test_page.py::test_later (call)")
    with pytest.raises(NotGuarded, match="PUSHONCE_LOCAL"):
        pushonce.signal("trials", "ada", "paid")
    fake.deliver()
    assert pushonce.signal("trials", "ada", "paid") == "sent"


def test_a_fake_gets_no_signal_of_a_later_test_of_unittest(monkeypatch):
    class Tests(unittest.TestCase):
        def test_first(self):
            FakeProxy()
            assert pushonce.signal("trials", "ada", "paid") == "sent"

        def test_second(self):
            self.assertRaises(NotGuarded, pushonce.signal, "trials", "ada", "paid")

    for name in "PUSHONCE_LOCAL", "PYTEST_CURRENT_TEST":
        monkeypatch.delenv(name, raising=False)
    result = unittest.defaultTestLoader.loadTestsFromTestCase(Tests).run(unittest.TestResult())
    assert (result.testsRun, result.errors, result.failures) == (2, [], [])


def test_the_fake_counts_no_sleep_as_an_attempt():
    fake, runs = FakeProxy(), []
    for has_error in True, False, True, False:
        step = Steps(fake.deliver())
        runs.append((step.run.attempt, step.run.history))
        with suppress(Waiting):
            has_error or step.sleep("rest", 60)
    assert runs == [(1, "fresh"), (2, "failed"), (2, "failed"), (3, "failed")]


def test_a_signal_that_has_counted_is_not_late_after_the_end(monkeypatch):
    monkeypatch.delenv("PUSHONCE_LOCAL", raising=False)
    fake = FakeProxy()
    assert pushonce.signal("trials", "ada", "paid") == "sent"
    pushonce.once(lambda: None)(SimpleNamespace(method="POST", headers=fake.deliver()))
    assert pushonce.signal("trials", "ada", "paid") == "already-sent"


def test_the_signal_of_a_page_reaches_the_newest_fake(monkeypatch):
    monkeypatch.delenv("PUSHONCE_LOCAL", raising=False)
    older, fake = FakeProxy(), FakeProxy()
    with pytest.raises(Waiting):
        Steps(fake.deliver()).wait_for("paid", 60)
    results = [pushonce.signal("trials", key, "paid", cents) for key, cents in [("ada", 7), ("ada", 7), ("bob", 9)]]
    assert results == ["sent", "already-sent", "late"]
    assert Steps(fake.deliver()).wait_for("paid", 60) == 7
    assert fake.signalled[0] == {"consumer": "trials", "key": ["ada"], "name": "paid", "value": 7}
    assert (len(fake.signalled), older.signalled) == (2, [])
    fake.signal("shipped")
    assert pushonce.signal("trials", "ada", "shipped") == "already-sent"


def test_the_signal_of_a_page_is_late_after_the_timeout_or_the_end(monkeypatch):
    monkeypatch.delenv("PUSHONCE_LOCAL", raising=False)
    fake = FakeProxy()
    assert Steps(fake.deliver()).wait_for("paid", 0) is None
    assert pushonce.signal("trials", "ada", "paid") == "late"
    assert Steps(fake.deliver()).wait_for("paid", 0) is None
    pushonce.once(lambda: None)(SimpleNamespace(method="POST", headers=fake.deliver()))
    assert pushonce.signal("trials", "ada", "other") == "late"


@pytest.mark.parametrize(("consumer", "value"), [("trials", True), ("orders", None)])
def test_a_fake_with_a_route_receives_only_the_signals_to_its_consumer(monkeypatch, tmp_path, consumer, value):
    monkeypatch.delenv("PUSHONCE_LOCAL", raising=False)
    (routes := tmp_path / "routes.toml").write_text('[[route]]\nconsumer = "trials"\ntimers = true')
    fake = FakeProxy(route="/", routes=routes)
    assert pushonce.signal(consumer, "ada", "paid") == "sent"
    assert (Steps(fake.deliver()).wait_for("paid", 0), len(fake.signalled)) == (value, 1)


@pytest.mark.parametrize(
    "write",
    [
        lambda time: int(time.timestamp()),
        lambda time: time.timestamp() * 1000,
        lambda time: str(time.timestamp()),
        datetime.isoformat,
        lambda time: time.strftime("%Y-%m-%dT%H:%M:%S.123456789Z"),
        lambda time: time.astimezone(timezone(timedelta(hours=-5))).isoformat(timespec="seconds"),
    ],
)
def test_sleep_until_takes_the_times_of_events(write):
    Steps(FakeProxy().deliver()).sleep_until("due", write(SOON - timedelta(days=1, hours=1)))
    with pytest.raises(Waiting):
        Steps(FakeProxy().deliver()).sleep_until("due", write(SOON))


@pytest.mark.parametrize("time", ["2030-01-01T12:00:00", "2030-01-01", "tomorrow", None, SOON.date()])
def test_a_time_without_a_zone_is_refused(time):
    with pytest.raises(TypeError, match="time zone"):
        Steps(FakeProxy().deliver()).sleep_until("due", time)


def test_only_the_last_wait_makes_a_signal_late():
    fake = FakeProxy()
    assert pushonce.signal_existing("c", 1, "paid", 1) == "not-found"
    step = Steps(fake.deliver())
    assert step.interim_wait("paid", 0) is None
    assert pushonce.signal_existing("c", 1, "paid", 0) == "sent"
    assert step.wait_for("paid", 0) == 0
    assert [step.interim_wait("other", 0), step.wait_for("other", 0)] == [None, None]
    assert pushonce.signal("c", 1, "other") == "late"


def test_a_message_that_is_done_skips_its_handler():
    fake, calls = FakeProxy(), []
    for outcome in "ran", "duplicate":
        pushonce.once(lambda: calls.append(1))(SimpleNamespace(method="POST", headers=fake.deliver()))
        assert (fake.outcome, calls) == (outcome, [1])
