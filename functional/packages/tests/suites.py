"""A pytest plugin that adds `--suite`, which selects tests by their markers. A test without a marker is basic."""

from pathlib import Path

import pytest

EXPRESSIONS = {
    "basic": "(basic or not extended) and not long",
    "extended": "extended and not basic and not long",
    "long": "",
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--suite", choices=list(EXPRESSIONS), help="the suite to run; by default, all tests")


def pytest_configure(config: pytest.Config) -> None:
    expressions = [EXPRESSIONS.get(config.option.suite), config.option.markexpr]
    config.option.markexpr = " and ".join(f"({expression})" for expression in expressions if expression)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """pytest imports a module to read its markers, but the basic suite lacks the libraries of most extended modules."""
    if config.option.suite != "basic" or not collection_path.match("test_*.py"):
        return None
    source = collection_path.read_text()
    if "\npytestmark = pytest.mark.extended\n" in source and "pytest.mark.basic" not in source:
        return True
    return None
