"""Two A2A agents that know nothing about chains, to be run by `opentelemetry-instrument`.

Each asks a model first. `planner` then calls `clerk`, which calls the tool `refund` of `payments`.
An agent shares its connections and its MCP session among all requests.

Arguments: the agent's name and its IP:PORT. Environment: MESH_URL, MESH_TOKEN.
"""

import asyncio
import os
import sys
from contextlib import asynccontextmanager

import httpx
import httpx2
from a2a import helpers
from a2a.client import ClientConfig, ClientFactory
from a2a.server.agent_execution import AgentExecutor
from a2a.server.tasks import TaskUpdater
from a2a.types import a2a_pb2 as a2a
from mcp import Client, MCPError
from mcp.client.streamable_http import streamable_http_client
from openai import AsyncOpenAI
from serving import serve

URL, TOKEN = os.environ["MESH_URL"], os.environ["MESH_TOKEN"]
HTTP_OPTIONS = {"headers": {"Authorization": f"Bearer {TOKEN}"}, "timeout": 100}


@asynccontextmanager
async def planner():
    async with httpx.AsyncClient(**HTTP_OPTIONS) as http:
        client = await ClientFactory(ClientConfig(httpx_client=http)).create_from_url(f"{URL}/agents/clerk")

        async def act(text):
            request = a2a.SendMessageRequest(message=helpers.new_text_message(text, role=a2a.ROLE_USER))
            return "".join([helpers.get_stream_response_text(event) async for event in client.send_message(request)])

        yield act


@asynccontextmanager
async def clerk():
    http = httpx2.AsyncClient(**HTTP_OPTIONS)
    async with http, Client(streamable_http_client(f"{URL}/agents/payments/mcp", http_client=http)) as session:

        async def act(text):
            try:
                result = await session.call_tool("refund", {"order": text})
            except MCPError as error:
                return error.message
            return result.content[0].text

        yield act


class Executor(AgentExecutor):
    """Runs each message as a task, which the SDK executes in the background."""

    def __init__(self, act):
        self.act = act
        self.model = AsyncOpenAI(base_url=f"{URL}/v1", api_key=TOKEN, max_retries=0, timeout=100)

    async def execute(self, context, event_queue):
        await event_queue.enqueue_event(helpers.new_task_from_user_message(context.message))
        updater = TaskUpdater(event_queue, context.task_id, context.context_id)
        await updater.start_work()
        messages = [{"role": "user", "content": context.get_user_input()}]
        completion = await self.model.chat.completions.create(model="small", messages=messages, max_tokens=10)
        answer = await self.act(completion.choices[0].message.content)
        await updater.add_artifact([a2a.Part(text=answer)])
        await updater.complete()

    async def cancel(self, context, event_queue):
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


async def main(name, address):
    skill = a2a.AgentSkill(id="refund", name="Refund", description="Refunds an order.", tags=["orders"])
    async with {"planner": planner, "clerk": clerk}[name]() as act:
        await serve(name, address, skill, Executor(act))


asyncio.run(main(*sys.argv[1:]))
