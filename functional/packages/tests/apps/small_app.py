"""A small app that serves a page and runs slow jobs, which wait until the test lets them end."""

import os
import time
from pathlib import Path
from typing import Any

from flask import Flask, request
from pushonce import Steps, once

app = Flask(__name__)
LEDGER = Path(os.environ["LEDGER"])


@app.get("/")
def page() -> str:
    return "a page"


@app.post("/jobs")
def job() -> str:
    with (LEDGER / "jobs").open("a") as ledger:
        ledger.write(f"{request.get_json()['id']}\n")
    while not (LEDGER / "go").exists():
        time.sleep(0.01)
    return ""


@app.post("/slack")
@once
def command(data: dict[str, Any], step: Steps) -> None:
    step.do("reply", lambda _: (LEDGER / "replies").write_text(f"{data['text']}\n{len(data['tag'])}\n"))
