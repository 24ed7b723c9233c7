"""An MCP server on standard streams whose tools are the JSON of its first argument.

A call answers with its arguments, the working directory and the variable KEY. With a second
argument the server starts after so many seconds, and exits on an unknown method as early SDKs do.
"""

import json
import os
import sys
import time

is_early = len(sys.argv) > 2
if is_early:
    time.sleep(float(sys.argv[2]))

for line in sys.stdin:
    request = json.loads(line)
    if "id" not in request:
        continue
    params = request.get("params") or {}
    ran = f"ran {params.get('arguments')} in {os.getcwd()} with {os.getenv('KEY')}"
    results = {
        "initialize": {
            "protocolVersion": "2025-06-18",
            "capabilities": {"tools": {}, "resources": {}},
            "serverInfo": {"name": "tools", "version": "1"},
        },
        "ping": {},
        "tools/list": {"tools": json.loads(sys.argv[1])},
        "tools/call": {"content": [{"type": "text", "text": ran}]},
        "resources/list": {"resources": []},
        "resources/templates/list": {"resourceTemplates": []},
        "resources/read": {"contents": [{"uri": params.get("uri"), "text": "page"}]},
    }
    if request["method"] in results:
        outcome = {"result": results[request["method"]]}
    elif is_early:
        sys.exit("unknown method")
    else:
        outcome = {"error": {"code": -32601, "message": "unknown method"}}
    print(json.dumps({"jsonrpc": "2.0", "id": request["id"], **outcome}), flush=True)
