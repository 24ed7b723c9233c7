"""One caller's mixed traffic to the four upstreams of serve.py, under the rules of policy.cedar.

Runs until standard input ends. For each line of input, prints `round` once every kind of flow has
run again for both sides. Prints failures to standard error, and at the end all flows as JSON."""

import argparse
import itertools
import json
import random
import sys
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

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
parser.add_argument("urls", nargs="+", help="replicas, a balancer or a sidecar; each flow picks one")
parser.add_argument("--token", help="the caller's token, unless the URL is its sidecar")
parser.add_argument("--reviewer", nargs=2, metavar=("URL", "TOKEN"), required=True)
parser.add_argument("--pause", type=float, default=0.5, help="seconds between the flows of one kind")
options = parser.parse_args()
reviewer = Client.of(*options.reviewer)
stop = threading.Event()
flows: list[Json] = []
SUPERVISED = {"x-kgents-data-class": "supervised"}


def poll(what: str, is_done: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not is_done():
        if time.monotonic() > deadline:
            raise Failed(f"timed out waiting for {what}")
        time.sleep(0.3)


class Session:
    """A session at /mcp. The server's count shows that its own session lasts too."""

    def __init__(self, client: Client, side: str) -> None:
        self.side, self.calls = side, 0
        self.headers = {"accept": "application/json, text/event-stream"}
        hello = {"protocolVersion": MCP_VERSION, "capabilities": {}, "clientInfo": {"name": "load", "version": "1"}}
        body = {"jsonrpc": "2.0", "id": 0, "method": "initialize", "params": hello}
        self.headers["mcp-session-id"] = client.adding(self.headers).send("POST", "/mcp", body)[1]
        client.adding(self.headers).send("POST", "/mcp", {"jsonrpc": "2.0", "method": "notifications/initialized"})

    def call(self, client: Client, tool: str, seconds: float) -> None:
        arguments = {"id": client.headers["traceparent"], "ms": int(seconds * 1000)}
        params = {"name": f"{self.side}-tools__{tool}", "arguments": arguments}
        self.calls += 1
        expect(f"call {self.calls} of", client.adding(self.headers).rpc("/mcp", "tools/call", params))

    def close(self, client: Client) -> None:
        client.adding(self.headers).send("DELETE", "/mcp")


sessions: dict[str, Session] = {}


def task(client: Client, side: str, seconds: float) -> None:
    begun = client.say(side, f"work {seconds}")[0]["task"]
    expect(COMPLETED, client.a2a(side, "GetTask", {"id": begun["id"]}))


def stream(client: Client, side: str, seconds: float) -> None:
    events = client.say(side, f"work {seconds}", "SendStreamingMessage")
    expect(COMPLETED, events[-1])
    expect(COMPLETED, client.a2a(side, "GetTask", {"id": events[0]["task"]["id"]}))


def model(client: Client, _side: str, seconds: float) -> None:
    client.infer(seconds)


def chain(client: Client, side: str, seconds: float) -> None:
    expect(COMPLETED, client.say(side, f"chain {seconds}"))


def capped_chain(client: Client, side: str, seconds: float) -> None:
    chain(client.adding({"x-kgents-cap": "calls=3,tokens=5000"}), side, seconds)


def long_session(client: Client, side: str, seconds: float) -> None:
    # A failed call drops its session, so that one fault is reported once.
    session = sessions.pop(side, None) or Session(client, side)
    session.call(client, "add", seconds)
    sessions[side] = session


def new_session(client: Client, side: str, seconds: float, tool: str = "add") -> None:
    session = Session(client, side)
    session.call(client, tool, seconds)
    session.close(client)


def approve(approval: str, seconds: float) -> None:
    time.sleep(seconds)
    reviewer.send("POST", f"/v1/approvals/{approval}/approve", {})


def held_tool(client: Client, side: str, seconds: float) -> None:
    seen: set[str] = set()

    def review() -> bool:
        if call.done():
            call.result()
            raise Failed("the tool ran without approval")
        for approval in reviewer.send("GET", "/v1/approvals?status=pending")[0][0]["approvals"]:
            if not approval["tool"] or approval["id"] in seen:
                continue
            seen.add(approval["id"])
            # A list has no arguments.
            shown = reviewer.send("GET", f"/v1/approvals/{approval['id']}")[0][0]
            if client.headers["traceparent"] in json.dumps(shown):
                approve(approval["id"], seconds / 2)
                return True
        return False

    with ThreadPoolExecutor() as pool:
        call = pool.submit(new_session, client, side, seconds / 2, "refund")
        poll("the request for approval", review)
        call.result()


def held_message(client: Client, side: str, seconds: float) -> None:
    def has_completed() -> bool:
        read = client.a2a(side, "GetTask", {"id": held})[0]
        if read["status"]["state"] == "TASK_STATE_WORKING":
            return False
        expect(COMPLETED, read["status"])
        return True

    client = client.adding(SUPERVISED)
    held = client.say(side, f"work {seconds / 2}")[0]["task"]["id"]
    approve(held.removeprefix("kgents-"), seconds / 2)
    poll("the approved message", has_completed)


Flow = Callable[[Client, str, float], None]
# The calls of agents, tools and models that a flow causes, and their tokens.
KINDS: dict[Flow, tuple[int, int]] = {
    task: (1, AGENT_TOKENS),
    stream: (1, AGENT_TOKENS),
    model: (1, MODEL_TOKENS),
    chain: (3, AGENT_TOKENS + MODEL_TOKENS),
    capped_chain: (3, AGENT_TOKENS + MODEL_TOKENS),
    long_session: (1, 0),
    new_session: (1, 0),
    held_tool: (1, 0),
    held_message: (1, AGENT_TOKENS),
}


def repeat(kind: Flow) -> None:
    calls, tokens = KINDS[kind]
    for side in itertools.cycle(random.sample(SIDES, len(SIDES))):
        url, trace, seconds = random.choice(options.urls), uuid.uuid4().hex, random.uniform(0, 2)
        flow: Json = {"kind": kind.__name__, "side": side, "has_sidecar": not options.token, "trace": trace}
        flow |= {"calls": calls, "tokens": tokens, "began": time.time()}
        try:
            kind(Client.of(url, options.token).adding({"traceparent": f"00-{trace}-{trace[:16]}-00"}), side, seconds)
        except FAILURES as error:
            flow["error"] = repr(error)
            print(time.strftime("%T"), url, kind.__name__, side, flow["error"], file=sys.stderr)
        flows.append(flow | {"delay": round(time.time() - flow["began"] - seconds, 2)})
        if stop.wait(options.pause):
            return


def is_ready() -> bool:
    """Whether all upstreams are served. These calls use no tokens."""
    try:
        for url, side in itertools.product(options.urls, SIDES):
            client = Client.of(url, options.token)
            client.say(side, "probe 0")
            trace = uuid.uuid4().hex
            new_session(client.adding({"traceparent": f"00-{trace}-{trace[:16]}-00"}), side, 0)
    except FAILURES as error:
        print(f"not ready yet: {error!r}", file=sys.stderr)
        return False
    return True


def wait_for_round() -> None:
    since, count = time.time(), len(KINDS) * len(SIDES)
    poll("a round", lambda: len({(each["kind"], each["side"]) for each in flows if each["began"] > since}) == count)


poll("the upstreams", is_ready)
with ThreadPoolExecutor(len(KINDS)) as workers:
    running = [workers.submit(repeat, kind) for kind in KINDS]
    try:
        for _ in sys.stdin:
            wait_for_round()
            print("round", flush=True)
    finally:
        stop.set()
for worker in running:
    worker.result()
print(json.dumps(flows))
