"""The handler of `app/service.rs` on the Python client. With arguments, it is rehearsed."""
# mypy: disable-error-code="import-not-found, untyped-decorator"

import os
import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import timedelta
from typing import Any

from flask import Flask
from pushonce import Steps, dead_letter, once
from pushonce.testing import rehearse, rehearse_together

app = Flask(__name__)
done = os.open("done", os.O_WRONLY | os.O_APPEND)


def bill(item: int, _id: str) -> int:
    if item % 2 == 0:
        raise LookupError
    return item


@app.post("/<_route>")
@once
def handle(_route: str, data: dict[str, Any], step: Steps) -> Any:
    def do(number: int, length: int = 20) -> str:
        return step.do(f"step-{number}", lambda _: "x" * length)

    size = data["size"]
    match data["work"]:
        case "fail":
            raise RuntimeError("no such template")
        case "reject":
            return dead_letter("unknown SKU")
        case "steps":
            list(map(do, range(size)))
        case "together":
            with ThreadPoolExecutor(100) as pool:
                list(pool.map(do, range(size)))
        case "values":
            list(map(do, range(10), [size] * 10))
        case "batch":
            step.batch("bill", range(size), bill, key=lambda item: item, concurrency=10, permanent=LookupError)
        case "sleeps":
            for number in range(size):
                step.sleep(f"sleep-{number}", timedelta(milliseconds=100))
        case "wait":
            step.wait_for("paid", timedelta(days=1))
        case "signal":
            step.signal("trials", *data["id"].split("/"))
        case "publish":
            step.publish("announce", "orders", data["id"])
    os.write(done, b".")
    return None


if __name__ == "__main__":
    order, count = {"id": "b", "work": "steps", "size": 1}, int(sys.argv[2])
    if sys.argv[1] == "rehearse":
        rehearse(app, "/orders", {**order, "size": count}, effects=list, reset=list)
    else:
        events = {"trial": ("/trials", {"id": "a", "work": "sleeps", "size": count}), "order": ("/orders", order)}
        rehearse_together(app, events, effects=list, reset=list, check=lambda _: True)
