"""The official Python SDK of A2A against a mesh.

Serves an agent of its own with the SDK's server, and registers it in the mesh three
times, each time with one binding. Then it talks to each through the mesh as a client
of each binding, with a bearer token: sends, streams, gets and cancels, so that every
binding is translated to every other. Each step that holds is a line of JSON; the first
that does not ends the script with 1.

Environment: KGENTS_MESH (URL), KGENTS_TOKEN (of the operator),
KGENTS_OTHER_TOKEN (of somebody else).
"""

import asyncio
import json
import os
import socket
import uuid

import grpc
import httpx
import uvicorn
from a2a.client import ClientConfig, ClientFactory
from a2a.server.agent_execution import AgentExecutor, RequestContext
from a2a.server.request_handlers import DefaultRequestHandler, GrpcHandler
from a2a.server.routes import (
    create_agent_card_routes,
    create_jsonrpc_routes,
    create_rest_routes,
)
from a2a.server.tasks import InMemoryTaskStore, TaskUpdater
from a2a.types import a2a_pb2 as a2a
from a2a.types import a2a_pb2_grpc
from a2a.utils.errors import TaskNotFoundError
from google.protobuf.json_format import MessageToDict
from starlette.applications import Starlette

BINDINGS = ["JSONRPC", "HTTP+JSON", "GRPC"]
DONE = a2a.TASK_STATE_COMPLETED


class Counter(AgentExecutor):
    """Counts as far as it is told, a number an artifact chunk; `wait` begins a
    task that works until it is cancelled; anything else is said back."""

    async def execute(self, context: RequestContext, event_queue) -> None:
        """Answers one message."""
        text = context.get_user_input()
        if not text.startswith(("count", "wait")):
            reply = a2a.Message(
                message_id=str(uuid.uuid4()),
                role=a2a.ROLE_AGENT,
                parts=[a2a.Part(text=f"you said {text}")],
            )
            await event_queue.enqueue_event(reply)
            return
        task = a2a.Task(
            id=context.task_id,
            context_id=context.context_id,
            status=a2a.TaskStatus(state=a2a.TASK_STATE_SUBMITTED),
            history=[context.message],
        )
        await event_queue.enqueue_event(task)
        updater = TaskUpdater(event_queue, context.task_id, context.context_id)
        await updater.start_work()
        if text.startswith("wait"):
            await asyncio.Event().wait()
        for number in range(1, int(text.split()[1]) + 1):
            await updater.add_artifact(
                [a2a.Part(text=str(number))], artifact_id=f"number-{number}"
            )
        await updater.complete()

    async def cancel(self, context: RequestContext, event_queue) -> None:
        """Ends a task that waits."""
        updater = TaskUpdater(event_queue, context.task_id, context.context_id)
        await updater.cancel()


def name_of(binding: str) -> str:
    """The name under which the agent is registered with this binding alone."""
    return "python-" + binding.lower().replace("+", "-")


def card_of(urls: dict[str, str]) -> a2a.AgentCard:
    """The agent's card, in the bindings that have a URL."""
    return a2a.AgentCard(
        name="Python counter",
        description="Counts up to a number.",
        version="1.0.0",
        supported_interfaces=[
            a2a.AgentInterface(
                url=url, protocol_binding=binding, protocol_version="1.0"
            )
            for binding, url in urls.items()
        ],
        capabilities=a2a.AgentCapabilities(streaming=True),
        default_input_modes=["text/plain"],
        default_output_modes=["text/plain"],
        skills=[
            a2a.AgentSkill(
                id="count",
                name="Count",
                description="Counts up to a number.",
                tags=["numbers"],
                examples=["count 3"],
            )
        ],
    )


class Served:
    """The agent, on a free port for HTTP and one for gRPC."""

    async def __aenter__(self) -> dict[str, str]:
        """Begins, and gives the URL of each binding."""
        listener = socket.create_server(("127.0.0.1", 0))
        base = f"http://127.0.0.1:{listener.getsockname()[1]}"
        self.grpc = grpc.aio.server()
        port = self.grpc.add_insecure_port("127.0.0.1:0")
        urls = [f"{base}/rpc", f"{base}/rest", f"127.0.0.1:{port}"]
        urls = dict(zip(BINDINGS, urls))
        card = card_of(urls)
        handler = DefaultRequestHandler(
            agent_executor=Counter(), task_store=InMemoryTaskStore(), agent_card=card
        )
        a2a_pb2_grpc.add_A2AServiceServicer_to_server(GrpcHandler(handler), self.grpc)
        await self.grpc.start()
        app = Starlette(
            routes=[
                *create_agent_card_routes(card),
                *create_jsonrpc_routes(handler, "/rpc"),
                *create_rest_routes(handler, path_prefix="/rest"),
            ]
        )
        self.http = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        self.serving = asyncio.create_task(self.http.serve(sockets=[listener]))
        while not self.http.started:
            await asyncio.sleep(0.01)
        return urls

    async def __aexit__(self, *_) -> None:
        """Ends."""
        self.http.should_exit = True
        await self.grpc.stop(None)
        await self.serving


def http_client(token: str | None) -> httpx.AsyncClient:
    """An HTTP client that shows this token."""
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    return httpx.AsyncClient(headers=headers, timeout=30, trust_env=False)


class Shows:
    """Adds a token to a gRPC call."""

    def __init__(self, token: str):
        self.token = token

    async def shown(self, call, details, message):
        """The call, with the token."""
        metadata = grpc.aio.Metadata(*(details.metadata or ()))
        metadata.add("authorization", f"Bearer {self.token}")
        return await call(details._replace(metadata=metadata), message)


class ShowsOnce(Shows, grpc.aio.UnaryUnaryClientInterceptor):
    """Of one answer."""

    intercept_unary_unary = Shows.shown


class ShowsStream(Shows, grpc.aio.UnaryStreamClientInterceptor):
    """Of many."""

    intercept_unary_stream = Shows.shown


def channel_with(token: str):
    """What makes gRPC channels that show this token."""
    shows = [ShowsOnce(token), ShowsStream(token)]
    return lambda url: grpc.aio.insecure_channel(url, interceptors=shows)


async def client_of(mesh: str, agent: str, token: str, binding: str, streaming: bool):
    """An SDK client for the agent, from the card that the mesh serves."""
    config = ClientConfig(
        httpx_client=http_client(token),
        grpc_channel_factory=channel_with(token),
        supported_protocol_bindings=[binding],
        streaming=streaming,
    )
    if binding == "GRPC":
        # With httpx's own name, the gRPC address is a URL.
        config.httpx_client.headers["User-Agent"] = "grpc-caller"
    return await ClientFactory(config).create_from_url(f"{mesh}/agents/{agent}")


def request(text: str, at_once: bool = False) -> a2a.SendMessageRequest:
    """A message of one text part."""
    message = a2a.Message(
        message_id=str(uuid.uuid4()), role=a2a.ROLE_USER, parts=[a2a.Part(text=text)]
    )
    configuration = a2a.SendMessageConfiguration(return_immediately=at_once)
    return a2a.SendMessageRequest(message=message, configuration=configuration)


async def refused(awaitable, wanted: type[Exception]) -> Exception:
    """What was raised; something else than `wanted`, or nothing, is a failure."""
    try:
        await awaitable
    except wanted as error:
        return error
    raise AssertionError(f"no {wanted.__name__} was raised")


class Script:
    """The steps from a client of one binding to an agent of one binding."""

    def __init__(self, mesh: str, binding: str, to: str):
        self.mesh = mesh
        self.binding = binding
        self.to = to
        self.agent = name_of(to)

    def done(self, step: str, **facts) -> None:
        """Tells that a step held."""
        told = {"from": self.binding, "to": self.to, "step": step, **facts}
        print(json.dumps(told), flush=True)

    async def client(self, token: str, streaming: bool):
        """A client of this binding."""
        return await client_of(self.mesh, self.agent, token, self.binding, streaming)

    async def run(self) -> None:
        """All steps."""
        mine, other = os.environ["KGENTS_TOKEN"], os.environ["KGENTS_OTHER_TOKEN"]
        streaming = await self.client(mine, True)
        whole = await self.client(mine, False)
        eve = await self.client(other, False)
        async with streaming, whole, eve:
            await self.card(mine)
            await self.send(whole)
            task = await self.stream(streaming)
            await self.tasks(whole, eve, task)
        await self.no_identity()

    async def card(self, token: str) -> None:
        """The card leads to the mesh, and nowhere else."""
        async with http_client(token) as http:
            path = f"/agents/{self.agent}/.well-known/agent-card.json"
            card = (await http.get(self.mesh + path)).json()
        listed = {one["protocolBinding"]: one for one in card["supportedInterfaces"]}
        assert set(listed) == set(os.environ["KGENTS_BINDINGS"].split()), card
        for binding, interface in listed.items():
            if binding == "GRPC":
                assert interface["url"] == self.mesh.removeprefix("http://"), card
                assert interface["tenant"] == self.agent, card
            else:
                assert interface["url"] == f"{self.mesh}/agents/{self.agent}", card
        self.done("card")

    async def send(self, client) -> None:
        """A message is answered by a message."""
        answers = [answer async for answer in client.send_message(request("hello"))]
        assert len(answers) == 1, answers
        assert answers[0].message.parts[0].text == "you said hello", answers
        self.done("send")

    async def stream(self, client) -> str:
        """A task is streamed from its beginning to its end."""
        kinds, texts, task = [], [], ""
        async for event in client.send_message(request("count 3")):
            kind = event.WhichOneof("payload")
            kinds.append(kind)
            if kind == "task":
                task = event.task.id
            if kind == "artifact_update":
                texts += [part.text for part in event.artifact_update.artifact.parts]
            if kind == "status_update":
                last = event.status_update.status.state
        assert kinds[0] == "task", kinds
        assert texts == ["1", "2", "3"], texts
        assert last == DONE, last
        self.done("stream", events=len(kinds))
        return task

    async def tasks(self, mine, eve, finished: str) -> None:
        """Tasks are read and cancelled by their owner alone."""
        got = await mine.get_task(a2a.GetTaskRequest(id=finished))
        assert got.status.state == DONE, got
        assert [part.text for one in got.artifacts for part in one.parts] == ["1", "2", "3"]
        self.done("get")
        begun = [answer async for answer in mine.send_message(request("wait", at_once=True))]
        task = begun[0].task.id
        assert task, begun
        await refused(eve.get_task(a2a.GetTaskRequest(id=task)), TaskNotFoundError)
        await refused(eve.cancel_task(a2a.CancelTaskRequest(id=task)), TaskNotFoundError)
        self.done("not-the-owner")
        cancelled = await mine.cancel_task(a2a.CancelTaskRequest(id=task))
        assert cancelled.status.state == a2a.TASK_STATE_CANCELED, cancelled
        self.done("cancel")
        await refused(mine.get_task(a2a.GetTaskRequest(id="nothing")), TaskNotFoundError)
        self.done("unknown-task")

    async def no_identity(self) -> None:
        """Nobody gets in without a token."""
        error = await refused(
            self.client("", False), Exception
        )
        assert "401" in repr(error), error
        self.done("no-identity")


async def main() -> None:
    """Serve, register, talk."""
    mesh = os.environ["KGENTS_MESH"]
    async with Served() as urls:
        async with http_client(os.environ["KGENTS_TOKEN"]) as http:
            for binding in BINDINGS:
                card = MessageToDict(card_of({binding: urls[binding]}))
                body = {"name": name_of(binding), "card": card}
                answer = await http.post(f"{mesh}/v1/agents", json=body)
                assert answer.status_code == 200, answer.text
        for binding in os.environ["KGENTS_BINDINGS"].split():
            for to in BINDINGS:
                await Script(mesh, binding, to).run()


if __name__ == "__main__":
    asyncio.run(main())
