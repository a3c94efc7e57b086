#!/usr/bin/env python3
"""freeze_manual.py CHECKOUT FOLDER: copies the samples of a release's manual, without its prose, and its scaffold."""

import re
import shutil
import sys
from pathlib import Path

SAMPLE = re.compile(r"^(?:<!-- around the sample:\n.*?^-->\n)?```(\w*)[^\n]*\n.*?^```\n", re.DOTALL | re.MULTILINE)
PROGRAMS = {"rust", "python", "ts", "js"}


def freeze(checkout: Path, folder: Path) -> None:
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir()
    others = [checkout / "README.md", checkout / "crates/testing/src/laws/write-a-store.md"]
    for page in [*checkout.glob("docs/*.md"), *others]:
        samples = [found for found in SAMPLE.finditer(page.read_text()) if found[1] in PROGRAMS | {"toml", "sh", "text"}]
        if any(found[1] in PROGRAMS for found in samples):
            (folder / page.name).write_text("\n".join(found[0] for found in samples))
    shutil.copy(checkout / "crates/cli/src/new/service/main.rs", folder / "template.rs")


if __name__ == "__main__":
    freeze(Path(sys.argv[1]), Path(sys.argv[2]))
