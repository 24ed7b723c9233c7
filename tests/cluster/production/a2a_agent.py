"""An agent on the A2A SDK's server. It does what the first word of a message says:

  relay AGENT TEXT    sends TEXT to AGENT through the sidecar
  infer               calls the model through the sidecar
  job SECONDS         starts a task that completes after that time
  count NUMBER        streams that many chunks
  connect HOST PORT   opens a TCP connection, without the sidecar

Its answer begins with its own name. Its pods share their tasks in a folder, as they would in a database.
"""

import asyncio
import time
import uuid
from collections.abc import Callable, Mapping
from pathlib import Path

import httpx
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.context import ServerCallContext
from a2a.server.events import EventQueue
from a2a.server.request_handlers import DefaultRequestHandler
from a2a.server.routes import create_agent_card_routes, create_jsonrpc_routes
from a2a.server.tasks import TaskStore, TaskUpdater
from a2a.types import a2a_pb2 as a2a
from records import AGENT_TOKENS, MODEL_TOKENS
from sse_starlette.sse import AppStatus
from starlette.applications import Starlette

SIDECAR = "http://127.0.0.1:8422"
CHUNK_SECONDS = 0.3
Recorder = Callable[[Mapping[str, str], str], None]


class SharedTasks(TaskStore):
    def __init__(self, folder: Path) -> None:
        self.folder = folder

    async def save(self, task: a2a.Task, context: ServerCallContext) -> None:
        (self.folder / task.id).write_bytes(task.SerializeToString())

    async def get(self, task_id: str, context: ServerCallContext) -> a2a.Task | None:
        if not (self.folder / task_id).exists():
            return None
        task = a2a.Task.FromString((self.folder / task_id).read_bytes())
        if "endsAt" in task.metadata and task.metadata["endsAt"] <= time.time():
            task.status.state = a2a.TASK_STATE_COMPLETED
        return task

    async def list(self, params: a2a.ListTasksRequest, context: ServerCallContext) -> a2a.ListTasksResponse:
        return a2a.ListTasksResponse()

    async def delete(self, task_id: str, context: ServerCallContext) -> None:
        (self.folder / task_id).unlink(missing_ok=True)


class Executor(AgentExecutor):
    def __init__(self, name: str, record_arrival: Recorder) -> None:
        self.name = name
        self.record_arrival = record_arrival
        self.sidecar = httpx.AsyncClient(base_url=SIDECAR, timeout=100)

    async def execute(self, context: RequestContext, event_queue: EventQueue) -> None:
        text = context.get_user_input()
        headers = context.call_context.state["headers"]
        self.record_arrival(headers, text)
        word, _, rest = text.partition(" ")
        if word not in ("job", "count"):
            chain = {name: headers[name] for name in ("baggage", "traceparent")}
            part = a2a.Part(text=f"{self.name} {await self.answer(word, rest, chain)}")
            usage = {"usage": {"totalTokens": AGENT_TOKENS}}
            reply = a2a.Message(message_id=str(uuid.uuid4()), role=a2a.ROLE_AGENT, parts=[part], metadata=usage)
            await event_queue.enqueue_event(reply)
            return
        task = a2a.Task(id=context.task_id, context_id=context.context_id, status={"state": "TASK_STATE_WORKING"})
        if word == "job":
            task.metadata["endsAt"] = time.time() + float(rest)
        await event_queue.enqueue_event(task)
        if word == "count":
            updater = TaskUpdater(event_queue, task.id, task.context_id)
            for number in range(int(rest)):
                await asyncio.sleep(CHUNK_SECONDS)
                await updater.add_artifact([a2a.Part(text=str(number))])
            await updater.complete()

    async def answer(self, word: str, rest: str, chain: dict[str, str]) -> str:
        if word == "relay":
            return await self.relay(*rest.split(" ", 1), chain=chain)
        if word == "infer":
            messages = [{"role": "user", "content": "hello"}]
            body = {"model": "small", "messages": messages, "max_tokens": MODEL_TOKENS, "stream": True}
            response = await self.sidecar.post("/v1/chat/completions", json=body, headers=chain)
            return "inferred" if '"stop"' in response.text else f"failed: {response.text}"
        if word == "connect":
            host, port = rest.split()
            try:
                _, connection = await asyncio.wait_for(asyncio.open_connection(host, int(port)), 3)
            except (ConnectionError, TimeoutError):
                return "blocked"
            connection.close()
            return "connected"
        return "answered"

    async def relay(self, agent: str, text: str, *, chain: dict[str, str]) -> str:
        message = {"messageId": str(uuid.uuid4()), "role": "ROLE_USER", "parts": [{"text": text}]}
        body = {"jsonrpc": "2.0", "id": 1, "method": "SendMessage", "params": {"message": message}}
        response = await self.sidecar.post(f"/agents/{agent}", json=body, headers=chain | {"a2a-version": "1.0"})
        result = response.json().get("result")
        return str(result["message"]["parts"][0]["text"]) if result else f"failed: {response.text}"

    async def cancel(self, context: RequestContext, event_queue: EventQueue) -> None:
        raise NotImplementedError("the scenario cancels no task")


def application(name: str, tasks: Path, record_arrival: Recorder) -> Starlette:
    # Otherwise SIGTERM ends the SDK's streams at once.
    AppStatus.disable_automatic_graceful_drain()  # type: ignore[no-untyped-call, unused-ignore]
    interface = {"url": "http://localhost:8080/", "protocol_binding": "JSONRPC", "protocol_version": "1.0"}
    card = a2a.AgentCard(name=name, supported_interfaces=[interface], capabilities={"streaming": True})
    executor = Executor(name, record_arrival)
    handler = DefaultRequestHandler(agent_executor=executor, task_store=SharedTasks(tasks), agent_card=card)
    return Starlette(routes=[*create_agent_card_routes(card), *create_jsonrpc_routes(handler, "/")])
