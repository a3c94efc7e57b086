"""The REST API of Cloud Tasks in front of gcloud-tasks-emulator, whose own server speaks only gRPC, on every interface.

A request must parse as Google's CreateTaskRequest, without unknown fields. The emulator keeps and sends the tasks.

    PUT  /v2/QUEUE          creates the queue
    POST /v2/QUEUE/tasks    creates a task
    GET  /v2/QUEUE/tasks    lists every task that was created, as Google's library has parsed it
"""

import json
import sys
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

from gcloud_tasks_emulator.server import Processor, QueueState  # type: ignore[import-not-found]
from google.api_core.exceptions import GoogleAPICallError  # type: ignore[import-not-found]
from google.cloud.tasks_v2 import CreateTaskRequest, Queue, Task  # type: ignore[import-not-found]
from google.protobuf.json_format import ParseError  # type: ignore[import-untyped]

# At ten a second, these outlast a test's wait. Without a limit, the tasks of finished tests would keep the emulator busy.
MAX_RETRIES = 600
STATE = QueueState("127.0.0.1", 0, MAX_RETRIES)
CREATED: defaultdict[str, list[Any]] = defaultdict(list)


class Api(BaseHTTPRequestHandler):
    def do_PUT(self) -> None:
        # The emulator lists a new queue before it adds the queue's tasks. A worker that starts in between exits for good.
        STATE._queue_tasks.setdefault(self.queue(), [])
        STATE.create_queue(None, Queue(name=self.queue()))
        self.respond(200, {})

    def do_GET(self) -> None:
        self.respond(200, {"tasks": CREATED[self.queue()]})

    def do_POST(self) -> None:
        try:
            request = CreateTaskRequest.from_json(self.rfile.read(int(self.headers["content-length"])))
            task = json.loads(Task.to_json(request.task, use_integers_for_enums=False))
            STATE.create_task(self.queue(), request.task)
        except (ParseError, GoogleAPICallError) as error:
            self.respond(400, {"error": {"code": 400, "status": "INVALID_ARGUMENT", "message": str(error)}})
        else:
            CREATED[self.queue()].append(task)
            self.respond(200, task)

    def queue(self) -> str:
        return self.path.partition("?")[0].removeprefix("/v2/").removesuffix("/tasks")

    def respond(self, status: int, document: object) -> None:
        body = json.dumps(document).encode()
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


if __name__ == "__main__":
    Processor(STATE).start()
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Api).serve_forever()
