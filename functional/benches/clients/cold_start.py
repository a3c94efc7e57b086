"""What the child proxy adds to a function's cold start and memory, on Firestore's emulator."""

import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from statistics import median

from project import Project, list_descendants, summarize

ROUNDS = 15
MAX_MS = 65
MAX_MIB = 25


def start(project: Project, command: list[str]) -> tuple[float, float, float]:
    """Returns the import's milliseconds, the first event's minus the second's, and the child's MiB."""
    env = {**project.variables, "PUSHONCE_STORE": "firestore://bench/(default)", "RUST_LOG": "error"}
    env["FIRESTORE_EMULATOR_HOST"] = os.environ["FIRESTORE_EMULATOR_HOST"]
    pipe = subprocess.PIPE
    with subprocess.Popen(command, cwd=project.folder, env=env, stdin=pipe, stdout=pipe, text=True) as process:
        assert process.stdout
        imported, first, second = map(float, process.stdout.readline().split())
        [child] = list_descendants(process.pid)
        [resident] = re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{child}/status").read_text())
    return imported, first - second, int(resident) / 1024


def measure(project: Project, table: list[str]) -> Iterator[str]:
    """Fills the table, and yields the missed bounds."""
    table += ["| | import, ms | first event, ms | proxy's peak RSS, MiB |", "|---" * 4 + "|"]
    for language, command in {"Python": [project.python, "cold.py"], "Node.js": [project.node, "cold.cjs"]}.items():
        # The first rounds warm the emulator up.
        rounds = [start(project, command) for _ in range(2 * ROUNDS)][ROUNDS:]
        imports, firsts, sizes = map(list, zip(*rounds, strict=True))
        table.append(f"| {language} | {summarize(imports, 0)} | {summarize(firsts, 0)} | {median(sizes):.0f} |")
        if median(imports) + median(firsts) > MAX_MS or median(sizes) > MAX_MIB:
            yield f"in {language} it adds more than {MAX_MS} ms or {MAX_MIB} MiB"
