"""An MCP program with one thread. Its tools answer with its process id and its TOKEN.

`identify` answers at once, `work` after 1.5 s, and `block` never. The file `working` exists during `work`.
"""

import json
import os
import sys
import time
from pathlib import Path

TOOLS = [{"name": name, "inputSchema": {"type": "object"}} for name in ("identify", "work", "block")]
RESULTS = {
    "initialize": {
        "protocolVersion": "2025-11-25",
        "capabilities": {"tools": {}},
        "serverInfo": {"name": "blocking", "version": "1"},
    },
    "ping": {},
    "tools/list": {"tools": TOOLS},
    "tools/call": {"content": [{"type": "text", "text": f"|{os.getpid()} {os.environ['TOKEN']}|"}]},
}

parent = os.getppid()
for request in map(json.loads, sys.stdin):
    tool = request.get("params", {}).get("name")
    if tool == "work":
        Path("working").touch()
        time.sleep(1.5)
        Path("working").unlink()
    while tool == "block" and os.getppid() == parent:
        time.sleep(0.2)
    result = RESULTS.get(request.get("method"))
    outcome = {"error": {"code": -32601, "message": "unknown method"}} if result is None else {"result": result}
    if "id" in request:
        print(json.dumps({"jsonrpc": "2.0", "id": request["id"], **outcome}), flush=True)
