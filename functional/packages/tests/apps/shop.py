"""What the Python apps share. An order's id selects its fault, and its side effects are lines in a file of that name."""

import asyncio
import base64
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

from pushonce import AsyncSteps, Steps

REASON = "no such größe\r\nx-injected: 1"


@dataclass
class Receipt:
    amount: Decimal


class Order:
    def __init__(self, body):
        self.id = json.loads(base64.b64decode(json.loads(body)["message"]["data"]))["id"]
        self.ledger = Path(os.environ["LEDGER"], self.id)
        self.ledger.touch()

    def note(self, event):
        with self.ledger.open("a") as file:
            file.write(f"{event}\n")

    def wait_for(self, event):
        deadline = time.monotonic() + 600
        while event not in self.ledger.read_text().splitlines():
            assert time.monotonic() < deadline
            time.sleep(0.02)

    def charge(self, _):
        self.note("charge")
        if self.id.startswith("parallel"):
            self.wait_for("resume")
        return Receipt(Decimal("19.90"))

    def reserve(self, run):
        if self.id.startswith("parallel") and run.attempt == 1:
            self.wait_for("charge")
            self.note("failure")
            raise ConnectionError("the warehouse is down")

    def pause(self):
        pid = self.ledger.with_suffix(".pid")
        if self.id.startswith("killed") and not pid.exists():
            pid.write_text(str(os.getpid()))
            self.note("pause")
            self.wait_for("resume")

    def fulfil(self, headers):
        step = Steps(headers)
        charging = ThreadPoolExecutor().submit(step.do, "charge", self.charge)
        step.do("reserve", lambda _: self.reserve(step.run))
        receipt = charging.result()
        self.pause()
        step.do("mail", lambda _: self.note(f"mail {receipt.amount}"))

    async def fulfil_async(self, headers):
        step = AsyncSteps(headers)
        receipt, _ = await asyncio.gather(
            step.do("charge", lambda id: asyncio.to_thread(self.charge, id)),
            step.do("reserve", lambda _: asyncio.to_thread(self.reserve, step.run)),
        )
        await asyncio.to_thread(self.pause)
        await step.do("mail", lambda _: self.note(f"mail {receipt.amount}"))
