"""An upstream of load.py. `SIDE-tools` is an MCP server with sessions. `SIDE-agent` is an A2A agent,
and serves the model `m` at /v1. A message or a tool call that arrives twice gets an error."""

import argparse
import json
import signal
import sys
import time
import uuid
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from wire import (
    AGENT_TOKENS,
    COMPLETED,
    FAILURES,
    MCP_VERSION,
    MODEL_TOKENS,
    SIDES,
    Client,
    Failed,
    Json,
    expect,
)

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("name")
parser.add_argument("listen", help="HOST:PORT")
parser.add_argument("--mesh", help="the URL for the agent's own calls")
parser.add_argument("--token", help="the agent's token, unless that URL is its sidecar")
options = parser.parse_args()
is_agent = options.name.endswith("-agent")
calls_by_session: dict[str, int] = {}
arrived: set[str] = set()


def arrive_once(call: str) -> None:
    if call in arrived:
        raise Failed(f"{call} arrived twice")
    arrived.add(call)


def task(task_id: str, state: str) -> Json:
    return {"id": task_id, "contextId": f"of-{task_id}", "status": {"state": state}}


class Handler(BaseHTTPRequestHandler):
    body: Json

    def log_message(self, *_: object) -> None:
        pass

    def head(self, status: int, kind: str = "application/json", session: str = "") -> None:
        self.send_response(status)
        self.send_header("content-type", kind)
        if session:
            self.send_header("mcp-session-id", session)
        self.end_headers()

    def answer(self, body: Json, session: str = "") -> None:
        self.head(200, session=session)
        self.wfile.write(json.dumps(body).encode())

    def stream(self, first: Json, seconds: float, last: Json) -> None:
        self.head(200, "text/event-stream")
        self.wfile.write(f"data: {json.dumps(first)}\n\n".encode())
        time.sleep(seconds)
        self.wfile.write(f"data: {json.dumps(last)}\n\n".encode())

    def result(self, value: Json, key: str = "result") -> Json:
        return {"jsonrpc": "2.0", "id": self.body.get("id"), key: value}

    def do_GET(self) -> None:
        if not is_agent:
            return self.head(405 if self.path == "/mcp" else 404)
        url = f"http://{self.headers['host']}/"
        card = {
            "name": options.name,
            "description": "Works for a while",
            "version": "1",
            "supportedInterfaces": [{"url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}],
            "capabilities": {"streaming": True},
            "defaultInputModes": ["text/plain"],
            "defaultOutputModes": ["text/plain"],
            "skills": [{"id": "work", "name": "Work", "description": "Works", "tags": ["work"]}],
        }
        return self.answer(card)

    def do_DELETE(self) -> None:
        calls_by_session.pop(self.headers["mcp-session-id"], None)
        self.head(204)

    def do_POST(self) -> None:
        self.body = json.loads(self.rfile.read(int(self.headers["content-length"])))
        try:
            if self.path.startswith("/v1/"):
                self.model()
            elif is_agent:
                self.agent()
            else:
                self.tools()
        except FAILURES as error:
            self.answer(self.result({"code": -32042, "message": f"{options.name}: {error!r}"}, "error"))

    def model(self) -> None:
        usage = {"prompt_tokens": 10, "completion_tokens": MODEL_TOKENS - 10}
        first = {"choices": [{"index": 0, "delta": {"content": "fine"}}]}
        last = {"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}], "usage": usage}
        self.stream(first, float(self.body["messages"][0]["content"]), last)
        self.wfile.write(b"data: [DONE]\n\n")

    def agent(self) -> None:
        """A message is `work`, `chain` or `probe`, then seconds. Only `work` reports tokens."""
        method, params = self.body["method"], self.body["params"]
        if method == "GetTask":
            return self.answer(self.result(task(params["id"], COMPLETED)))
        task_id = params["message"]["messageId"]
        arrive_once(task_id)
        word, seconds = params["message"]["parts"][0]["text"].split()
        usage = {"totalTokens": AGENT_TOKENS if word == "work" else 0}
        done = task(task_id, COMPLETED) | {"metadata": {"usage": usage}}
        if method == "SendStreamingMessage":
            done["taskId"] = done.pop("id")
            first = self.result({"task": task(task_id, "TASK_STATE_WORKING")})
            return self.stream(first, float(seconds), self.result({"statusUpdate": done}))
        if word == "chain":
            self.delegate(float(seconds) / 3)
        else:
            time.sleep(float(seconds))
        return self.answer(self.result({"task": done}))

    def delegate(self, seconds: float) -> None:
        context = {name: self.headers[name] for name in ("baggage", "traceparent")}
        client = Client.of(options.mesh, options.token).adding(context)
        time.sleep(seconds)
        client.infer(seconds)
        other = next(side for side in SIDES if not options.name.startswith(side))
        expect(COMPLETED, client.say(other, f"work {seconds}"))

    def tools(self) -> None:
        method, session = self.body.get("method"), self.headers.get("mcp-session-id", "")
        result: Json = {}
        if method == "initialize":
            session = uuid.uuid4().hex
            calls_by_session[session] = 0
            server = {"name": options.name, "version": "1"}
            result = {"protocolVersion": MCP_VERSION, "capabilities": {"tools": {}}, "serverInfo": server}
        elif session not in calls_by_session:
            return self.head(404 if session else 400)
        elif "id" not in self.body:
            return self.head(202)
        elif method == "tools/list":
            result = {"tools": [{"name": name, "inputSchema": {"type": "object"}} for name in ("add", "refund")]}
        elif method == "tools/call":
            arguments = self.body["params"]["arguments"]
            arrive_once(arguments["id"])
            time.sleep(arguments["ms"] / 1000)
            calls_by_session[session] += 1
            result = {"content": [{"type": "text", "text": f"call {calls_by_session[session]} of its session"}]}
        return self.answer(self.result(result), session)


class Server(ThreadingHTTPServer):
    # The calls that have waited for a new leader arrive together.
    request_queue_size = 128


# The first process of a container has no default handler.
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
host, port = options.listen.split(":")
Server((host, int(port)), Handler).serve_forever()
