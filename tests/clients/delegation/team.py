"""An orchestrator and its two workers, to be run by `opentelemetry-instrument`.

`planner` calls `flights` in its user's conversation, and then `hotels` with a reference to that task.
A worker answers with what it has seen. `flights` serves two messages at a time, so two requests overlap.

Arguments: the agent's name and its IP:PORT. Environment: MESH_URL, MESH_TOKEN.
"""

import asyncio
import json
import os
import sys
from collections import defaultdict

import httpx
from a2a import helpers
from a2a.client import ClientConfig, ClientFactory
from a2a.server.agent_execution import AgentExecutor
from a2a.server.tasks import TaskUpdater
from a2a.types import a2a_pb2 as a2a
from serving import serve

URL, TOKEN = os.environ["MESH_URL"], os.environ["MESH_TOKEN"]


async def planner():
    factory = ClientFactory(ClientConfig(httpx_client=httpx.AsyncClient(headers={"Authorization": f"Bearer {TOKEN}"}, timeout=100)))
    flights, hotels = [await factory.create_from_url(f"{URL}/agents/{name}") for name in ("flights", "hotels")]

    async def ask(client, context, references):
        message = helpers.new_text_message(context.get_user_input(), context_id=context.context_id, role=a2a.ROLE_USER)
        message.reference_task_ids.extend(references)
        events = [event async for event in client.send_message(a2a.SendMessageRequest(message=message))]
        return events[0].task.id, json.loads("".join(helpers.get_stream_response_text(event) for event in events))

    async def act(context):
        flight, at_flights = await ask(flights, context, [])
        _, at_hotels = await ask(hotels, context, [flight])
        return {"flight": flight, "flights": at_flights, "hotels": at_hotels}

    return act


def worker(at_once):
    histories, waiting = defaultdict(list), []

    async def act(context):
        released = asyncio.Event()
        waiting.append(released)
        if len(waiting) == at_once:
            while waiting:
                waiting.pop().set()
        await released.wait()
        history = histories[context.context_id]
        history.append(context.get_user_input())
        return {"context": context.context_id, "references": list(context.message.reference_task_ids), "history": history}

    return act


class Executor(AgentExecutor):
    """Runs each message as a task, whose artifact is JSON."""

    def __init__(self, act):
        self.act = act

    async def execute(self, context, event_queue):
        await event_queue.enqueue_event(helpers.new_task_from_user_message(context.message))
        updater = TaskUpdater(event_queue, context.task_id, context.context_id)
        await updater.add_artifact([a2a.Part(text=json.dumps(await self.act(context)))])
        await updater.complete()

    async def cancel(self, context, event_queue):
        await TaskUpdater(event_queue, context.task_id, context.context_id).cancel()


async def main(name, address):
    skill = a2a.AgentSkill(id="book", name="Book", description="Books a trip.", tags=["travel"])
    act = await planner() if name == "planner" else worker(2 if name == "flights" else 1)
    await serve(name, address, skill, Executor(act))


asyncio.run(main(*sys.argv[1:]))
