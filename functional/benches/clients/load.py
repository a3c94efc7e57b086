"""Pushes new orders in a closed loop. It waits for the last ones, or the slower contender would lose more of them."""

import asyncio
import json
import re
from base64 import b64encode
from time import monotonic
from uuid import uuid4


async def push_orders(port: int, path: str, in_flight: int, seconds: float) -> tuple[int, float]:
    """Returns how many orders were done, and in how many seconds. `path` may have a place for the order's id."""
    start = monotonic()
    counts = await asyncio.gather(*(_push_until(port, path, start + seconds) for _ in range(in_flight)))
    return sum(counts), monotonic() - start


async def _push_until(port: int, path: str, deadline: float) -> int:
    (reader, writer), count = await asyncio.open_connection("127.0.0.1", port), 0
    while monotonic() < deadline:
        order = uuid4().hex
        body = json.dumps({"message": {"messageId": order, "data": b64encode(json.dumps({"id": order}).encode()).decode()}})
        headers = f"host: localhost\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"
        writer.write(f"POST {path.format(order)} HTTP/1.1\r\n{headers}\r\n\r\n{body}".encode())
        head = (await reader.readuntil(b"\r\n\r\n")).decode()
        length = re.search(r"content-length: (\d+)", head, re.IGNORECASE)
        if not length or f"charge {order}" not in (await reader.readexactly(int(length[1]))).decode():
            raise RuntimeError(f"an order has no receipt:\n{head}")
        count += 1
    writer.close()
    return count
