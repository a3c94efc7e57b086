import json
from types import SimpleNamespace

import pytest
from pushonce import PermanentFailure, once
from pushonce._transport import FAKE_RUNS
from pushonce.testing import FakeProxy
from pydantic import TypeAdapter


def report(handler):
    """Returns the errors of the steps, and that of the run."""
    headers, errors = FakeProxy().deliver(), []
    respond = FAKE_RUNS[headers["pushonce-steps"]]

    def spy(method, name, query, body):
        if method == "DELETE":
            errors.append(body.decode())
        elif body.startswith(b'{"step": null'):
            errors.append(json.loads(body)["error"])
        return respond(method, name, query, body)

    FAKE_RUNS[headers["pushonce-steps"]] = spy
    with pytest.raises((LookupError, ValueError, PermanentFailure)):
        once(handler)(SimpleNamespace(method="POST", headers=headers))
    return errors


def place(function):
    return f" (test_errors.py:{function.__code__.co_firstlineno})"


@pytest.mark.parametrize(
    "work",
    [
        lambda _: {}["total"],
        lambda _: json.loads("in the standard library"),
        lambda _: TypeAdapter(int).validate_python("in an installed package"),
        lambda _: eval("{}['without a file']"),
        lambda _: {}["ü" * 2000],
    ],
)
def test_an_error_ends_with_the_innermost_line_of_the_users_code(work):
    of_step, of_run = report(lambda step: step.do("charge", work))
    assert of_step == of_run and of_run.endswith(place(work)) and len(of_run.encode()) <= 500


def test_a_step_without_code_of_the_user_has_no_line():
    handler = lambda step: step.do("charge", {}.pop)  # noqa: E731
    of_step, of_run = report(handler)
    assert of_step.endswith("'") and of_run == of_step + place(handler)


@pytest.mark.parametrize("message", ["sku", "x" * 2000], ids=["short", "long"])
def test_an_uncaught_permanent_failure_has_its_remedy(message):
    handler = lambda step: step.do("ship", lambda _: {}[message], permanent=KeyError)  # noqa: E731
    [error] = report(handler)
    assert error.startswith(f"PermanentFailure: '{message[:3]}") and len(error) <= 500
    assert error.endswith(f"catch `PermanentFailure` (not the original class) and test its `type`{place(handler)}")
