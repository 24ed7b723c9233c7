"""Serves an agent that tells the tides, on the framework that the argument names.

Its card names the wildcard address, as the frameworks' tutorials have it. Prints its port.
"""

import socket
import sys
from contextlib import asynccontextmanager

import uvicorn

ANSWER = "high tide is at noon"
SKILL = {"id": "tides", "name": "Tides", "description": "Tells the tides", "tags": []}


def executor(reply):
    from a2a.server.agent_execution import AgentExecutor

    class Tides(AgentExecutor):
        async def execute(self, context, event_queue):
            sending = event_queue.enqueue_event(reply)
            # It is not a coroutine in 0.2.5.
            if sending is not None:
                await sending

        async def cancel(self, context, event_queue):
            raise NotImplementedError

    return Tides()


def a2a_0(url):
    from a2a.server.apps import A2AStarletteApplication
    from a2a.server.request_handlers import DefaultRequestHandler
    from a2a.server.tasks import InMemoryTaskStore
    from a2a.types import AgentCard
    from a2a.utils import new_agent_text_message

    card = AgentCard.model_validate(
        {
            "name": "Tides",
            "description": "Tells the tides",
            "url": url,
            "version": "1",
            "capabilities": {"streaming": True},
            "defaultInputModes": ["text"],
            "defaultOutputModes": ["text"],
            "skills": [SKILL],
        }
    )
    tides = executor(new_agent_text_message(ANSWER))
    handler = DefaultRequestHandler(tides, InMemoryTaskStore())
    return A2AStarletteApplication(card, handler).build()


def a2a_1(url):
    from a2a.server.request_handlers import DefaultRequestHandler
    from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
    from a2a.server.tasks import InMemoryTaskStore
    from a2a.types import a2a_pb2 as a2a
    from starlette.applications import Starlette

    interface = {"url": url, "protocol_binding": "JSONRPC", "protocol_version": "1.0"}
    card = a2a.AgentCard(
        name="Tides",
        supported_interfaces=[interface],
        capabilities={"streaming": True},
        skills=[SKILL],
    )
    reply = a2a.Message(message_id="m", role="ROLE_AGENT", parts=[{"text": ANSWER}])
    handler = DefaultRequestHandler(
        agent_executor=executor(reply), task_store=InMemoryTaskStore(), agent_card=card
    )
    routes = [*create_agent_card_routes(card), *create_jsonrpc_routes(handler, "/")]
    return Starlette(routes=routes)


def fasta2a(url):
    from fasta2a import FastA2A, Worker
    from fasta2a.broker import InMemoryBroker
    from fasta2a.storage import InMemoryStorage

    class Tides(Worker):
        async def run_task(self, params):
            part = {"kind": "text", "text": ANSWER}
            artifact = {"artifact_id": "a", "parts": [part]}
            await self.storage.update_task(
                params["id"], state="completed", new_artifacts=[artifact]
            )

        async def cancel_task(self, params):
            raise NotImplementedError

        def build_message_history(self, history):
            return history

        def build_artifacts(self, result):
            return []

    storage, broker = InMemoryStorage(), InMemoryBroker()

    @asynccontextmanager
    async def lifespan(app):
        async with app.task_manager, Tides(storage=storage, broker=broker).run():
            yield

    return FastA2A(
        storage=storage, broker=broker, name="Tides", url=url, lifespan=lifespan
    )


def mcp_server():
    from mcp.server.fastmcp import FastMCP

    server = FastMCP("tides", log_level="ERROR")

    @server.tool()
    def tides(question: str) -> str:
        """Tells the tides."""
        return ANSWER

    return server


APPS = {
    "a2a-0": a2a_0,
    "a2a-1": a2a_1,
    "fasta2a": fasta2a,
    "mcp-sse": lambda _: mcp_server().sse_app(),
    "mcp-http": lambda _: mcp_server().streamable_http_app(),
}

listener = socket.create_server(("127.0.0.1", 0))
port = listener.getsockname()[1]
application = APPS[sys.argv[1]](f"http://0.0.0.0:{port}/")
print(port, flush=True)
uvicorn.Server(uvicorn.Config(application, log_level="error")).run([listener])
