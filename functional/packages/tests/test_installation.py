"""What the packages install, and the npm package's own tests."""

import json
import re
import shutil
import subprocess
from importlib import metadata, resources

import pytest
from service import NPM, PROJECT, WHEEL

# These need libraries from npm, or are mostly rehearsals.
EXTENDED_NODE_TESTS = {"express", "libraries", "once", "rehearsal", "reports", "together"}
NODE_TESTS = sorted(file.name.removesuffix(".test.mjs") for file in PROJECT.glob("node/*.test.mjs"))


def run(*command):
    ended = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True)
    assert ended.returncode == 0, ended.stdout + ended.stderr
    return ended.stdout


def test_both_packages_need_nothing_and_have_one_version():
    manifest = json.loads((PROJECT / "node_modules/pushonce/package.json").read_text())
    assert not shutil.which("cargo") and not shutil.which("rustc")
    assert not metadata.requires("pushonce") and not manifest.keys() & {"dependencies", "scripts"}
    assert manifest["version"] == metadata.version("pushonce")
    assert run(WHEEL, "--version") == run(NPM, "--version")
    with_any_commit = rf"pushonce {re.escape(manifest['version'])}( \([0-9a-f]{{7,}}\))?\n"
    assert re.fullmatch(with_any_commit, run(WHEEL, "--version"))


def test_the_installed_wheel_is_typed():
    marker = resources.files("pushonce") / "py.typed"
    assert marker.is_file() and marker.is_relative_to(PROJECT)


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=pytest.mark.extended) if name in EXTENDED_NODE_TESTS else name for name in NODE_TESTS]
)
def test_the_node_client_passes_its_tests(name):
    # The timeout is below pytest's, so that Node.js names the test that hangs.
    output = run("node", "--test", "--test-reporter=tap", "--test-timeout=800000", f"node/{name}.test.mjs")
    counts = {kind: int(count) for kind, count in re.findall(r"^# (tests|pass) (\d+)$", output, re.MULTILINE)}
    assert counts["pass"] == counts["tests"] > 0, output
    # Node.js reports a file without tests as one test that has passed.
    assert f"# Subtest: node/{name}.test.mjs" not in output


@pytest.mark.extended
def test_the_declarations_are_right_in_both_module_systems():
    shutil.copy(PROJECT / "node/types.mts", PROJECT / "node/types.cts")
    options = ["--noEmit", "--strict", "--skipDefaultLibCheck", "--module", "node16", "--lib", "es2022"]
    run("tsc", *options, "node/types.mts", "node/types.cts")


@pytest.mark.extended
def test_schemas_frameworks_and_stripe_have_their_types():
    options = ["--noEmit", "--strict", "--skipLibCheck", "--module", "node16", "--target", "es2022"]
    run("tsc", *options, "node/framework-types.mts")


@pytest.mark.extended
def test_mypy_and_pyright_infer_the_type_of_a_step():
    run("python", "-m", "mypy", "--strict", "python/inferred_types.py")
    (PROJECT / "pyrightconfig.json").write_text('{"typeCheckingMode": "strict", "reportMissingModuleSource": false}')
    run("node", "../node_modules/pyright/index.js", "--pythonpath", "venv/bin/python", "python/inferred_types.py")
