import socket

import pytest
from pushonce import NotGuarded, Run, StepFailed, Steps, dead_letter, require_guard


def test_the_run_describes_each_attempt(message):
    first, second = require_guard(message.deliver()), Steps(message.deliver()).run
    assert (first.attempt, first.history, second.attempt, second.history) == (1, "fresh", 2, "failed")
    assert first.effect_id == second.effect_id and len(first.effect_id) == 64
    assert first.fence < second.fence


def test_only_a_replay_is_marked(message):
    runs = [require_guard(message.deliver(replay=replay)) for replay in [False, True, False]]
    assert [(run.attempt, run.is_replay) for run in runs] == [(1, False), (2, True), (3, False)]


def test_a_run_is_no_replay_by_default():
    assert Run(effect_id=None, attempt=None, history=None, fence=None).is_replay is False


# The guard check only parses these URLs.
@pytest.mark.parametrize("authority", ["127.0.0.1:80", "127.1.2.3:1", "[::1]:1", "0.0.0.0:1", "[::]:1", "192.0.2.1:3001"])
def test_what_local_allows_is_accepted(authority, monkeypatch):
    monkeypatch.setenv("PUSHONCE_LOCAL", "192.0.2.1:3001")
    assert require_guard({"Pushonce-Steps": f"http://{authority}/runs/a-1"}).attempt is None


def test_other_urls_are_rejected(monkeypatch):
    monkeypatch.setenv("PUSHONCE_LOCAL", "192.0.2.1:3001")
    authorities = ["192.0.2.1:1", "192.0.2.2:3001", "127.0.0.1.invalid:1", "127.0.0.1:1@a.invalid", "127.0.0.1:99999"]
    urls = [f"http://{authority}/runs/a" for authority in authorities]
    urls += [f"http://127.0.0.1:1/{path}" for path in ["admin", "runs/..", "runs/a?", "runs/a\n"]]
    for url in ["", "fake:1", *urls]:
        with pytest.raises(NotGuarded):
            require_guard({"pushonce-steps": url})


def test_without_the_proxy_no_step_begins():
    with pytest.raises(StepFailed, match="missing"):
        Steps({})
    with socket.socket() as closed, pytest.raises(StepFailed, match="does not respond"):
        closed.bind(("127.0.0.1", 0))
        Steps({"pushonce-steps": f"http://127.0.0.1:{closed.getsockname()[1]}/runs/a"}).do("charge", pytest.fail)


def test_any_reason_is_a_valid_header():
    for reason, header in {" 5% off:\r\nü ": "5%25 off:%0D%0A%C3%BC", "": "rejected", "€" * 999: "%E2%82%AC" * 333}.items():
        assert dead_letter(reason) == {"pushonce-dead-letter": header}
