"""Serves an A2A agent with the official SDK."""

import uvicorn
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import InMemoryTaskStore
from a2a.types import a2a_pb2 as a2a
from starlette.applications import Starlette


async def serve(name, address, skill, executor):
    card = a2a.AgentCard(
        name=name,
        description=skill.description,
        version="1.0.0",
        supported_interfaces=[a2a.AgentInterface(url=f"http://{address}/", protocol_binding="JSONRPC", protocol_version="1.0")],
        capabilities=a2a.AgentCapabilities(streaming=True),
        default_input_modes=["text/plain"],
        default_output_modes=["text/plain"],
        skills=[skill],
    )
    handler = DefaultRequestHandler(agent_executor=executor, task_store=InMemoryTaskStore(), agent_card=card)
    app = Starlette(routes=[*create_agent_card_routes(card), *create_jsonrpc_routes(handler, "/")])
    host, port = address.split(":")
    await uvicorn.Server(uvicorn.Config(app, host=host, port=int(port), log_level="warning")).serve()
