"""The programs and commands of the guide and of the clients' page, as they are printed."""

import os
import re
import shlex
import socket
import subprocess
from contextlib import contextmanager

import pytest
from ports import free_port
from service import NPM, PROJECT, WHEEL
from waiting import DEADLINE, wait_until

pytestmark = pytest.mark.extended


def find_samples(page, language):
    samples = re.findall(rf"```{language}\n(.*?)```", (PROJECT / "docs" / page).read_text(), re.DOTALL)
    assert samples
    return samples


def find_sample(page, language, text=""):
    return next(sample for sample in find_samples(page, language) if text in sample)


@pytest.fixture
def folder(request):
    # Below the project, so that Node.js finds its packages.
    folder = PROJECT / re.sub(r"\W", "_", request.node.name)
    folder.mkdir()
    (folder / "routes.toml").write_text(find_sample("any-language.md", "toml"))
    return folder


def run(folder, *command, **options):
    ended = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False, **options)
    return ended.returncode, ended.stdout + ended.stderr


@contextmanager
def serving(folder, *command):
    port = free_port()
    log = folder / "log"
    with log.open("w") as output:
        process = subprocess.Popen(command, cwd=folder, env=os.environ | {"PORT": str(port)}, stdout=output, stderr=output)
    try:
        wait_until(lambda: process.poll() is not None or f"listening on 127.0.0.1:{port}" in log.read_text())
        assert process.poll() is None, log.read_text()
        wait_until(lambda: "proxy" in command or f"send requests to http://127.0.0.1:{port}/" in log.read_text())
        yield log
    finally:
        process.terminate()
        process.wait(DEADLINE)
    assert not (folder / ".pushonce-run").exists()


def push_twice(folder):
    command = find_sample("any-language.md", "sh", "--times").splitlines()[1]
    status, output = run(folder, *shlex.split(command, comments=True))
    assert (status, [line.split() for line in output.splitlines()]) == (0, [["200", "ran"], ["204", "duplicate"]])


def test_the_flask_app_runs_by_the_procfile_and_the_commands_find_it(folder):
    (folder / "app.py").write_text(find_sample("any-language.md", "python"))
    procfile = find_sample("deploy-any-language.md", "procfile").removeprefix("web: ")
    with serving(folder, "sh", "-c", procfile.replace("gunicorn", "python -m gunicorn")) as log:
        push_twice(folder)
        wait_until(lambda: "mailing po-1" in log.read_text())

        (folder / "order.json").write_text('\ufeff{"id": "po-1"}')
        status, output = run(folder, WHEEL, "push", "/orders", "--file", "order.json")
        assert status == 0 and "204 duplicate" in output
        listing = re.search("`(pushonce list.*?)`", output)[1]
        assert "orders:po-1" in run(folder, *listing.split())[1]
        assert run(folder, WHEEL, "reset", "orders:po-1")[0] == 0
        assert run(folder, WHEEL, "push", "/orders", "--file", "-", input='{"id": "po-1"}') == (0, "200 ran\n")

        assert run(folder, WHEEL, "push", "/orders", '{"id": 7}')[0] == 1
        assert "`id`: expected str, not int" in run(folder, WHEEL, "failures")[1]
        assert "expected str" in run(folder, WHEEL, "replay", "--all")[1]
        # The local service has another store.
        (folder / "other.db").touch()
        assert "no service" in run(folder, WHEEL, "replay", "--all", "--store", "sqlite://other.db")[1]
    assert "no `pushonce run` is serving" in run(folder, WHEEL, "push", "/orders")[1]


def test_push_sends_a_command_of_slack_as_a_form(folder, monkeypatch):
    monkeypatch.setenv("SLACK_SECRET", "secret")
    (folder / "app.py").write_text(find_sample("any-language.md", "python"))
    route = 'path = "/orders"\nconsumer = "commands"\nsender = "slack"\nsecret-from = "SLACK_SECRET"\n'
    (folder / "routes.toml").write_text(f"[[route]]\n{route}deferred = true\ndefer-commands = true")
    with serving(folder, WHEEL, "run", "--", "python", "-m", "gunicorn", "app:app") as log:
        assert run(folder, WHEEL, "push", "/orders", "command=/build&trigger_id=1&id=po-7")[0] == 0
        wait_until(lambda: "mailing po-7" in log.read_text())


def test_the_express_app_runs(folder):
    (folder / "app.mts").write_text(find_sample("any-language.md", "ts"))
    assert run(folder, "tsc", "--strict", "--skipLibCheck", "--module", "node16", "--types", "node", "app.mts") == (0, "")
    with serving(folder, NPM, "run", "--", "node", "app.mjs") as log:
        push_twice(folder)
    assert log.read_text().count("mailing po-1") == 1


def test_the_order_guide_passes_the_python_unit_tests(folder):
    (folder / "app.py").write_text(find_sample("order.md", "python"))
    (folder / "routes.toml").write_text(find_sample("order.md", "toml") + find_sample("testing.md", "toml"))
    samples = find_samples("testing.md", "python")
    for index, sample in enumerate(samples):
        (folder / f"test_{index}.py").write_text(sample)
    status, output = run(folder, "python", "-m", "pytest")
    assert status == 0 and f"{len(samples)} passed" in output, output


def test_the_typescript_unit_tests_pass(folder):
    (folder / "routes.toml").write_text(find_sample("testing.md", "toml"))
    for sample in find_samples("testing.md", "ts"):
        (folder / "test.mts").write_text(sample)
        options = ["--strict", "--skipLibCheck", "--module", "node16", "--target", "es2022", "--types", "node"]
        assert run(folder, "tsc", *options, "test.mts") == (0, "")
        assert run(folder, "node", "test.mjs") == (0, "")


def test_the_daily_loop_says_what_is_ignored_and_what_hangs(folder):
    (folder / "app.py").write_text(find_sample("any-language.md", "python"))
    (folder / ".env").write_text("PUSHONCE_STORE=postgres://app:pa55@db.invalid/shop\n")
    with serving(folder, WHEEL, "run", "--", "python", "-m", "gunicorn", "app:app") as log:
        assert "`PUSHONCE_STORE` in .env is ignored" in log.read_text() and "pa55" not in log.read_text()
        assert "has changed" not in log.read_text()
        (folder / "routes.toml").write_text("")
        wait_until(lambda: "routes.toml has changed" in log.read_text())

    (folder / "routes.toml").write_text(find_sample("any-language.md", "toml"))
    # As a server that reloads, it takes connections and has no worker.
    with socket.create_server(("127.0.0.1", 0)) as app:
        to = f"http://127.0.0.1:{app.getsockname()[1]}"
        command = [WHEEL, "push", "/orders", '{"id": "po-1"}']
        with (
            serving(folder, WHEEL, "proxy", "--to", to, "--store", "sqlite://other.db"),
            subprocess.Popen(command, cwd=folder, stderr=subprocess.PIPE) as push,
        ):
            assert b"still waiting for the response" in push.stderr.readline()
            wait_until(lambda: "running" in run(folder, WHEEL, "show", "orders:po-1")[1])
            app.close()
