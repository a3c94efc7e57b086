import asyncio
from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from uuid import UUID

import pushonce
import pytest
from pushonce import AsyncSteps, NotGuarded, StepFailed, Steps, Waiting
from pushonce.testing import FakeProxy

SOON = datetime.now(timezone.utc) + timedelta(hours=1)


@dataclass
class Payment:
    cents: int


@pytest.mark.parametrize(("value", "expected"), [(None, True), (False, False), ({"cents": 1}, {"cents": 1})])
def test_a_signal_without_a_value_is_no_timeout(value, expected):
    fake = FakeProxy()
    with pytest.raises(Waiting):
        Steps(fake.deliver()).wait_for("paid", 60)
    fake.signal("paid", value)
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
    for address in ["", "127.0.0.1:0", "localhost"]:
        monkeypatch.setenv("PUSHONCE_LOCAL", address)
        with pytest.raises(NotGuarded, match="PUSHONCE_LOCAL"):
            pushonce.signal("trials", "ada", "paid")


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
    Steps(FakeProxy().deliver()).sleep_until("due", write(SOON - timedelta(hours=2)))
    with pytest.raises(Waiting):
        Steps(FakeProxy().deliver()).sleep_until("due", write(SOON))


@pytest.mark.parametrize("time", ["2030-01-01T12:00:00", "2030-01-01", "tomorrow", None, SOON.date()])
def test_a_time_without_a_zone_is_refused(time):
    with pytest.raises(TypeError, match="time zone"):
        Steps(FakeProxy().deliver()).sleep_until("due", time)
