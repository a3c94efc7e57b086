"""`step.do`, and what a step's work returns."""

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from functools import partial
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import httpx
import pytest
import stripe
from pushonce import AsyncSteps, StepFailed, Steps
from pushonce.testing import FakeProxy
from pydantic import BaseModel, Field, SecretStr
from sqlalchemy import update
from test_sqlalchemy import Order
from test_values import SECRET, VALUES, Reference

pytestmark = pytest.mark.extended


class Account(BaseModel):
    name: str
    token: SecretStr


class Hidden(BaseModel):
    total: int = Field(0, exclude=True)


OWN = [
    Decimal("19.90"),
    {"total": Decimal("1.5"), 7: [(1, {2})], "at": datetime(2030, 1, 1, tzinfo=ZoneInfo("Europe/Paris"))},
    {"$pushonce": "os:system", "value": "true"},
]


@pytest.mark.parametrize("value", [*OWN, *(value for _, value in VALUES)], ids=lambda value: type(value).__name__)
def test_a_value_comes_back_as_itself(message, value):
    for work in lambda _: value, pytest.fail:
        assert repr(Steps(message.deliver()).do("charge", work)) == repr(value)


def test_a_class_may_be_local_and_an_old_name_has_a_remedy():
    @dataclass
    class Local:
        total: Decimal

    fake = FakeProxy()
    assert Steps(fake.deliver()).do("a", lambda _: Local(Decimal(1))) == Local(Decimal(1))
    former, Local.__qualname__ = Local.__qualname__, "Renamed"
    with pytest.raises(StepFailed, match=r"there is no class .*under its name"):
        Steps(fake.deliver()).do("a", pytest.fail)
    Local.__qualname__ = former
    assert Steps(fake.deliver()).do("a", pytest.fail) == Local(Decimal(1))


def test_an_object_of_stripe_keeps_its_class(message):
    fields = {"id": "pi_1", "object": "payment_intent", "customer": {"id": "cus_1", "object": "customer"}}
    for work in lambda _: stripe.PaymentIntent.construct_from(fields, "sk_test_1"), pytest.fail:
        intent = Steps(message.deliver()).do("charge", work)
        assert (type(intent), intent.id, type(intent.customer)) == (stripe.PaymentIntent, "pi_1", stripe.Customer)


@pytest.mark.parametrize(
    "value",
    [Account(name="a", token=SECRET), SecretStr(SECRET), Hidden(total=1), httpx.Response(200), Order(), float("nan")],
)
def test_a_value_that_cannot_come_back_fails_only_when_it_is_used(message, value):
    for work in lambda _: value, pytest.fail:
        returned = Steps(message.deliver()).do("login", work)
        for use in bool, str, lambda it: it.token, lambda it: it["id"], lambda it: it == 1:
            with pytest.raises(StepFailed, match="login: the step has run") as raised:
                use(returned)
            assert SECRET not in str(raised.value)


@pytest.fixture(params=["sync", "async"])
def do(request, message):
    if request.param == "sync":
        return lambda work: Steps(message.deliver()).do("announce", work)
    return lambda work: asyncio.run(AsyncSteps(message.deliver()).do("announce", work))


def failed_future():
    future = Future()
    future.set_exception(PermissionError("403"))
    return future


NOT_DONE = {
    "future": failed_future,
    "futures": lambda: {"sent": [failed_future()]},
    "generator": lambda: (user for user in "ab"),
    "map": lambda: map(print, "ab"),
    "function": lambda: print,
    "functions": lambda: [partial(print, "a")],
    "exception": ValueError,
    "future in a record": lambda: Reference(failed_future()),
    "statement": lambda: update(Order),
}


@pytest.mark.parametrize("make", NOT_DONE.values(), ids=NOT_DONE)
def test_work_that_has_failed_or_not_begun_is_not_recorded(do, make):
    with pytest.raises((PermissionError, StepFailed)):
        do(lambda _: make())
    with ThreadPoolExecutor() as pool:
        assert do(lambda _: [pool.submit(str, 1), pool.map(str, [2])]) == ["1", ["2"]]


def test_a_list_of_coroutines_runs_or_is_refused(message):
    sent = Mock(side_effect=str.upper)

    async def mail(user):
        return sent(user)

    with pytest.raises(TypeError, match="AsyncSteps"):
        Steps(message.deliver()).do("mail", lambda _: [mail(user) for user in "ab"])
    assert asyncio.run(AsyncSteps(message.deliver()).do("mail", lambda _: [mail(user) for user in "ab"])) == ["A", "B"]
    assert sent.call_count == 2


def test_work_that_has_failed_in_part_is_neither_done_nor_repeated(do):
    for work in lambda _: ["sent", ValueError(SECRET)], pytest.fail:
        with pytest.raises(StepFailed, match=r"step\.batch"):
            do(work)


class Patch(BaseModel):
    email: str | None = None
    parts: list["Patch"] = []


def test_a_model_keeps_which_fields_are_set(message):
    for work in lambda _: Patch(parts=[Patch(email=None), Patch()]), pytest.fail:
        patch = Steps(message.deliver()).do("patch", work)
        assert patch.model_dump(exclude_unset=True) == {"parts": [{"email": None}, {}]}
