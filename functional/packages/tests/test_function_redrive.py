"""A function's dead letter or failed event comes back through the Pub/Sub emulator."""

import json
import os
from uuid import uuid4

import httpx
import pytest
from function import provide_function, published  # noqa: F401
from waiting import DEADLINE

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    ("target", "bug", "status"), [("topic", "reject", "dead-lettered"), ("unretried", "fail", "failing")]
)
def test_a_redrive_resumes_an_event_and_replay_advises_it(function, target, bug, status):
    for server in "PUBSUB_EMULATOR_HOST", "PUSHONCE_TEST_REDIS":
        assert os.environ.get(server), f"{server} is not set: run this test under functional/with-servers"
    topic, subscription = (f"projects/demo/{kind}/t{uuid4().hex}" for kind in ("topics", "subscriptions"))
    with httpx.Client(base_url=f"http://{os.environ['PUBSUB_EMULATOR_HOST']}/v1/", timeout=DEADLINE) as pubsub:
        pubsub.put(topic, json={}).raise_for_status()
        pubsub.put(subscription, json={"topic": topic}).raise_for_status()
        # As on Google Cloud, where the child needs no settings for push tokens.
        store = f"{os.environ['PUSHONCE_TEST_REDIS']}?prefix={uuid4().hex}"
        function.start(target, variables={"K_SERVICE": "topic", "PUSHONCE_STORE": store})
        function.switch(bug)
        assert function.send(published()) == (bug == "reject")
        function.switch(bug, False)

        letter = json.loads(function.cli("list", "--json", "--store", store))
        assert (letter["event_status"], letter["can_replay"]) == (status, False)
        advice = f"`pushonce redrive {letter['id']} --topic TOPIC`"
        assert advice in function.cli("show", letter["display"], "--store", store)
        assert advice in function.cli("replay", letter["display"], "--store", store, "--url", f"http://127.0.0.1:{function.port}")
        assert "`pushonce redrive`" in function.cli("replay", letter["display"], "--store", store)

        selection = [letter["id"]] if bug == "reject" else ["--all", "--subscription", "eventarc-1"]
        function.cli("redrive", *selection, "--topic", topic, "--store", store, "--emulator")
        [received] = pubsub.post(f"{subscription}:pull", json={"maxMessages": 9}).json()["receivedMessages"]
    assert function.send(published(message=received["message"])) and function.send(published(message=received["message"]))
    assert function.read() == ["charge", "mail"] + ["mail"] * (bug == "fail")
    assert function.cli("failures", "--json", "--store", store) == ""
