from dataclasses import dataclass, field
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from traceback import format_exception
from typing import Any, Literal, NamedTuple, TypedDict
from unittest.mock import Mock
from uuid import UUID

import pytest
from pushonce import StepFailed, Steps
from pushonce.testing import FakeProxy
from pydantic import BaseModel, Field, computed_field, v1

SECRET = "4242-4242"


class Currency(Enum):
    EUR = "eur"


class Payment(BaseModel, strict=True, extra="forbid"):
    amount: Decimal = Field(validation_alias="in_amount", serialization_alias="outAmount")
    day: date

    @computed_field
    def year(self) -> int:
        return self.day.year


class OldPayment(v1.BaseModel):
    day: date = v1.Field(alias="Day")


@dataclass(frozen=True)
class Reference:
    id: UUID


@dataclass(frozen=True)
class Receipt(Reference):
    payments: list[Payment]
    previous: "Receipt | None" = None
    status: Literal["paid"] = field(default="paid", init=False)


class Price(NamedTuple):
    amount: Decimal
    currency: Currency


class Line(TypedDict):
    price: Price


PAYMENT = Payment(in_amount=Decimal("19.90"), day=date(2024, 2, 29))
RECEIPT = Receipt(UUID(int=1), [PAYMENT], Receipt(UUID(int=2), []))
VALUES = [
    (Any, None),
    (Any, {"z": 2**80, "a": [1.0, 0.1 + 0.2, "\ud800\0€"]}),
    (str, "x" * 70_000),
    (Payment, PAYMENT),
    (OldPayment, OldPayment(Day=date.min)),
    (Receipt, RECEIPT),
    (Reference | Receipt, RECEIPT),
    (Line, {"price": Price(Decimal("1.10"), Currency.EUR)}),
    (dict[int, set[date]], {1: {date.max}}),
    (dict[UUID, tuple[bytes, ...]], {UUID(int=3): (b"\xff", b"")}),
    (tuple[datetime, timedelta], (datetime(2024, 1, 1, tzinfo=timezone.utc), timedelta(days=1, microseconds=1))),
]


@pytest.mark.parametrize("value", [value for _, value in VALUES], ids=range(len(VALUES)))
def test_every_run_gets_the_same_value(message, value):
    for work in lambda _: value, pytest.fail:
        assert repr(Steps(message.deliver()).do("charge", work)) == repr(value)


@pytest.mark.parametrize(("returns", "value"), VALUES[3:], ids=range(len(VALUES[3:])))
def test_a_signal_is_read_as_the_type_that_its_wait_names(returns, value):
    fake = FakeProxy()
    fake.signal("paid", value)
    assert repr(Steps(fake.deliver()).wait_for("paid", 1, returns=returns)) == repr(value)


def test_a_value_that_is_too_large_never_repeats_its_step(message):
    work = Mock(return_value=SECRET * 400_000)
    for _ in range(2):
        with pytest.raises(StepFailed) as raised:
            str(Steps(message.deliver()).do("charge", work))
        assert SECRET not in "".join(format_exception(raised.value))
    assert work.call_count == 1
