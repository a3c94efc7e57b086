"""upgrade.py COMMIT..: applies each commit's module, and checks the plan of today's module on that state.

The caller is releases/COMMIT/main.tf, with any files that override it. upgraded.tf replaces it if its inputs have changed.
Run this through `with-provider`.
"""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from release import ROOT, checkout, read_module

RELEASES = Path(__file__).resolve().parent / "releases"
# Other types must not change at all, because the fake provider doesn't know every argument that forces a replacement.
UPDATABLE = {"google_cloud_run_v2_service", "google_monitoring_alert_policy", "google_monitoring_dashboard"}
# Patterns of the differences that are intended.
ALWAYS = [
    # These have `count = 0`, and only refuse an upgrade from 81f5436 without `moved` blocks.
    r"no call in main\.tf creates \w+\.move_me_see_upgrade_md$",
    # Each update of the service repeats this call of gcloud. Nothing in Google Cloud is deleted.
    r"terraform_data\.service_max_instances\[0\]: delete, create$",
]
BEFORE_F92D44F = [
    # The service reads only the names with our prefix, and no user doc shows the output `sizing`.
    r"env\.(?!PUSHONCE_)(PUSH_\w+|\w+_SECONDS|MAX_DELIVERY_ATTEMPTS) was .*, and is missing or unknown$",
    r"output of module(\.\w+)?\.sizing\b",
    # The new defaults.
    r"env\.PUSHONCE_TIME_LIMIT_SECONDS was 900, and is \d+$",
    r"(env\.PUSHONCE_MAX_DELIVERY_ATTEMPTS|dead_letter_policy\.max_delivery_attempts) was 12, and is 100$",
    r"terraform_data\.eventarc_subscription\S*: delete, create$",
]
# Wakes get half of the request slots, less the explicit limits of consumers.
FEWER_WAKES = r"queue\.timers\[0\]\.rate_limits\.max_concurrent_dispatches was 800, and is "
EXPECTED = {
    "81f5436": [
        *BEFORE_F92D44F,
        # These only carried preconditions.
        r"module\.sizing\.terraform_data\.rule\[.*: delete",
    ],
    "0473ef0": BEFORE_F92D44F,
    "bbd02d8": BEFORE_F92D44F,
    "49ea012": [*BEFORE_F92D44F, FEWER_WAKES + "400$"],
    "20d8865": [*BEFORE_F92D44F, FEWER_WAKES + "398$"],
    "8dfcfdd": BEFORE_F92D44F,
    "e563411": BEFORE_F92D44F,
    "4531b16": BEFORE_F92D44F,
}


def terraform(folder: Path, *arguments: str, check: bool = True) -> str:
    done = subprocess.run(["terraform", *arguments], cwd=folder, capture_output=True, text=True, check=False)
    if check and done.returncode:
        sys.exit(f"{done.stderr}\nfailed: terraform {' '.join(arguments)}")
    return done.stdout


def compare(path: str, old: object, new: object) -> Iterator[str]:
    """Yields the differences, except for new members of an object."""
    if isinstance(old, dict) and isinstance(new, dict):
        for key, value in old.items():
            yield from compare(f"{path}.{key}", value, new.get(key, "missing or unknown"))
    elif old != new:
        yield f"{path} was {old}, and is {new}"


def read_environment(service: Any) -> dict[str, object]:
    variables = service["template"][0]["containers"][0]["env"]
    return {variable["name"]: variable.get("value") or variable["value_source"] for variable in variables}


def changes_only_timeouts(change: Any) -> bool:
    ignored = {"timeouts": None}
    return bool(change["actions"] == ["update"] and change["before"] | ignored == change["after"] | ignored)


def check_coverage(folder: Path) -> Iterator[str]:
    state = json.loads((folder / "terraform.tfstate").read_bytes())
    created = {(resource["type"], resource["name"]) for resource in state["resources"] if resource["instances"]}
    for declared in re.findall(r'(?m)^resource "(\w+)" "(\w+)"', read_module(folder / "terraform")):
        if declared not in created:
            yield f"no call in main.tf creates {'.'.join(declared)}"


def check_refusal(folder: Path, moves: Path) -> Iterator[str]:
    """Without the caller's `moved` blocks, the plan must fail at each resource that needs one."""
    events = map(json.loads, terraform(folder, "plan", "-json", "-refresh=false", check=False).splitlines())
    errors = [event["diagnostic"]["detail"] for event in events if event["@level"] == "error"]
    for address in re.findall(r"from = (\S+)", moves.read_text(encoding="utf-8")):
        if not any(address in error and "prevent_destroy" in error for error in errors):
            yield f"the plan doesn't refuse to destroy {address}"


def check_plan(folder: Path) -> Iterator[str]:
    terraform(folder, "plan", "-refresh=false", "-out=plan.bin")
    plan = json.loads(terraform(folder, "show", "-json", "plan.bin"))
    for resource in plan["resource_changes"]:
        address, change = resource["address"], resource["change"]
        action = ", ".join(change["actions"])
        if action == "update" and resource["type"] in UPDATABLE:
            if resource["type"] == "google_cloud_run_v2_service":
                before, after = read_environment(change["before"]), read_environment(change["after"])
                yield from compare(f"{address}: env", before, after)
        elif action == "update" and resource["type"] == "google_cloud_tasks_queue":
            old, new = (queue | {"rate_limits": queue["rate_limits"][0]} for queue in (change["before"], change["after"]))
            yield from compare(address, old, new)
        elif action == "update" and resource["type"] == "google_pubsub_subscription":
            sides = (change["before"], change["after"])
            old, new = (it | {"dead_letter_policy": it["dead_letter_policy"][0]} for it in sides)
            yield from compare(address, old, new)
        elif action not in ("no-op", "create", "read") and not changes_only_timeouts(change):
            yield f"{address}: {action}"
    outputs = plan["output_changes"]["modules"]
    yield from compare("output of module", outputs["before"], outputs["after"])


def name_a_channel(folder: Path) -> None:
    """The upgrade step for a module whose alerts notify nobody."""
    caller = folder / "main.tf"
    source = '  source = "./terraform"\n'
    channel = '  notification_channels = ["projects/shop-prod/notificationChannels/1"]\n'
    caller.write_text(caller.read_text(encoding="utf-8").replace(source, source + channel), encoding="utf-8")


def check_upgrade(commit: str) -> list[str]:
    with checkout(commit) as folder:
        for caller in (RELEASES / commit).glob("main*.tf"):
            shutil.copy(caller, folder)
        terraform(folder, "init")
        terraform(folder, "apply", "-auto-approve")
        found = list(check_coverage(folder))

        shutil.rmtree(folder / "terraform")
        shutil.copytree(ROOT / "terraform", folder / "terraform", ignore=shutil.ignore_patterns(".terraform*"))
        for caller in (RELEASES / commit).glob("upgraded.tf"):
            shutil.copy(caller, folder / "main.tf")
        name_a_channel(folder)
        terraform(folder, "init")
        moves = RELEASES / commit / "moved.tf"
        if moves.exists():
            found += check_refusal(folder, moves)
            shutil.copy(moves, folder)
        found += check_plan(folder)
    expected = ALWAYS + EXPECTED.get(commit, [])
    return [f"{commit}: {line}" for line in found if not any(re.search(pattern, line) for pattern in expected)]


def main() -> int:
    commits = sys.argv[1:]
    with ThreadPoolExecutor() as pool:
        breaks = [line for lines in pool.map(check_upgrade, commits) for line in lines]
    print("\n".join(breaks) or f"upgrades from {' and '.join(commits)}: resources and outputs are kept")
    return 1 if breaks else 0


if __name__ == "__main__":
    sys.exit(main())
