"""Checked by mypy and pyright against the installed package, and never run.

Each value is assigned first, so that the expected type is no hint.
"""

from concurrent.futures import Future
from datetime import datetime
from decimal import Decimal

import stripe
from pushonce import AsyncSteps, ItemResult, Steps, once
from typing_extensions import assert_type


async def quote(id: str) -> Decimal:
    return Decimal(len(id))


async def price(item: str, id: str) -> Decimal:
    return Decimal(item)


def publish(id: str) -> "Future[str]":
    return Future()


@once
def orders(data: stripe.Event, step: Steps) -> None:
    value_1 = step.do("now", lambda id: datetime.now())
    assert_type(value_1, datetime)
    value_2 = step.do("announce", publish)
    assert_type(value_2, str)
    value_3 = step.do("mail", lambda id: len(id), at_most_once=True)
    assert_type(value_3, int | None)
    value_4 = step.do("charge", lambda id: stripe.PaymentIntent.retrieve(data.id))
    assert_type(value_4, stripe.PaymentIntent)
    billed = step.batch("bill", ["a"], lambda item, id: Decimal(item), key=lambda item: len(item))
    assert_type(billed, list[ItemResult[int, Decimal]])
    announced = step.batch("tell", [1], lambda item, id: publish(id), key=str)
    assert_type(announced[0].value, str | None)
    step.do("print", lambda id: print(id))


@once
async def quotes(step: AsyncSteps) -> None:
    value_6 = await step.do("a", quote)
    assert_type(value_6, Decimal)
    value_7 = await step.do("b", lambda id: quote(id))
    assert_type(value_7, Decimal)
    value_8 = await step.do("c", lambda id: Decimal(id))
    assert_type(value_8, Decimal)
    value_9 = await step.do("d", lambda id: quote(id), at_most_once=True)
    assert_type(value_9, Decimal | None)
    quoted = await step.batch("e", ["a"], price, key=lambda item: item)
    assert_type(quoted, list[ItemResult[str, Decimal]])
    counted = await step.batch("f", ["a"], lambda item, id: len(item), key=str)
    assert_type(counted[0].value, int | None)
