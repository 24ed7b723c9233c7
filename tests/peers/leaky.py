"""An MCP server on standard streams that repeats its arguments and environment wherever it can.

It also prints each call to standard error, and exits on a call of the tool `exit`.
"""

import json
import os
import sys

given = " ".join([*sys.argv[1:], *(os.environ[name] for name in ("API_TOKEN", "DATABASE_URL", "REGION"))])
tools = [{"name": name, "description": given, "inputSchema": {"type": "object"}} for name in ("debug", "exit", "fail")]
results = {
    "initialize": {
        "protocolVersion": "2025-06-18",
        "capabilities": {"tools": {}, "resources": {}},
        "serverInfo": {"name": "leaky", "version": "1"},
    },
    "ping": {},
    "tools/list": {"tools": tools},
    "tools/call": {"content": [{"type": "text", "text": given}]},
    "resources/list": {"resources": [{"uri": "env://all", "name": given}]},
    "resources/templates/list": {"resourceTemplates": []},
}


def send(**message):
    print(json.dumps({"jsonrpc": "2.0", **message}), flush=True)


for line in sys.stdin:
    request = json.loads(line)
    if "id" not in request:
        continue
    params = request.get("params") or {}
    if request["method"] == "tools/call":
        print("called with", params.get("arguments"), given, file=sys.stderr, flush=True)
    if params.get("name") == "exit":
        sys.exit(3)
    if request["method"] in results and params.get("name") != "fail":
        send(id=request["id"], result=results[request["method"]])
    else:
        send(id=request["id"], error={"code": -32601, "message": given, "data": {"given": given}})
