"""A message on the fake and on the real proxy, so that each test also shows that they agree."""

import os
import socket
import subprocess
from http.client import HTTPConnection, parse_headers
from uuid import uuid4

import pytest
from ports import free_port, is_listening
from pushonce.testing import FakeProxy
from waiting import DEADLINE, wait_until


class RealMessage:
    """Plays the sender and the service. Each request stays open until the next delivery, and then fails."""

    def __init__(self, port, service, store):
        self.sender = HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
        self.service, self.id, self.request = service, str(uuid4()), None
        self.replay = ["pushonce", "replay", f"tests:{self.id}", "--store", store, "--url", f"http://127.0.0.1:{port}"]
        self.replayer = None

    def deliver(self, *, replay=False):
        self.fail()
        if replay:
            self.replayer = subprocess.Popen(self.replay)
        else:
            self.replayer = None
            self.sender.request("POST", "/", headers={"x-id": self.id})
        while True:
            self.request, _ = self.service.accept()
            with self.request.makefile("rb") as stream:
                # A health check only connects.
                if stream.readline().startswith(b"POST"):
                    return parse_headers(stream)
            self.request.close()

    def fail(self):
        if self.request:
            with self.request:
                self.request.sendall(b"HTTP/1.1 500 Failed\r\nconnection: close\r\ncontent-length: 0\r\n\r\n")
                if self.replayer:
                    self.replayer.wait(timeout=DEADLINE)
                else:
                    self.sender.getresponse().read()
            self.sender.close()


@pytest.fixture(scope="session")
def proxy(tmp_path_factory):
    with socket.create_server(("127.0.0.1", 0)) as service:
        service.settimeout(DEADLINE)
        port = free_port()
        to, store = f"http://127.0.0.1:{service.getsockname()[1]}", f"sqlite://{tmp_path_factory.mktemp('store')}/keys.db"
        command = ["pushonce", "proxy", "--to", to, "--store", store, "--consumer", "tests", "--sender", "header:x-id"]
        command.append("--keep-requests")
        with subprocess.Popen(command, env=os.environ | {"PORT": str(port), "PUSHONCE_BIND": "127.0.0.1"}) as process:
            try:
                wait_until(lambda: process.poll() is not None or is_listening(port))
                assert process.poll() is None
                yield port, service, store
            finally:
                process.kill()


@pytest.fixture(params=[pytest.param("fake", marks=pytest.mark.extended), "real"])
def message(request):
    if request.param == "fake":
        yield FakeProxy()
    else:
        real = RealMessage(*request.getfixturevalue("proxy"))
        yield real
        real.fail()
