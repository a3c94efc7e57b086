"""test_scaffold.py PUSHONCE: deploys the project of `pushonce new` with Google's real provider, on a fake of Google's APIs.

`functional/terraform/check` runs it, with a mirror of the provider.
"""

import copy
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import threading
from pathlib import Path
from tempfile import TemporaryDirectory

from fake_google import LATEST, Server

HERE = Path(__file__).resolve().parent
# Not the project's default, which a later apply falls back to if it forgets the variable.
REGION = "us-central1"
SERVICE = f"projects/my-project/locations/{REGION}/services/shop"
# The provider asks for its account's name there, and has no setting for that URL. It continues when the proxy refuses.
USER_INFO = "openidconnect.googleapis.com:443"
ENDPOINTS = {
    "CLOUD_BILLING": "cloudbilling/v1",
    "CLOUD_RUN_V2": "run/v2",
    "FIRESTORE": "firestore/v1",
    "IAM": "iam/v1",
    "IAM_BETA": "iam/v1",
    "LOGGING": "logging/v2",
    "MONITORING": "monitoring",
    "PUBSUB": "pubsub/v1",
    "RESOURCE_MANAGER": "cloudresourcemanager/v1",
    "SERVICE_USAGE": "serviceusage/v1",
}


class Project:
    def __init__(self, cli, folder, server):
        self.cli, self.folder, self.google = cli, folder, server.google
        host = f"127.0.0.1:{server.server_port}"
        # Without the caller's credentials. The proxy catches a request for any endpoint that is missing above.
        self.environment = {
            **{name: value for name, value in os.environ.items() if name.startswith(("TF_", "CHECKPOINT_", "GOGC"))},
            **{f"GOOGLE_{api}_CUSTOM_ENDPOINT": f"http://{host}/{path}/" for api, path in ENDPOINTS.items()},
            **dict.fromkeys(("HTTP_PROXY", "HTTPS_PROXY"), f"http://{host}"),
            **dict.fromkeys(("GCE_METADATA_HOST", "PUBSUB_EMULATOR_HOST"), host),
            "GOOGLE_OAUTH_ACCESS_TOKEN": "fake",
            "GCLOUD_CALLS": os.devnull,
            "HOME": str(folder),
            "PATH": f"{HERE.parent / 'stand-in'}:{os.environ['PATH']}",
        }

    def run(self, *command, code=0):
        """Returns the output, with Terraform's wrapped lines joined."""
        done = subprocess.run(command, cwd=self.folder, env=self.environment, capture_output=True, text=True, timeout=600)
        assert done.returncode == code, f"{command} exited with {done.returncode}:\n{done.stdout}{done.stderr}"
        return " ".join((done.stdout + done.stderr).split())

    def terraform(self, command, image, code=0, **changes):
        values = {"project": "my-project", "region": REGION, "email": "you@example.com", "image": image, **changes}
        variables = [f"-var={name}={value}" for name, value in values.items() if value is not None]
        flag = "-detailed-exitcode" if command == "plan" else "-auto-approve"
        return self.run("terraform", "-chdir=shop/terraform", command, flag, *variables, code=code)

    def apply_without_warning(self, image, **changes):
        output = self.terraform("apply", image, **changes)
        assert "Warning" not in output, output
        self.assert_serves(image)

    def assert_serves(self, image):
        service = self.google.resources[SERVICE]
        assert service["template"]["containers"][0]["image"] == image
        assert service["latestCreatedRevision"].endswith(self.serving_revision())

    def serving_revision(self):
        return self.google.resources[SERVICE]["trafficStatuses"][0]["revision"]

    def attempts(self):
        subscription = self.google.resources["projects/my-project/subscriptions/shop-push"]
        return subscription["deadLetterPolicy"]["maxDeliveryAttempts"]

    def update_traffic(self, target):
        """What `gcloud run services update-traffic` does."""
        self.google.save(SERVICE, self.google.resources[SERVICE] | {"traffic": [target]})

    def doctor(self, *flags, code=0):
        subscription = "projects/my-project/subscriptions/shop-push"
        command = [self.cli, "doctor", "--emulator", "--json", f"--subscription={subscription}", f"--service={SERVICE}"]
        output = self.run(*command, *flags, code=code)
        report, _ = json.JSONDecoder().raw_decode(output, output.index("{"))
        return {check["id"]: check for check in report["checks"]}


def the_first_apply_is_clean(project):
    project.run(project.cli, "new", "shop", "--clone", HERE.parents[2])
    project.run("terraform", "-chdir=shop/terraform", "init")
    project.apply_without_warning("images/first")
    assert "Warning" not in project.terraform("plan", "images/first")
    assert {check["status"] for check in project.doctor("--strict").values()} == {"passed"}


def the_module_of_the_last_release_upgrades_in_place(project):
    caller, module = project.folder / "shop/terraform/main.tf", project.folder / "module"
    source = re.search(r'source = (".*")', caller.read_text())[1]
    caller.write_text(caller.read_text().replace(source, '"../../module/terraform"'))
    module.mkdir()
    command = ["git", "archive", "f92d44f", "terraform"]
    archive = subprocess.run(command, cwd=HERE.parents[2], capture_output=True, check=True)
    subprocess.run(["tar", "-x", "-C", module], input=archive.stdout, check=True)
    project.run("terraform", "-chdir=shop/terraform", "init")
    project.terraform("apply", "images/first")
    shutil.rmtree(module / "terraform")
    shutil.copytree(HERE.parents[2] / "terraform", module / "terraform", ignore=shutil.ignore_patterns(".terraform*"))
    output = project.terraform("apply", "images/first")
    assert not re.search(r"\.google_\S+ (must be replaced|will be destroyed)", output), output
    assert project.attempts() == 100


def a_new_image_serves(project):
    project.apply_without_warning("images/second")


def the_second_apply_of_a_failed_revision_warns(project):
    serving = project.serving_revision()
    assert "failed to start" in project.terraform("apply", "images/broken", code=1)
    assert "The latest revision of shop has failed" in project.terraform("apply", "images/broken")
    assert project.serving_revision() == serving
    assert "redeploy" in project.doctor(code=1)["service.state"]["remedy"]
    project.apply_without_warning("images/fixed")


def a_fix_after_a_rollback_says_how_to_get_the_traffic(project):
    good = project.serving_revision()
    project.apply_without_warning("images/bad")
    project.update_traffic({"type": "TRAFFIC_TARGET_ALLOCATION_TYPE_REVISION", "revision": good, "percent": 100})
    output = project.terraform("apply", "images/good")
    assert f"pinned to {good}" in output and project.serving_revision() == good, output
    for advice in (output, project.doctor()["service.state"]["remedy"]):
        command = shlex.split(re.search(r"gcloud run services update-traffic .*? --to-latest", advice)[0])
        assert command[4:] == ["shop", "--project=my-project", f"--region={REGION}", "--to-latest"], advice
    project.update_traffic(LATEST)
    project.apply_without_warning("images/good")


def a_forgotten_region_changes_nothing(project):
    before = copy.deepcopy((project.google.resources, project.google.policies))
    assert f"The service is {SERVICE}, but" in project.terraform("apply", "images/next", region=None, code=1)
    assert (project.google.resources, project.google.policies) == before


def a_destroy_leaves_nothing(project):
    project.apply_without_warning("images/good", deletion_protection="false")
    project.terraform("destroy", "images/good", deletion_protection="false")
    assert not project.google.resources, list(project.google.resources)


def main():
    with Server() as server, TemporaryDirectory() as folder:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        project = Project(Path(sys.argv[1]).resolve(), Path(folder), server)
        for stage in (
            the_first_apply_is_clean,
            the_module_of_the_last_release_upgrades_in_place,
            a_new_image_serves,
            the_second_apply_of_a_failed_revision_warns,
            a_fix_after_a_rollback_says_how_to_get_the_traffic,
            a_forgotten_region_changes_nothing,
            a_destroy_leaves_nothing,
        ):
            stage(project)
            assert set(server.requests_for_other_hosts) <= {USER_INFO}, server.requests_for_other_hosts
            print(f"{stage.__name__}: ok", flush=True)


if __name__ == "__main__":
    main()
