"""Ports for the servers that tests start."""

import random
import socket

# Below the range from which the kernel serves other processes, and apart from those of the Node.js and Rust tests.
UNUSED = iter(random.sample(range(11_000, 15_000), 4000))


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def free_port():
    return next(port for port in UNUSED if not is_listening(port))
