#!/usr/bin/env python3
"""Compiles each published crate by itself: without any feature, and with each feature alone."""

import json
import os
import subprocess
import sys
from pathlib import Path

# Without a provider, it fails with a compile error that says so.
NEEDS_A_FEATURE = {"pushonce-bucket"}


def check(crate: str, feature: str) -> bool:
    """Whether the crate compiles without a warning."""
    command = ["cargo", "check", "--quiet", "--locked", "-p", crate, "--no-default-features", f"--features={feature}"]
    print(*command, flush=True)
    result = subprocess.run(command, stderr=subprocess.PIPE, text=True, check=False)
    sys.stderr.write(result.stderr)
    return result.returncode == 0 and "warning:" not in result.stderr


def main() -> bool:
    os.chdir(Path(__file__).parent.parent)
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"]))
    passed = True
    for crate in metadata["packages"]:
        if crate["publish"] == []:
            continue
        bare = [] if crate["name"] in NEEDS_A_FEATURE else [""]
        for feature in [*bare, *crate["features"]]:
            passed &= check(crate["name"], feature)
    return passed


if __name__ == "__main__":
    sys.exit(not main())
