"""The Python and Node.js examples, with the commands of their README."""

import shutil

import pytest
from service import NPM, PROJECT, WHEEL
from test_manual import run, serving

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    ("language", "cli", "start", "test", "passed"),
    [
        ("python", WHEEL, "python -m flask run", "python -m pytest", "1 passed"),
        ("node", NPM, "node server.ts", "node --test", "pass 1"),
    ],
    ids=["python", "node"],
)
def test_an_example_passes_its_rehearsal_and_runs_an_order_once(language, cli, start, test, passed):
    folder = shutil.copytree(PROJECT / "examples" / language, PROJECT / f"example_{language}")
    status, output = run(folder, *test.split())
    assert status == 0 and passed in output, output
    with serving(folder, cli, "run", "--", *start.split()) as log:
        status, output = run(folder, cli, "push", "/orders", '{"id": "po-1", "cents": 1999}', "--times", "2")
        assert (status, output.split()) == (0, ["200", "ran", "204", "duplicate"])
    assert [log.read_text().count(line) for line in ("charging po-1 1999", "mailing payment-po-1")] == [1, 1]
