"""Sends events to a service, as their senders would."""

import asyncio
import hmac
import json
import re
from base64 import b64encode
from collections.abc import Iterable, Iterator
from datetime import datetime, timezone
from typing import NamedTuple
from uuid import uuid4

IN_FLIGHT = 16


class Request(NamedTuple):
    path: str
    body: bytes
    headers: dict[str, str]


def encode_event(id: str, work: str = "nothing", size: int = 1, padding: int = 1000) -> bytes:
    return json.dumps({"id": id, "work": work, "size": size, "note": "x" * padding}).encode()


def push(path: str, data: bytes) -> Request:
    now = datetime.now(timezone.utc).isoformat()
    message = {"messageId": str(uuid4().int % 10**16), "publishTime": now, "data": b64encode(data).decode()}
    envelope = {"message": message, "subscription": f"projects/scale/subscriptions{path}"}
    return Request(path, json.dumps(envelope).encode(), {})


def push_each(path: str, prefix: str, count: int, work: str = "nothing", size: int = 1) -> list[Request]:
    return [push(path, encode_event(f"{prefix}-{number}", work, size)) for number in range(count)]


def sign_for_github(body: bytes) -> Request:
    signature = f"sha256={hmac.new(b'secret', body, 'sha256').hexdigest()}"
    return Request(
        "/github", body, {"x-github-event": "push", "x-github-delivery": str(uuid4()), "x-hub-signature-256": signature}
    )


def submit_task(number: int) -> Request:
    return Request("/tasks/export", json.dumps({"input": number}).encode(), {"idempotency-key": f"task-{number}"})


def send(port: int, requests: Iterable[Request], statuses: Iterable[int] = (200, 204), in_flight: int = IN_FLIGHT) -> None:
    """Retries after 503, and fails on any other status that is not expected."""

    async def send_all(queue: Iterator[Request]) -> None:
        await asyncio.gather(*(_send_in_turn(port, queue, set(statuses)) for _ in range(in_flight)))

    asyncio.run(send_all(iter(requests)))


async def _send_in_turn(port: int, queue: Iterator[Request], statuses: set[int]) -> None:
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    for path, body, headers in queue:
        fields = {"host": "localhost", "content-type": "application/json", "content-length": len(body), **headers}
        head = "".join(f"{name}: {value}\r\n" for name, value in fields.items())
        for _ in range(100):
            writer.write(f"POST {path} HTTP/1.1\r\n{head}\r\n".encode() + body)
            response = (await reader.readuntil(b"\r\n\r\n")).decode()
            length = re.search(r"content-length: (\d+)", response)
            text = await reader.readexactly(int(length[1]) if length else 0)
            if (status := int(response.split()[1])) != 503:
                break
            await asyncio.sleep(0.1)
        if status not in statuses:
            raise RuntimeError(f"{path} has returned {response}{text[:500]!r}")
    writer.close()
