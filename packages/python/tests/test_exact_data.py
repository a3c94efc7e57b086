from dataclasses import dataclass
from datetime import datetime, timezone
from decimal import Decimal
from types import SimpleNamespace

import pytest
from pushonce import once
from pushonce.testing import FakeProxy
from pydantic import BaseModel


@dataclass
class Order:
    amount: Decimal
    at: datetime


class Model(BaseModel):
    amount: Decimal
    at: datetime


def read(kind, body):
    seen = []

    def handler(data, step):
        seen.append(step.do("copy", lambda _: data))

    handler.__annotations__["data"] = kind
    once(handler)(request=SimpleNamespace(headers=FakeProxy(body).deliver(), method="POST"))
    return seen[0]


@pytest.mark.parametrize("kind", [Order, Model])
@pytest.mark.parametrize("at", ["2026-03-02T10:00:00.123456789Z", "2026-03-02T11:00:00.123456+0100"])
def test_a_decimal_and_a_time_are_exact_after_a_byte_order_mark(kind, at):
    order = read(kind, f'{{"amount": 1.000000000000000001, "at": "{at}"}}'.encode("utf-8-sig"))
    assert order.amount == Decimal("1.000000000000000001")
    assert order.at == datetime(2026, 3, 2, 10, 0, 0, 123456, timezone.utc)


def test_a_long_float_can_be_the_value_of_a_step():
    assert read(dict, b'{"share": 0.10000000000000001}') == {"share": 0.1}


def test_another_encoding_is_refused():
    with pytest.raises(Exception, match="not UTF-8"):
        read(dict, "{}".encode("utf-16"))
