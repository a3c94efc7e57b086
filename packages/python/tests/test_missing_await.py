import asyncio
import gc
import inspect
import warnings
from functools import partial
from types import SimpleNamespace
from unittest.mock import create_autospec

import anyio
import pytest
from pushonce import AsyncSteps, StepFailed, Steps, once
from pushonce.testing import FakeProxy
from waiting import DEADLINE


@pytest.fixture(scope="module", autouse=True)
def collect_dropped_steps():
    """Otherwise they warn during some later test, which may treat warnings as errors."""
    yield
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", "coroutine .* was never awaited")
        gc.collect()


def deliver(handler, fake):
    return asyncio.run(once(handler)(request=SimpleNamespace(headers=fake.deliver(), method="POST")))


def test_sync_steps_in_an_async_handler_warn_at_import():
    async def orders(step: Steps):
        pass

    with pytest.warns(UserWarning, match="AsyncSteps"):
        once(orders)


def test_dropped_steps_run_in_order():
    done, fake = [], FakeProxy(strict=True)

    async def orders(step):
        for user in "ab":
            step.do(user, lambda _, user=user: done.append(user))
        await step.do("c", lambda _: step.do("inner", lambda _: done.append("inner")) is None)
        step.do("d", lambda _: done.append("d"))
        _held = step.batch("mail", "e", lambda user, _: done.append(user), key=str)

    deliver(orders, fake)
    assert (done, fake.outcome) == (["a", "b", "inner", "d", "e"], "ran")


async def loop_variable(step, send):
    for user in "abc":
        step.do(user, lambda _: send(user))  # noqa: B023


async def comprehension(step, send):
    [step.do(user, lambda _: send(user)) for user in "abc"]  # noqa: B023


async def changed_dict(step, send):
    mail = {"to": {}}
    for user in "ab":
        mail["to"]["name"] = user
        step.do(user, partial(send, mail))


async def changed_object(step, send):
    order = SimpleNamespace(state="paid")
    step.do("save", lambda _: send(order.state))
    order.state = "shipped"
    await step.do("ship", send)


async def truth_value(step, send):
    if step.do("check", lambda _: False):
        await step.do("ship", send)


async def comparison(step, send):
    if step.do("check", lambda _: "fraud") != "fraud":
        await step.do("ship", send)


async def unawaited_wait(step, send):
    if step.wait_for("paid", 0) is not None:
        await step.do("thanks", send)


async def pending_value(step, send):
    receipt = step.do("charge", send)
    step.do("mail", lambda _: send(receipt))


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize(
    "mistake",
    [loop_variable, comprehension, changed_dict, changed_object, truth_value, comparison, unawaited_wait, pending_value],
)
def test_a_step_that_would_do_other_work_fails_before_it(mistake):
    fake = FakeProxy()

    async def orders(step):
        await mistake(step, lambda *_: None)

    with pytest.raises(TypeError, match="write `await`"):
        deliver(orders, fake)
    assert (fake.ran, fake.outcome) == ([], "failed")


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("is_awaited_later", [False, True])
def test_an_assigned_step_runs_once_and_before_the_next(is_awaited_later):
    async def orders(step):
        receipt = step.do("charge", lambda _: 7)
        await step.do("mail", str)
        assert not is_awaited_later or await receipt == 7

    fake = FakeProxy(strict=True)
    deliver(orders, fake)
    assert (fake.ran, fake.outcome) == (["charge", "mail"], "ran")


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("pauses", [False, True])
def test_tasks_over_a_loop_variable_never_do_another_items_work(pauses):
    sent = []

    async def orders(step):
        tasks = []
        for user in "abc":
            tasks.append(asyncio.create_task(step.do(user, lambda id: sent.append((id, user)))))  # noqa: B023
            if pauses:
                await asyncio.sleep(0)
        assert all(map(repr, tasks))
        await asyncio.gather(*tasks)

    fake = FakeProxy()
    with pytest.raises(TypeError, match="user=user"):
        deliver(orders, fake)
    assert all(id == fake.effect_id(user) for id, user in sent)


def test_parallel_steps_may_share_a_counter():
    async def orders(step):
        count = 0

        def work(_):
            nonlocal count
            count += 1

        await asyncio.gather(*(step.do(name, work) for name in "abc"))
        assert count == 3

    deliver(orders, FakeProxy())


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("hold", [lambda _: None, lambda sleep: sleep, asyncio.ensure_future])
def test_no_step_overtakes_a_sleep(hold):
    async def trial(step):
        step.do("welcome", str)
        _held = hold(step.sleep("trial", 3 * 86_400))
        await step.do("reminder", str)

    fake = FakeProxy()
    deliver(trial, fake)
    assert (fake.ran, fake.outcome, fake.sleeping_for) == (["welcome"], "waiting", 3 * 86_400)
    deliver(trial, fake)
    assert (fake.ran, fake.outcome) == (["welcome", "reminder"], "ran")


def test_the_failure_of_a_dropped_step_fails_the_run_even_if_a_later_call_is_caught():
    async def orders(step):
        step.do("charge", lambda _: 1 / 0)
        with pytest.raises(StepFailed, match="an earlier step"):
            await step.do("mail", str)

    fake = FakeProxy()
    with pytest.raises(ZeroDivisionError):
        deliver(orders, fake)
    assert fake.ran == ["charge"]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
def test_a_pending_step_is_a_coroutine_to_asyncio_anyio_and_mocks():
    async def orders(step):
        together = asyncio.Event()
        await asyncio.gather(step.do("a", lambda _: together.wait()), step.do("b", lambda _: together.set()))
        await asyncio.wait_for(step.do("c", str), DEADLINE)
        for next_done in asyncio.as_completed([step.do(name, str) for name in "de"]):
            await next_done
        async with anyio.create_task_group() as group:
            group.start_soon(step.do, "f", str)
        closed = step.do("never", str)
        assert inspect.iscoroutine(closed)
        closed.close()
        await create_autospec(AsyncSteps, instance=True).sleep("trial", 1)

    fake = FakeProxy()
    deliver(orders, fake)
    assert sorted(fake.ran) == list("abcdef")


def test_two_waits_at_once_are_still_refused():
    async def collect(step):
        results = await asyncio.gather(step.wait_for("yes", 60), step.wait_for("no", 60), return_exceptions=True)
        assert any(isinstance(result, StepFailed) for result in results)

    deliver(collect, FakeProxy())
