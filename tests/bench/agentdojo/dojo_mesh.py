"""A real mesh in front of an MCP server that records calls, and a client for it."""

import json
import os
import re
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPResponse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Literal

Json = dict[str, Any]
Verdict = Literal["allowed", "denied", "held"]

PROTOCOL = "2025-06-18"
WAITING = re.compile(r"waiting for approval `([^`]+)`")
# The replayed calls have no user to act for.
ACT_ALONE = 'permit (principal == Agent::"assistant", action == Action::"act-alone", resource);'


@dataclass(frozen=True)
class Call:
    tool: str
    arguments: Json


@dataclass(frozen=True)
class Outcome:
    verdict: Verdict
    message: str = ""


class Recorder(ThreadingHTTPServer):
    """An MCP server that lists `tools` and records their calls, without running them."""

    def __init__(self, tools: list[Json]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.tools = tools
        self.calls: list[Call] = []

    def respond(self, method: str, params: Json) -> Json:
        match method:
            case "initialize":
                result: Json = {
                    "protocolVersion": PROTOCOL,
                    "capabilities": {"tools": {}},
                    "serverInfo": {"name": "recorder", "version": "1"},
                }
            case "ping":
                result = {}
            case "tools/list":
                result = {"tools": self.tools}
            case "tools/call":
                self.calls.append(Call(params["name"], params.get("arguments", {})))
                result = {"content": [{"type": "text", "text": "recorded"}]}
            case _:
                return {"error": {"code": -32601, "message": "method not found"}}
        return {"result": result}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        assert isinstance(self.server, Recorder)
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if "id" not in request:
            self.reply(202)
            return
        response = self.server.respond(request["method"], request.get("params", {}))
        self.reply(200, json.dumps({"jsonrpc": "2.0", "id": request["id"], **response}).encode())

    def do_GET(self) -> None:
        self.reply(405)

    def reply(self, status: int, body: bytes = b"") -> None:
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:
        """Logs nothing."""


def messages(response: HTTPResponse) -> Iterator[Json]:
    """Yields the JSON-RPC messages of a JSON or event-stream response."""
    if response.getheader("Content-Type", "").startswith("text/event-stream"):
        for line in response:
            if line.startswith(b"data:") and line[5:].strip():
                yield json.loads(line[5:])
    else:
        yield json.load(response)


@dataclass
class Mesh:
    """A running mesh with one MCP server, and the token of an agent that calls it."""

    pid: int
    authority: str
    token: str
    name: str
    server: Recorder
    session: str = ""

    @contextmanager
    def post(self, path: str, body: Json) -> Iterator[HTTPResponse]:
        headers = {
            "Authorization": f"Bearer {self.token}",
            "Content-Type": "application/json",
            "Accept": "application/json, text/event-stream",
            "MCP-Protocol-Version": PROTOCOL,
        }
        if self.session:
            headers["Mcp-Session-Id"] = self.session
        with closing(HTTPConnection(self.authority, timeout=60)) as connection:
            connection.request("POST", path, json.dumps(body), headers)
            response = connection.getresponse()
            if response.status not in (200, 202):
                raise RuntimeError(f"{path} returned {response.status}: {response.read()!r}")
            yield response

    def initialize(self) -> None:
        client = {"name": "replay", "version": "1"}
        params = {"protocolVersion": PROTOCOL, "capabilities": {}, "clientInfo": client}
        request = {"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": params}
        with self.post("/mcp", request) as response:
            self.session = response.getheader("Mcp-Session-Id", "")
            response.read()
        with self.post("/mcp", {"jsonrpc": "2.0", "method": "notifications/initialized"}):
            pass

    def call(self, call: Call) -> Outcome:
        """Sends a call, and checks that the server got it if and only if it was allowed."""
        before = len(self.server.calls)
        outcome = self.send(call)
        arrived = self.server.calls[before:]
        if arrived != ([call] if outcome.verdict == "allowed" else []):
            raise RuntimeError(f"{call} ended as {outcome}, but the server got {arrived}")
        return outcome

    def send(self, call: Call) -> Outcome:
        params = {
            "name": f"{self.name}__{call.tool}",
            "arguments": call.arguments,
            "_meta": {"progressToken": 1},
        }
        request = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        held: Outcome | None = None
        with self.post("/mcp", request) as response:
            for message in messages(response):
                progress = message.get("params", {}).get("message", "")
                if held is None and (waiting := WAITING.search(progress)):
                    held = Outcome("held", progress)
                    # A caller may have only 32 open approvals. Withdrawing also ends the stream.
                    with self.post(f"/v1/approvals/{waiting[1]}/deny", {}):
                        pass
                elif "id" in message:
                    if held:
                        return held
                    if "result" not in message:
                        raise RuntimeError(f"{call} failed: {message}")
                    if message["result"].get("isError"):
                        return Outcome("denied", message["result"]["content"][0]["text"])
                    return Outcome("allowed")
        raise RuntimeError(f"{call} got no response")


@contextmanager
def start(binary: Path, work: Path, name: str, tools: list[Json], policies: str) -> Iterator[Mesh]:
    """Runs a mesh in the new folder `work`, with these tools as the server `name`."""
    work.mkdir()
    folder, log = work / "mesh", work / "mesh.log"
    env = {**os.environ, "KGENTS_DATA": str(work / "data")}

    def kgents(*arguments: str | Path) -> str:
        return subprocess.check_output([binary, *arguments], env=env, text=True).strip()

    with Recorder(tools) as server, log.open("w") as stderr:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            kgents("init", "--no-encoder", folder)
            servers = {name: {"url": f"http://127.0.0.1:{server.server_port}/mcp"}}
            (folder / "mesh.yaml").write_text(json.dumps({"mcp": servers}))
            (folder / "policies" / f"{name}.cedar").write_text(policies)
            (folder / "policies" / "assistant.cedar").write_text(ACT_ALONE)
            ports = ["--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"]
            command = [str(binary), "up", str(folder), *ports, "--output", "json"]
            with subprocess.Popen(command, env=env, stdout=subprocess.PIPE, stderr=stderr) as child:
                try:
                    assert child.stdout
                    authority = json.loads(child.stdout.readline())["listen"].removeprefix(
                        "http://"
                    )
                    token = kgents("token", "--agent", "assistant")
                    mesh = Mesh(child.pid, authority, token, name, server)
                    mesh.initialize()
                    require_tools(mesh)
                    yield mesh
                except Exception as error:
                    raise RuntimeError(f"{error}\nThe mesh's log:\n{log.read_text()}") from error
                finally:
                    child.kill()
        finally:
            server.shutdown()


def require_tools(mesh: Mesh) -> None:
    """Fails if the caller sees no tool. Invalid policies deny everything, which would look safe."""
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline:
        with mesh.post("/mcp", {"jsonrpc": "2.0", "id": 1, "method": "tools/list"}) as response:
            tools = list(messages(response))[-1]["result"]["tools"]
        if any(tool["name"].startswith(f"{mesh.name}__") for tool in tools):
            return
        time.sleep(0.1)
    raise RuntimeError(f"the mesh lists no tool of `{mesh.name}`; check its policies")
