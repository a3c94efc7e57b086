"""The app behind the sidecar. It asks the vendor for a charge and a receipt."""

import base64
import json
import os
from urllib.request import Request, urlopen

from flask import Flask, request
from pushonce import Steps

app = Flask(__name__)


@app.post("/orders")
def fulfil():
    message = request.get_json()["message"]
    order = json.loads(base64.b64decode(message["data"]))
    step = Steps(request.headers)
    receipt = step.do("charge", lambda id: call("/charges", id, order))
    step.do("mail", lambda id: call("/mails", id, receipt))
    return "done"


def call(path, id, body):
    """Asks the vendor for an effect. The vendor drops a second request with the same id."""
    print(path, id[:8], body, flush=True)
    if vendor := os.environ.get("VENDOR"):
        headers = {"idempotency-key": id, "content-type": "application/json"}
        urlopen(Request(vendor + path, json.dumps(body).encode(), headers)).read()
    return {"for": body}
