"""interface.py COMMIT..: fails if a current variable or output of those commits is gone or has changed.

Terraform's JSON has no types of variables, so this reads the source, in the layout that `terraform fmt` enforces.
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from release import ROOT, checkout, read_module

IMPLICIT = {"type": "any", "nullable": "true", "sensitive": "false", "ephemeral": "false"}


def read_interface(folder: Path) -> dict[str, dict[str, str]]:
    """Returns the arguments of each variable and output, without comments and alignment."""
    blocks = {}
    for kind, name, body in re.findall(r'(?ms)^(variable|output) "([\w-]+)" \{(\}|[^\n]*\}$|.*?^\})', read_module(folder)):
        if '"Deprecated' in body:
            continue
        plain = re.sub(r"(?m) +# .*$", "", body)
        arguments = re.findall(r"(?m)^ {1,2}(\w+) += (.*(?:\n+(?:   |  [\])}]).*)*)", plain)
        blocks[f"{kind} {name}"] = IMPLICIT | {
            key: re.sub(r" += ", " = ", value) for key, value in arguments if key in (*IMPLICIT, "default")
        }
    if not blocks:
        sys.exit(f"{folder} has no variable and no output")
    return blocks


def only_adds_optional_attributes(old: str, new: str) -> bool:
    lines, kept, depth = old.splitlines(), [], 0
    for line in new.splitlines():
        if depth or (line not in lines and " = optional(" in line):
            depth += line.count("(") - line.count(")")
        else:
            kept.append(line)
    return kept == lines


def find_breaks(release: Path) -> Iterator[str]:
    old, new = read_interface(release / "terraform"), read_interface(ROOT / "terraform")
    for name, arguments in old.items():
        if name not in new:
            yield f"{name} is gone"
            continue
        for key, before in arguments.items():
            after = new[name].get(key, "missing")
            is_extended = key == "type" and only_adds_optional_attributes(before, after)
            if before != after and not is_extended:
                yield f"{name}: {key} was {before}, and is {after}"
    for name, arguments in new.items():
        if name.startswith("variable") and name not in old and "default" not in arguments:
            yield f"{name} is new and required"


def main() -> int:
    breaks = []
    for commit in sys.argv[1:]:
        with checkout(commit) as release:
            breaks += [f"{commit}: {found}" for found in find_breaks(release)]
    print("\n".join(breaks) or "variables and outputs: compatible")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
