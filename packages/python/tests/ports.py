"""Ports for the servers that tests start."""

import socket
from collections.abc import Iterator

# Below the ports that `pushonce run` gives to services, those of the Node.js and Rust tests, and the kernel's for clients.
PORTS = range(10_000, 12_400)
BLOCK_SIZE = 50


def is_listening(port):
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def try_bind(unbound: socket.socket, port: int) -> bool:
    try:
        unbound.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def reserve_ports() -> Iterator[int]:
    """A UDP socket on a block's first port is its lock, which the kernel releases however the process ends."""
    locks = []
    for first in PORTS[::BLOCK_SIZE]:
        lock = socket.socket(type=socket.SOCK_DGRAM)
        if try_bind(lock, first):
            locks.append(lock)
            yield from range(first, first + BLOCK_SIZE)
        else:
            lock.close()


RESERVED = reserve_ports()


def free_port():
    """No other test gets this port, even in another process."""
    for port in RESERVED:
        with socket.socket() as probe:
            if try_bind(probe, port):
                return port
    raise RuntimeError(f"no port in {PORTS} is free")
