import asyncio
import gc
import inspect
import json
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, timedelta
from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock, call

import pushonce
import pytest
from flask import Flask
from pushonce import PermanentFailure, dead_letter, once
from pushonce._effects import write_effect
from pushonce.testing import FakeProxy, may_fail, rehearse
from seeded import RANDOM, token_hex, token_urlsafe, uuid4

pytestmark = pytest.mark.extended


class Refused(Exception):
    pass


class Busy(Exception):
    pass


class Shop:
    def __init__(self):
        self.calls, self.keys = [], set()

    def reset(self):
        self.calls.clear()
        self.keys.clear()

    def call(self, effect, key=None):
        if key is None or key not in self.keys:
            self.keys.add(key)
            self.calls.append(effect)


shop = Shop()


def do(step, name, **options):
    return step.do(name, lambda id: shop.call(name, id), **options)


def refuse(_):
    raise Refused("no such street")


def call_carrier(id):
    may_fail(Busy("try later"))
    shop.call("ship", id)


@pytest.fixture(autouse=True)
def without_routes(monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PUSHONCE_LOCAL", raising=False)


@pytest.fixture(autouse=True)
def seed():
    RANDOM.seed(0)


def play(handler, **options):
    app = Flask(__name__)
    app.post("/orders")(once(handler))
    return rehearse(app, "/orders", {"id": "po-1"}, **{"effects": shop.calls, "reset": shop.reset} | options)


def story(handler, **options):
    with pytest.raises(AssertionError) as raised:
        play(handler, **options)
    return str(raised.value)


def unused_id(step):
    step.do("charge", lambda _: shop.call("charge"))


def random_key(step):
    step.do("charge", lambda _: shop.call("charge", uuid4()))


def effect_outside_step(step):
    shop.call("mail")
    do(step, "charge")


def early_return(step):
    if "save" not in shop.calls:
        do(step, "save")
        do(step, "charge")


def variable_set_in_step(step):
    order = {"charge": None}
    step.do("charge", lambda _: order.update(charge="ch-1"))
    step.do("mail", lambda id: shop.call(f"mail {order['charge']}", id))


def missing_variable(step):
    order = {}
    step.do("charge", lambda _: order.update(charge="ch-1"))
    step.do("mail", lambda id: shop.call(f"mail {order['charge']}", id))


def random_name(step):
    step.do(f"charge-{uuid4()}", lambda id: shop.call("charge", id))


def random_row(step):
    step.do("save", lambda _: shop.call(f"save {uuid4()}"))


def numbered_row(step):
    step.do("save", lambda _: shop.call(f"save {len(shop.calls)}"))


def swallowed_error(step):
    def ship(id):
        with suppress(Busy):
            call_carrier(id)

    step.do("ship", ship)


def swallowed_error_without_steps(step):
    with suppress(Busy):
        call_carrier(step.run.effect_id)


def permanent_for_providers_error(step):
    step.do("ship", call_carrier, permanent=Busy)


def refund_for_any_error(step):
    do(step, "charge")
    try:
        do(step, "ship")
    except Exception:
        do(step, "refund")
        raise


def ignored_error(step):
    with suppress(Exception):
        do(step, "charge")


def rejected_for_any_error(step):
    try:
        do(step, "charge")
    except Exception:
        return dead_letter("no charge")


def permanent_for_any_error(step):
    do(step, "charge", permanent=Exception)


def changing_condition(step):
    do(step, "update" if shop.calls else "insert")


def reused_name(step):
    for _ in range(2):
        do(step, "mail")


def original_class_caught(step):
    with suppress(Refused):
        step.do("ship", refuse, permanent=Refused)


@pytest.mark.parametrize(
    ("handler", "history", "remedy"),
    [
        (unused_id, "a crash during `charge`,\n  these effects were extra:\n    charge\n", "the step's id as its"),
        (random_key, "a crash during `charge`,\n  these effects were extra:\n    charge\n", "not a random one"),
        (effect_outside_step, "a crash before `charge`,\n  these effects were extra:\n    mail\n", "a step of its own"),
        (early_return, "a crash before `charge`,\n  these effects were missing:\n    charge\n", "or return early"),
        (variable_set_in_step, "a crash before `mail`,\n  these effects were extra:\n    mail None\n", "used other values"),
        (missing_variable, "`mail`,\n  the event ended as failed: KeyError: 'charge' (test_", "set no variable"),
        (random_name, "without a fault, only one of two runs had the step `charge-", "must be the same in each run"),
        (random_row, "a crash during `save`,\n  these effects were extra:\n    save <random>\n", "a unique row"),
        (numbered_row, "a crash during `save`,\n  these effects were extra:\n    save 1\n", "a unique row"),
        (swallowed_error, "a provider's transient error at `ship`,\n  these effects were missing:\n    ship\n", "was lost"),
        (swallowed_error_without_steps, "after a provider's transient error,\n", "was lost"),
        (permanent_for_providers_error, "error at `ship`,\n  the event ended as failed", "must not count as permanent"),
        (refund_for_any_error, "failure of `ship`,\n  these effects were extra:\n    refund\n", "for a final one"),
        (rejected_for_any_error, "`charge`,\n  the event ended as dead-lettered: no charge", "only if no retry can help"),
        (permanent_for_any_error, "a transient failure of `charge`", "must not count as permanent"),
        (changing_condition, "the handler's end,\n  these effects were extra:\n    update\n", "ran other steps"),
        (reused_name, "the handler has already used its name", "name each step by its item's id"),
        (original_class_caught, "ended as failed: PermanentFailure: no such street", "catch `PermanentFailure`"),
        (lambda: shop.call("mail"), "a crash at the handler's end", "`step.run.effect_id`"),
        (lambda step: step.do("load", str) and None, "nothing to compare", "pass a function as `effects`"),
        (lambda: dead_letter("no street"), "nothing to compare", "dead-lettered: no street"),
    ],
)
def test_the_first_story_has_the_mistake_and_its_remedy(handler, history, remedy):
    first = "".join(story(handler).split("\n\n")[:2])
    assert history in first and remedy in first


@pytest.mark.basic
def test_a_story_names_only_the_first_effects():
    assert story(lambda step: step.do("mail", lambda _: shop.calls.extend("gfedcba"))) == (
        "the rehearsal failed in 1 of 6 histories:\n\nafter a crash during `mail`,\n  these effects were extra:\n"
        "    a\n    b\n    c\n    d\n    e\n    and 2 more\n"
        "  Work that is interrupted runs again. Give the provider the step's id as its idempotency key, or "
        "`step.run.effect_id` outside steps, and not a random one. Guard a database write with a unique row. If the "
        "effect can't have a key, `tolerate` it."
    )


def test_an_effect_gets_only_one_story():
    def order(step):
        shop.call("mail")
        unused_id(step)

    assert story(order).count("\n\n") == 1
    assert story(lambda step: unused_id(step) or swallowed_error(step)).count("\n\n") == 2


def test_the_result_has_the_steps_and_the_effects():
    def order(data, step):
        step.do("charge", lambda id: shop.call({"charge": [data["id"]], "key": len(id)}, id))
        step.sleep("rest", 86_400)
        step.do("mail", lambda id: shop.call(f"mail {id}", id))

    result = play(order)
    shop.calls[0]["charge"].clear()
    shop.reset()
    assert (result.steps, result.histories, result.is_sampled) == (["charge", "rest", "mail"], 10, False)
    assert result.effects[0] == {"charge": ["po-1"], "key": 64} and len(result.effects) == 2


def test_a_handler_without_steps_gets_a_crash_at_its_end():
    histories = []

    def order(step):
        histories.append(step.run.history)
        shop.call("charge", step.run.effect_id)

    result = play(order)
    assert (result.steps, result.histories, histories) == ([], 3, ["fresh", "fresh", "fresh", "unknown", "fresh"])


@pytest.mark.parametrize(("ship", "effects"), [(refuse, ["charge", "refund"]), (str, ["charge"])])
def test_compensation_for_a_permanent_failure_passes(ship, effects):
    def order(step):
        do(step, "charge")
        try:
            step.do("ship", ship, permanent=Refused)
        except PermanentFailure as failure:
            if failure.type == "Refused":
                do(step, "refund")
            return dead_letter("not shipped")

    assert play(order).effects == effects


def test_a_providers_transient_error_must_not_be_permanent():
    def order(step, permanent):
        try:
            step.do("ship", call_carrier, permanent=permanent)
        except PermanentFailure:
            do(step, "refund")

    text = story(lambda step: order(step, Busy))
    assert "extra:\n    refund\n" in text and "only final errors" in text
    assert play(lambda step: order(step, Refused)).histories == 7


@pytest.mark.parametrize("place", ["async", "thread"])
def test_each_call_of_may_fail_raises_once_in_one_history(place):
    raised = []

    def request(name):
        try:
            may_fail(Busy)
        except Busy:
            raised.append(name)
            raise

    async def order(step):
        async def ship(id):
            for name in "label", "pickup":
                await asyncio.sleep(0)
                request(name) if place == "async" else pool.submit(request, name).result()
            shop.call("ship", id)

        await step.do("ship", ship)

    with ThreadPoolExecutor(1) as pool:
        assert play(order, reset=lambda: request("reset") or shop.reset()).histories == 8
    request("afterwards")
    assert raised == ["label", "pickup"]


def test_the_calls_of_may_fail_are_sampled():
    assert play(lambda step: step.batch("ship", range(20), lambda _, id: call_carrier(id), key=int) and None).histories == 15
    assert play(lambda step: step.do("ship", lambda id: [call_carrier(id) for _ in range(20)]) and None).histories == 11


def draw_code():
    return RANDOM.randrange(100_000, 1_000_000)


def assert_value_is_traced(draw, form):
    def invite(step, token):
        for name in "account", "mail":
            step.do(name, lambda id, name=name: shop.call(form(name, token), id))

    extra, missing = story(lambda step: invite(step, draw())).split("these effects were ")[1:]
    assert "mail" in extra and "<random>" in extra and "with the value of" not in extra
    assert re.search("mail.*, with the value of: .*account", missing) and "used other values" in missing
    assert "<" not in str(play(lambda step: invite(step, step.do("token", lambda _: draw()))).effects)


def in_long_suite(*values):
    return [pytest.param(value, marks=pytest.mark.long) for value in values]


@pytest.mark.parametrize("draw", [uuid4, *in_long_suite(token_urlsafe, token_hex, draw_code)])
@pytest.mark.parametrize(
    "form",
    [
        lambda name, token: f"{name} {token}",
        *in_long_suite(
            lambda name, token: (name, token),
            lambda name, token: {"kind": name, "token": token},
            lambda name, token: SimpleNamespace(kind=name, token=token),
            lambda name, token: Mail([name, token]),
        ),
    ],
)
def test_a_random_value_must_be_the_same_in_each_effect(draw, form):
    assert_value_is_traced(draw, form)


def test_a_short_token_without_a_digit_is_a_random_value():
    # A rare token has neither a digit nor a capital, so the second character is always a capital here.
    assert_value_is_traced(lambda: re.sub(r"\d|(?<=^.).", "X", token_urlsafe(8)), "{} {}".format)


@pytest.mark.parametrize(
    ("draw", "form"),
    [
        (uuid4, lambda name, token: f"{name} user:{token}"),
        (draw_code, lambda name, token: json.dumps({"kind": name, "token": token}, separators=(",", ":"))),
        (uuid4, lambda name, token: f"mail Your token is {token}." if name == "mail" else f"account {token}"),
    ],
    ids=["prefix", "compact JSON", "full stop"],
)
def test_punctuation_is_not_part_of_a_random_value(draw, form):
    assert_value_is_traced(draw, form)


def test_an_alert_may_have_the_random_value_of_another_effect():
    def order(step):
        step.allow_skip("alert")
        token = step.do("token", lambda _: str(uuid4()))
        try:
            step.do("ship", lambda id: shop.call(f"ship {token}", id))
        except Exception:
            step.do("alert", lambda id: shop.call(f"alert {token}", id))
            raise

    assert play(order).steps == ["token", "ship"]


def test_an_effect_is_not_tolerated_for_sharing_a_random_value():
    def order(step):
        token = step.do("token", lambda _: str(uuid4()))
        for name in "account", "charge":
            step.do(name, lambda _, name=name: shop.call(f"{name} {token}"))

    repeat = "during `charge`,\n  these effects were extra:\n    charge <random>, with the value of: account <random>\n"
    assert repeat in story(order, tolerate="account")
    assert play(order, tolerate=["account", "charge"]).steps == ["token", "account", "charge"]


@pytest.mark.parametrize("form", [lambda time: time, repr, str, datetime.isoformat, datetime.time, datetime.timestamp])
def test_a_time_is_not_taken_for_a_random_value(form):
    times = (datetime(2030, 1, 1) + timedelta(microseconds=number) for number in count(123_456))
    text = story(lambda step: step.do("mail", lambda id: shop.call(("mail", uuid4(), form(next(times))), id)))
    assert "a second run differed" in text and "Leave times and short random values out" in text


@pytest.mark.filterwarnings("error")
def test_masked_values_are_noted(capsys):
    play(lambda step: do(step, "mail"))
    assert "masked" not in capsys.readouterr().err
    play(lambda step: step.do("mail", lambda id: shop.call(f"mail {uuid4()}", id)))
    assert "random values, which the rehearsal has masked" in capsys.readouterr().err


def test_a_reset_that_forgets_a_fake_is_refused():
    shop.reset()
    assert "after a later `reset` differ" in story(lambda step: do(step, "mail"), reset=lambda: None)
    # A seeded row may have a random id, and the function may fail until the handler has run.
    play(lambda step: do(step, "mail"), reset=lambda: shop.reset() or shop.call(f"user {uuid4()}"))
    play(lambda step: do(step, "mail"), effects=lambda: [shop.calls[0]])


def test_accepted_and_at_most_once_steps_may_be_missing():
    def order(step):
        step.accept_failure("track")
        with suppress(ConnectionError):
            do(step, "track")
        if step.do("text", lambda _: shop.call("text") or True, at_most_once=True) is None:
            do(step, "ask support")

    assert play(order, strict=True).effects == ["track", "text"]


def test_an_accepted_step_inside_a_finished_one_may_be_missing():
    def order(step):
        def prepare(_):
            step.accept_failure("track")
            with suppress(ConnectionError):
                do(step, "track")

        step.do("prepare", prepare)
        step.sleep("rest", 60)

    assert play(order).steps == ["prepare", "track", "rest"]


def test_an_alert_passes_if_it_may_be_skipped():
    def order(step):
        step.allow_skip("alert")
        try:
            do(step, "ship")
        except Exception:
            do(step, "alert")
            raise

    assert play(order).effects == ["ship"]


def test_a_crash_runs_no_except_block():
    caught = []

    def order(step):
        try:
            do(step, "ship")
        except Exception as error:
            caught.append(type(error))
            raise

    play(order)
    assert caught == [ConnectionError]


@pytest.mark.parametrize("tolerate", ["char", ["mail", "charge"]])
def test_a_tolerated_effect_may_repeat_only_with_its_step(tolerate):
    assert play(unused_id, tolerate=tolerate).effects == ["charge"]
    assert "a step of its own" in story(effect_outside_step, tolerate="mail")


@pytest.mark.parametrize("concurrency", [1, 4])
def test_a_large_fan_out_is_sampled(concurrency):
    def bill(step):
        step.batch("bill", range(30), lambda user, id: shop.call(f"bill {user}", id), key=int, concurrency=concurrency)

    result = play(bill)
    assert (len(result.steps), len(result.effects), result.histories, result.is_sampled) == (30, 30, 12, True)


@pytest.mark.parametrize("has_key", [True, False])
def test_parallel_steps_are_rehearsed(has_key):
    async def order(step):
        async def ship(id):
            await asyncio.sleep(0.005)
            shop.call("ship", id if has_key else None)

        await asyncio.gather(step.do("ship", ship), do(step, "mail"))

    if has_key:
        assert sorted(play(order).steps) == ["mail", "ship"]
    else:
        assert "extra:\n    ship\n  Work that is interrupted" in story(order)


def test_the_crash_of_a_step_whose_caller_is_cancelled_is_not_logged(caplog):
    async def order(step):
        ship = asyncio.create_task(step.do("ship", lambda id: asyncio.sleep(0.005, shop.call("ship", id))))
        try:
            await do(step, "mail")
            await ship
        finally:
            ship.cancel()

    play(order)
    gc.collect()
    assert caplog.messages == []


def test_each_value_of_a_signal_and_its_timeout_are_rehearsed():
    def order(step):
        do(step, {"yes": "ship", "no": "refund", None: "expire"}[step.wait_for("approved", 60)])

    result = play(order, signals=[("approved", "yes"), ("approved", "no")])
    assert (result.steps, result.effects) == (["approved", "ship", "refund", "expire"], ["ship"])
    assert result.effects_without_signals == ["expire"]
    assert "never waits for the signal `aproved`" in story(order, signals={"aproved": "yes"})


def test_a_mistake_after_a_timeout_is_found():
    def order(step):
        do(step, "ship") if step.wait_for("paid", 60) else unused_id(step)

    assert "after a crash during `charge`,\n" in story(order, signals={"paid": None})


def test_an_effect_that_depends_on_the_time_of_a_signal_is_found():
    def order(step):
        try:
            step.wait_for("paid", 60)
        except pushonce.Waiting as waiting:
            if "crash" not in str(waiting):
                shop.call("remind", step.run.effect_id)
            raise
        do(step, "ship")

    text = story(order, signals={"paid": None})
    assert "without a fault, with the signal `paid` before the event," in text and "when the signal arrives" in text


def test_a_signal_between_two_waits_needs_an_interim_wait():
    ends = set()

    def order(step, first="interim_wait"):
        is_paid = getattr(step, first)("paid", 60)
        if not is_paid:
            do(step, "remind")
            is_paid = step.wait_for("paid", 60)
        do(step, "ship" if is_paid else "expire")
        ends.add(tuple(shop.calls))

    result = play(order, signals={"paid": None})
    assert (result.steps, result.histories) == (["paid", "ship", "remind", "expire"], 7 + 11 + 11 + 2)
    assert ends == {("ship",), ("remind", "ship"), ("remind", "expire")}
    assert "waited for `paid` again" in story(lambda step: order(step, "wait_for"))


@pytest.mark.long
def test_an_endless_polling_loop_is_stopped():
    def poll(step):
        for round in range(10**9):
            do(step, f"poll-{round}")
            step.sleep(f"rest-{round}", 60)

    result = play(poll)
    assert (len(result.effects), result.is_sampled) == (30, True)


def test_a_later_retry_is_played_and_an_endless_one_fails():
    def order(step, attempts):
        if step.run.attempt < attempts:
            step.retry_after(60)
        do(step, "charge")

    assert play(lambda step: order(step, 3)).effects == ["charge"]
    assert "ended as failed" in story(lambda step: order(step, 99))


def test_events_signals_and_cancels_are_effects():
    def order(step):
        step.publish("announce", "orders", {"id": 1})
        step.signal("trials", 7, "paid")
        step.cancel("reminders", 7)

    assert play(order).effects == []
    for send, effect in [
        (lambda step: step.publish("announce", "orders", step.run.attempt), "publish {'data': 2, 'topic': 'orders'}"),
        (lambda step: step.signal("trials", step.run.attempt, "paid"), "signal {'consumer': 'trials', 'key': ['2']"),
        (lambda step: step.cancel("trials", step.run.attempt), "cancel {'consumer': 'trials', 'key': ['2']}"),
    ]:
        assert f"extra:\n    {effect}" in story(lambda step, send=send: send(step) and None)


def test_a_signal_or_a_cancel_that_a_retry_repeats_is_not_extra():
    def order(step):
        step.signal("trials", ("acme", 1), "paid", step.run.attempt)
        step.cancel("reminders", 1)
        step.do("tell", lambda _: step.signal("trials", 2, "paid"))
        step.sleep("rest", 60)
        step.signal("trials", 3, "paid")

    assert play(order).steps == ["tell", "rest"]


def test_the_tests_own_fake_gets_signals_again_afterwards():
    fake = FakeProxy()
    play(lambda step: step.do("tell", lambda _: pushonce.signal("trials", 7, "paid")) and None)
    pushonce.signal("trials", 8, "paid")
    assert [signal["key"] for signal in fake.signalled] == [["8"]]


def test_the_calls_of_a_mock_are_effects():
    api = Mock()
    api.mail.return_value = None
    order = lambda step: step.do("mail", lambda _: api.mail("ada", tags={"a": 1}))  # noqa: E731
    options = {"effects": lambda: api.mock_calls, "reset": api.reset_mock}
    assert play(order, tolerate="mail(", **options).effects == [call.mail("ada", tags={"a": 1})]
    assert "extra:\n    mail('ada', tags={'a': 1})\n" in story(order, **options)


@dataclass
class Mail:
    to: object


class Letter:
    def __init__(self, to):
        self.to, self.itself, self._connection = to, self, uuid4()


@pytest.mark.parametrize(
    ("build", "text"),
    [
        (lambda keys: ("mail", [keys], {"y", "x"}), "('mail', [{'a': 1, 'b': 2}], {'x', 'y'})"),
        (Mail, "Mail(to={'a': 1, 'b': 2})"),
        (Letter, "Letter(itself=..., to={'a': 1, 'b': 2})"),
        (lambda keys: SimpleNamespace(**keys), "SimpleNamespace(a=1, b=2)"),
        (lambda keys: call.mail.send(refuse, **keys), "mail.send(<function refuse>, a=1, b=2)"),
    ],
)
def test_the_text_of_an_effect_has_no_order_of_keys_and_no_address(build, text):
    assert write_effect(build({"a": 1, "b": 2})) == write_effect(build({"b": 2, "a": 1})) == text


def test_the_route_is_read_from_the_folder_or_the_given_file(tmp_path):
    routes = tmp_path / "routes.toml"
    routes.write_text('[[route]]\npath = "/other"\nat-most-once = true')
    assert play(ignored_error).effects == play(ignored_error, strict=False).effects == ["charge"]
    with pytest.raises(ValueError, match="has no route for /orders"):
        play(ignored_error, routes=routes)
    routes.write_text('[[route]]\npath = "/orders"\nconsumer = "orders"')
    assert "`timers` in the proxy" in story(lambda step: step.sleep("rest", 60))
    assert "no such topic" in story(lambda step: step.publish("announce", "orders", 1))


def test_an_at_most_once_route_may_lose_an_effect(tmp_path):
    (tmp_path / "routes.toml").write_text('[[route]]\npath = "/orders"\nconsumer = "orders"\nat-most-once = true')
    assert play(unused_id).effects == ["charge"]


def test_a_handler_may_rightly_do_nothing():
    assert play(lambda: None).effects == []
    assert play(lambda step: step.do("load", str) and None, effects=lambda: shop.calls).steps == ["load"]


def test_a_failed_clean_run_has_the_handlers_error():
    def order(data):
        return data["total"]

    with pytest.raises(AssertionError) as raised:
        play(order)
    error = f"KeyError: 'total' (test_rehearsal.py:{inspect.getsourcelines(order)[1] + 1})"
    assert str(raised.value) == f"the rehearsal failed: without a fault, the event ended as failed: {error}"
    assert isinstance(raised.value.__cause__, KeyError)
