"""The scenario's servers: serve.py CLUSTER NAME.

`payments` is an MCP server, `llm` imitates a model provider, and every other name is an A2A agent.
Each appends the calls that reach it to /data/arrivals.jsonl.
While the file /data/broken-NAME exists, a server answers calls with 500.
"""

import asyncio
import json
import sys
from collections.abc import AsyncIterator, Mapping
from pathlib import Path

import uvicorn
from records import MODEL_TOKENS
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import PlainTextResponse, StreamingResponse
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

CLUSTER, NAME = sys.argv[1:]
DATA = Path("/data")
CHUNK_SECONDS = 0.2


def record_arrival(headers: Mapping[str, str], text: str) -> None:
    arrival = {"trace": headers["traceparent"].split("-")[1], "cluster": CLUSTER, "target": NAME, "text": text}
    with (DATA / "arrivals.jsonl").open("a") as file:
        file.write(json.dumps(arrival) + "\n")


def model() -> ASGIApp:
    async def chunks(prompt: str) -> AsyncIterator[str]:
        """Repeats the prompt in pieces that are shorter than a masked secret."""
        for start in range(0, len(prompt), 12):
            choice = {"index": 0, "delta": {"content": prompt[start : start + 12]}}
            yield f"data: {json.dumps({'choices': [choice]})}\n\n"
            await asyncio.sleep(CHUNK_SECONDS)
        usage = {"prompt_tokens": MODEL_TOKENS - 1, "completion_tokens": 1, "total_tokens": MODEL_TOKENS}
        last = {"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}], "usage": usage}
        yield f"data: {json.dumps(last)}\n\ndata: [DONE]\n\n"

    async def complete(request: Request) -> StreamingResponse:
        prompt = (await request.json())["messages"][-1]["content"]
        record_arrival(request.headers, prompt)
        return StreamingResponse(chunks(prompt), media_type="text/event-stream")

    return Starlette(routes=[Route("/v1/chat/completions", complete, methods=["POST"])])


def tools() -> ASGIApp:
    from mcp.server.mcpserver import Context, MCPServer

    server = MCPServer(NAME, log_level="WARNING")

    async def refund(order: str, amount: int, context: Context) -> str:
        """Refunds a payment."""
        record_arrival(context.headers or {}, order)
        return f"{NAME}@{CLUSTER} refunded {amount}"

    server.add_tool(refund)
    application: ASGIApp = server.streamable_http_app(host="0.0.0.0", json_response=True, stateless_http=True)
    return application


def agent() -> ASGIApp:
    from a2a_agent import application

    (DATA / "tasks").mkdir(exist_ok=True)
    return application(f"{NAME}@{CLUSTER}", DATA / "tasks", record_arrival)


def breakable(application: ASGIApp) -> ASGIApp:
    async def serve(scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("method") == "POST" and (DATA / f"broken-{NAME}").exists():
            await PlainTextResponse("out of order", status_code=500)(scope, receive, send)
        else:
            await application(scope, receive, send)

    return serve


if __name__ == "__main__":
    served = {"llm": model, "payments": tools}.get(NAME, agent)()
    host = "0.0.0.0" if NAME == "llm" else "127.0.0.1"
    uvicorn.run(breakable(served), host=host, port=8080, log_level="warning", timeout_graceful_shutdown=100)
