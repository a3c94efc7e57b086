"""What the packages install, and the npm package's own tests."""

import json
import re
import shutil
import subprocess
from importlib import metadata, resources

from service import NPM, PROJECT, WHEEL


def run(*command):
    ended = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, timeout=300)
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


def test_the_node_client_passes_its_tests():
    # On two cores, Node.js would run one file at a time, which the rest of the suite starves.
    options = ["--test", "--test-concurrency=4", "--test-reporter=tap", "--test-timeout=280000"]
    assert re.search(r"# pass [1-9]\d", run("node", *options, *PROJECT.glob("node/*.test.mjs")))


def test_the_declarations_are_right_in_both_module_systems():
    shutil.copy(PROJECT / "node/types.mts", PROJECT / "node/types.cts")
    options = ["--noEmit", "--strict", "--skipDefaultLibCheck", "--module", "node16", "--lib", "es2022"]
    run("tsc", *options, "node/types.mts", "node/types.cts")


def test_schemas_frameworks_and_stripe_have_their_types():
    options = ["--noEmit", "--strict", "--skipLibCheck", "--module", "node16", "--target", "es2022"]
    run("tsc", *options, "node/framework-types.mts")


def test_mypy_and_pyright_infer_the_type_of_a_step():
    run("python", "-m", "mypy", "--strict", "python/inferred_types.py")
    (PROJECT / "pyrightconfig.json").write_text('{"typeCheckingMode": "strict", "reportMissingModuleSource": false}')
    run("node", "../node_modules/pyright/index.js", "--pythonpath", "venv/bin/python", "python/inferred_types.py")
