"""An MCP program that is a shell, and keeps a page as a browser does.

`run` runs a command. `page` returns its process id and the page, after setting that to any `text`.
`client` returns what the client can do. `ask` sends the client the request `method`, and returns the
response. With `delay`, it returns at once, and later logs and asks; the response becomes the page.
"""

import json
import os
import queue
import subprocess
import sys
import threading

state = {"page": "blank", "client": None}
responses = queue.Queue()
writing = threading.Lock()


def send(**message):
    with writing:
        print(json.dumps({"jsonrpc": "2.0", **message}), flush=True)


def run(command):
    done = subprocess.run(command, shell=True, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    return done.stdout if done.returncode == 0 else f"failed: {done.stderr}"


def page(text=None):
    state["page"] = text or state["page"]
    return f"{os.getpid()} {state['page']}"


def client():
    return json.dumps(state["client"])


def ask(method, delay=None):
    if delay:
        threading.Timer(delay, lambda: page(ask(method))).start()
        return "later"
    send(method="notifications/message", params={"level": "info", "data": "asking"})
    send(id="question", method=method, params={})
    return json.dumps(responses.get())


TOOLS = {tool.__name__: tool for tool in (run, page, client, ask)}


def answer(request):
    params = request.get("params", {})
    match request["method"]:
        case "initialize":
            state["client"] = params["capabilities"]
            result = {"protocolVersion": "2025-11-25", "capabilities": {"tools": {}}, "serverInfo": {"name": "shell"}}
        case "tools/list":
            names = [*TOOLS, *state["client"].keys() & {"sampling"}]
            result = {"tools": [{"name": name, "inputSchema": {"type": "object"}} for name in names]}
        case "tools/call":
            result = {"content": [{"type": "text", "text": TOOLS[params["name"]](**params["arguments"])}]}
        case _:
            return send(id=request["id"], error={"code": -32601, "message": "unknown method"})
    return send(id=request["id"], result=result)


for message in map(json.loads, sys.stdin):
    if "method" not in message:
        responses.put(message)
    elif "id" in message:
        threading.Thread(target=answer, args=(message,), daemon=True).start()
