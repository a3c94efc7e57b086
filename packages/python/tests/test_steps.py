import asyncio
from unittest.mock import AsyncMock, Mock, call

import pytest
from pushonce import AsyncSteps, PermanentFailure, StepFailed, Steps, once
from pushonce._transport import FAKE_RUNS
from pushonce.testing import FakeProxy


@pytest.fixture(params=["sync", "async"])
def deliver(request, message):
    def deliver_async():
        step = AsyncSteps(message.deliver())
        return lambda name, work, *more, **options: asyncio.run(step.do(name, AsyncMock(side_effect=work), *more, **options))

    return deliver_async if request.param == "async" else lambda: Steps(message.deliver()).do


@pytest.mark.parametrize("name", ["charge", "a/b?failed#ü 100%", ".."])
def test_a_step_reruns_with_its_id_until_it_succeeds(deliver, name):
    work = Mock(side_effect=[OSError("ü" * 2000), 7])
    with pytest.raises(OSError):
        deliver()(name, work)
    assert [deliver()(name, work), deliver()(name, work)] == [7, 7]
    first, second = work.call_args_list
    assert first == second


def test_an_at_most_once_step_is_lost_not_repeated(deliver):
    work = Mock(side_effect=OSError)
    with pytest.raises(OSError):
        deliver()("mail", work, at_most_once=True)
    assert deliver()("mail", work, at_most_once=True) is None
    with pytest.raises(StepFailed):
        deliver()("mail", work)
    assert work.call_count == 1


@pytest.mark.parametrize("at_most_once", [False, True])
@pytest.mark.parametrize(
    ("error", "reason"),
    [(PermanentFailure(" sold\nout "), " sold\nout "), (LookupError("€" * 999), "€" * 333), (KeyError(), "KeyError")],
    ids=["raised", "long", "empty"],
)
def test_a_permanent_failure_is_the_same_in_every_run(deliver, error, reason, at_most_once):
    work = Mock(side_effect=error)
    for _ in range(2):
        with pytest.raises(PermanentFailure) as raised:
            deliver()("ship", work, at_most_once=at_most_once, permanent=LookupError)
        assert str(raised.value) == reason
    assert work.call_count == 1


class SoldOut(PermanentFailure):
    type = "stock"


@pytest.mark.parametrize("error", [KeyError("sku"), PermanentFailure("no"), SoldOut("no")], ids=repr)
@pytest.mark.parametrize("at_most_once", [False, True])
def test_a_permanent_failure_has_its_original_type_in_every_run(deliver, error, at_most_once):
    for cause in error, None:
        with pytest.raises(PermanentFailure) as raised:
            deliver()("ship", Mock(side_effect=error), at_most_once=at_most_once, permanent=LookupError)
        assert (type(raised.value), raised.value.type) == (PermanentFailure, type(error).__name__)
        assert raised.value.__cause__ is cause


def test_a_nested_permanent_failure_keeps_its_original_type(message):
    for _ in range(2):
        step = Steps(message.deliver())
        with pytest.raises(PermanentFailure) as raised:
            step.do("outer", lambda _, step=step: step.do("inner", lambda _: {}["sku"], permanent=KeyError))
        assert (raised.value.type, str(raised.value)) == ("KeyError", "'sku'")


def test_a_failure_of_an_older_release_has_no_type(monkeypatch):
    monkeypatch.setitem(FAKE_RUNS, "fake:spy", Mock(return_value=(422, b'{"message":"sold out"}')))
    with pytest.raises(PermanentFailure, match="sold out") as raised:
        Steps({"pushonce-steps": "fake:spy"}).do("ship", pytest.fail)
    assert raised.value.type is None


def test_allow_skip_ignores_the_response(monkeypatch):
    transport = Mock(return_value=(400, b"an older proxy"))
    monkeypatch.setitem(FAKE_RUNS, "fake:spy", transport)
    Steps({"pushonce-steps": "fake:spy"}).allow_skip("letter")
    asyncio.run(AsyncSteps({"pushonce-steps": "fake:spy"}).allow_skip("letter"))
    assert transport.call_args_list == [call("POST", "", "", b'{"step": "letter", "may_skip": true}')] * 2


def test_a_step_that_may_be_skipped_has_not_failed():
    fake = FakeProxy(strict=True)
    once(lambda step: step.allow_skip("letter"))(Mock(spec=["method", "headers"], headers=fake.deliver()))
    assert fake.outcome == "ran"


def test_trouble_with_the_proxy_is_never_permanent(deliver):
    with pytest.raises(StepFailed):
        deliver()("outer", Mock(side_effect=StepFailed), permanent=Exception)
    assert deliver()("outer", lambda _: 1) == 1


def test_a_step_after_its_run_does_not_begin(deliver):
    late, _ = deliver(), deliver()
    with pytest.raises(StepFailed, match="ended"):
        late("mail", pytest.fail)


def test_a_running_step_does_not_begin_again(message):
    step = Steps(message.deliver())
    with pytest.raises(StepFailed):
        step.do("mail", lambda _: step.do("mail", pytest.fail))


@pytest.mark.parametrize("wrong", [{"name": 1}, {"work": 1}, {"permanent": True}])
def test_a_wrong_argument_fails_before_the_work(wrong):
    fake = FakeProxy()
    with pytest.raises(TypeError):
        Steps(fake.deliver()).do(**{"name": "charge", "work": str} | wrong)
    assert fake.ran == []


def test_async_work_in_a_sync_step_is_not_recorded(message):
    step = Steps(message.deliver())
    for work in asyncio.sleep, lambda _: asyncio.sleep(0):
        with pytest.raises(TypeError, match="AsyncSteps"):
            step.do("charge", work, permanent=Exception)
    assert step.do("charge", lambda _: 1) == 1


@pytest.mark.parametrize("waits", [False, True])
def test_a_step_outlives_its_cancelled_caller(message, waits):
    begun, finished = asyncio.Event(), []

    async def charge(_):
        begun.set()
        await asyncio.sleep(0.05)
        finished.append(True)
        return 7

    async def handle(step):
        caller = asyncio.create_task(step.do("charge", charge))
        await begun.wait()
        caller.cancel()
        if waits:
            async with step:
                pass
            assert finished

    asyncio.run(handle(AsyncSteps(message.deliver())))
    assert Steps(message.deliver()).do("charge", pytest.fail) == 7


def test_a_timeout_inside_the_work_fails_the_step(message):
    with pytest.raises(asyncio.TimeoutError):
        asyncio.run(AsyncSteps(message.deliver()).do("charge", lambda _: asyncio.wait_for(asyncio.sleep(60), 0.01)))


def test_a_failure_is_reported_with_its_type(monkeypatch):
    transport = Mock(side_effect=[(201, b'{"id":"1"}'), StepFailed()])
    monkeypatch.setitem(FAKE_RUNS, "fake:spy", transport)
    with pytest.raises(OSError):
        Steps({"pushonce-steps": "fake:spy"}).do("mail", Mock(side_effect=OSError("ü" * 999)))
    transport.assert_called_with("DELETE", "mail", "", f"OSError: {'ü' * 495}".encode())


def test_the_fake_can_lose_a_checkpoint():
    fake = FakeProxy()
    fake.crash_during("charge")
    with pytest.raises(StepFailed):
        Steps(fake.deliver()).do("charge", str)
    step = Steps(fake.deliver())
    step.do("charge", str)
    assert (step.run.history, fake.ran, fake.values) == ("unknown", ["charge"] * 2, {"charge": fake.effect_id("charge")})


@pytest.mark.parametrize("is_async", [False, True])
def test_an_event_is_published_again_only_after_a_crash_and_under_the_same_id(is_async):
    fake = FakeProxy()

    def deliver():
        step = (AsyncSteps if is_async else Steps)(fake.deliver())
        sent = step.publish("announce", "orders", {"n": 2**70, "text": "ü"}, ordering_key="o1")
        return asyncio.run(sent) if is_async else sent

    fake.crash_during("announce")
    with pytest.raises(StepFailed):
        deliver()
    assert [deliver(), deliver()] == ["2", "2"]
    event = {"id": fake.effect_id("announce"), "topic": "orders", "data": {"n": 2**70, "text": "ü"}, "ordering_key": "o1"}
    assert fake.published == [event, event]


@pytest.mark.parametrize("message", ["real"], indirect=True)
@pytest.mark.parametrize(("event", "error"), [({}, "has no such topic"), (float("nan"), "can't be published")])
def test_an_event_that_is_not_published_fails_its_step(message, event, error):
    for _ in range(2):
        with pytest.raises(StepFailed, match=error):
            Steps(message.deliver()).publish("announce", "orders", event, ordering_key="o1")
