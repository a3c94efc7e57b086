import asyncio
import gc
import sqlite3
import threading
import weakref
from contextlib import closing, suppress
from decimal import Decimal

import flask
import pytest
import requests
from pushonce import AsyncSteps, ItemResult, PermanentFailure, StepFailed, Steps, Waiting, dead_letter, once
from pushonce._transport import FAKE_RUNS
from pushonce.testing import FakeProxy, may_fail, rehearse
from waiting import DEADLINE

CONCURRENCY = {"sync": 1, "threads": 4, "async": 4}


class Declined(Exception):
    pass


@pytest.fixture(params=CONCURRENCY)
def batch(request):
    def batch(headers, items, work, **options):
        options = {"key": lambda item: item, "concurrency": batch.concurrency, "permanent": Declined, **options}
        if request.param == "async":
            return asyncio.run(AsyncSteps(headers).batch("bill", items, work, **options))
        return Steps(headers).batch("bill", items, work, **options)

    batch.concurrency = CONCURRENCY[request.param]
    return batch


def test_a_decline_is_a_result_and_a_retry_does_only_the_other_failures(batch, message):
    tried, down = [], {2, 5, 7}

    def bill(customer, _):
        tried.append(customer)
        if customer == 1:
            raise Declined("no funds")
        if customer not in down:
            return Decimal(customer)
        if customer == 7:
            raise StepFailed("not now")
        response = requests.Response()
        response.status_code = 503
        return response if customer == 5 else 1 / 0

    with pytest.raises(ZeroDivisionError if batch.concurrency == 1 else (ZeroDivisionError, StepFailed)):
        batch(message.deliver(), iter(range(20)), bill)
    down.clear()
    results = batch(message.deliver(), range(19, -1, -1), bill)
    assert sorted(tried) == sorted([*range(20), 2, 5, 7])
    declined = results.pop(-2)
    assert (declined.id, declined.value, declined.failure.type, str(declined.failure)) == (1, None, "Declined", "no funds")
    assert results == [ItemResult(id, Decimal(id)) for id in range(19, -1, -1) if id != 1]
    assert type(results[0].value) is Decimal and type(declined.failure) is PermanentFailure


def test_items_are_taken_as_needed_and_not_kept(batch):
    class Row:
        def __init__(self, id):
            self.id = id

    ended, refs = [], []

    def rows():
        for id in range(40):
            assert id - len(ended) < batch.concurrency
            row = Row(id)
            refs.append(weakref.ref(row))
            yield row
        gc.collect()
        assert sum(ref() is not None for ref in refs) <= 3 * batch.concurrency

    def decline(row, _):
        ended.append(row.id)
        raise Declined(row)

    assert len(batch(FakeProxy().deliver(), rows(), decline, key=lambda row: row.id)) == 40


def test_threads_run_at_once_while_a_cursor_stays_in_its_own():
    together = threading.Barrier(3, timeout=DEADLINE)
    with closing(sqlite3.connect(":memory:")) as db:
        rows = db.execute("values (1), (2), (3), (4), (5), (6)")
        step = Steps(FakeProxy().deliver())
        results = step.batch("bill", rows, lambda *_: together.wait(), key=lambda row: row[0], concurrency=3)
    assert [result.id for result in results] == [1, 2, 3, 4, 5, 6]


def test_a_batch_fails_if_its_threads_do():
    app = flask.Flask(__name__)
    app.teardown_appcontext(lambda _: threading.current_thread() is threading.main_thread() or 1 / 0)
    with app.app_context(), pytest.raises(ZeroDivisionError):
        Steps(FakeProxy().deliver()).batch("bill", range(20), lambda *_: None, key=int, concurrency=2)


def break_off():
    yield 1
    raise OSError


@pytest.mark.parametrize(
    ("items", "options", "error"),
    [
        (lambda: [1, "1", 2], {}, StepFailed),
        (lambda: [1, None, 2], {}, TypeError),
        (lambda: [1, 0, 2], {"key": lambda item: 1 // item}, ZeroDivisionError),
        (break_off, {}, OSError),
        (lambda: [2], {"concurrency": 0}, ValueError),
        (lambda: [2], {"permanent": "Declined"}, TypeError),
    ],
)
def test_a_mistake_in_the_items_fails_the_run(batch, items, options, error):
    fake = FakeProxy()
    with pytest.raises(error):
        batch(fake.deliver(), items(), lambda *_: None, **options)
    assert fake.outcome == "failed" and set(fake.ran) == set(fake.values) <= {"bill/1"}


@pytest.mark.parametrize("is_nested", [False, True])
def test_no_item_begins_while_the_store_is_down(batch, is_nested):
    fake = FakeProxy()
    headers = fake.deliver()
    respond = FAKE_RUNS[headers["pushonce-steps"]]
    FAKE_RUNS[headers["pushonce-steps"]] = lambda *call: (503, b"the store is down") if call[0] == "PUT" else respond(*call)

    def bill(customer, _):
        if is_nested:
            try:
                Steps(headers).do(f"mail/{customer}", str)
            except StepFailed as error:
                raise RuntimeError("the store is down") from error

    Steps(headers).accept_failure("bill")
    with pytest.raises((StepFailed, RuntimeError), match="the store is down"):
        batch(headers, range(20), bill)
    assert fake.outcome == "failed" and sum(name.startswith("bill") for name in fake.ran) <= batch.concurrency


def test_no_item_begins_after_a_step_that_needs_a_reset(batch):
    fake = FakeProxy(strict=True)
    with pytest.raises(StepFailed, match="pushonce reset"):
        batch(fake.deliver(), range(20), lambda *_: dead_letter("declined"))
    assert len(fake.ran) <= batch.concurrency


def test_a_later_retry_stops_the_batch_and_outranks_an_error(batch):
    fake = FakeProxy()
    headers, items = fake.deliver(), iter(range(20))
    with pytest.raises(Waiting):
        batch(headers, items, lambda item, _: Steps(headers).retry_after(60) if item else 1 / 0)
    assert fake.outcome == "waiting" and next(items) <= batch.concurrency + 1


def test_a_cancelled_batch_finishes_its_running_items_and_fails_the_run():
    async def handle():
        begun, gate = asyncio.Semaphore(0), asyncio.Event()

        async def bill(*_):
            begun.release()
            await gate.wait()

        task = asyncio.create_task(AsyncSteps(fake.deliver()).batch("bill", range(9), bill, key=int, concurrency=2))
        await begun.acquire()
        await begun.acquire()
        task.cancel()
        gate.set()
        with suppress(asyncio.CancelledError):
            await task
        assert task.cancelled() and sorted(fake.ran) == sorted(fake.values) == ["bill/0", "bill/1"]

    fake = FakeProxy()
    asyncio.run(handle())
    assert fake.outcome == "failed"


def test_a_handler_waits_for_a_batch_whose_next_item_is_slow():
    async def rows():
        for id in range(3):
            await asyncio.sleep(0.01)
            yield id

    async def handle():
        async with AsyncSteps(fake.deliver()) as step:
            task = asyncio.create_task(step.batch("bill", rows(), lambda item, _: item, key=int))
        return task.done()

    fake = FakeProxy()
    assert asyncio.run(handle()) and len(fake.values) == 3


@pytest.mark.parametrize("concurrency", [1, 3])
def test_a_nightly_billing_passes_the_rehearsal(concurrency):
    app, calls = flask.Flask(__name__), {}

    def bill(customer, id):
        may_fail(TimeoutError())
        if customer == 1:
            raise Declined
        calls[id] = f"bill {customer}"

    @app.post("/billing")
    @once
    def billing(step):
        results = step.batch("bill", range(4), bill, key=int, concurrency=concurrency, permanent=Declined)
        summary = f"{step.run.period}: declined {[result.id for result in results if result.failure]}"
        step.do("summary", lambda id: calls.setdefault(id, summary))

    rehearsed = rehearse(app, "/billing", period="2026-10-25", effects=calls.values, reset=calls.clear)
    assert sorted(rehearsed.effects) == ["2026-10-25: declined [1]", "bill 0", "bill 2", "bill 3"]


@pytest.mark.parametrize(("items", "words"), [([1, 2, 1], "two items"), (range(10_001), "10001 items")])
def test_a_list_is_checked_before_its_first_item(items, words):
    fake = FakeProxy()
    with pytest.raises(StepFailed, match=words):
        Steps(fake.deliver()).batch("bill", items, lambda item, id: None, key=lambda item: item)
    assert (fake.outcome, fake.ran) == ("failed", [])
