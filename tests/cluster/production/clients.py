"""A user who calls the mesh through the Ingress, with the official A2A, MCP and OpenAI clients.

No client retries. Each keeps its connections open between flows.
"""

import ssl
import time
import uuid
from collections.abc import Awaitable, Callable
from contextvars import ContextVar
from typing import Any

import httpx
import httpx2
import mcp
import openai
from a2a.client import Client, ClientConfig, ClientFactory
from a2a.types import a2a_pb2 as a2a
from mcp.client.streamable_http import streamable_http_client
from records import MODEL_TOKENS, Flow
from shell import CA, Cluster, Failed

# Longer than any wait in the mesh, so that the mesh's own error arrives.
TIMEOUT_SECONDS = 120
current: ContextVar[tuple[Flow, dict[str, str]]] = ContextVar("the running flow and its headers")


async def on_request(request: Any) -> None:
    flow, headers = current.get()
    request.headers.update(headers | {"traceparent": f"00-{flow.trace}-{uuid.uuid4().hex[:16]}-00"})


async def on_response(response: Any) -> None:
    if event := response.headers.get("kgents-event"):
        current.get()[0].events.append(event)


def describe(error: BaseException) -> str:
    if isinstance(error, BaseExceptionGroup):
        return "; ".join(describe(inner) for inner in error.exceptions)
    cause = error.__cause__
    body = cause.response.text if isinstance(cause, httpx.HTTPStatusError) and cause.response.is_closed else ""
    return f"{error!r} {getattr(error, 'data', None) or ''} {body}".strip()


class User:
    def __init__(self, cluster: Cluster, name: str, tenant: str, key: str, flows: list[Flow]) -> None:
        self.cluster = cluster.name
        self.other = "eu" if cluster.name == "us" else "us"
        self.name = name
        self.tenant = tenant
        self.flows = flows
        self.url = f"https://{cluster.host}"
        settings: dict[str, Any] = {
            "headers": {"authorization": f"Bearer {key}"},
            "verify": ssl.create_default_context(cafile=CA),
            "timeout": TIMEOUT_SECONDS,
            "trust_env": False,
            "event_hooks": {"request": [on_request], "response": [on_response]},
        }
        self.http = httpx.AsyncClient(**settings)
        self.http2 = httpx2.AsyncClient(**settings)
        self.openai = openai.AsyncOpenAI(base_url=f"{self.url}/v1", api_key=key, http_client=self.http2, max_retries=0)
        self.cards: dict[tuple[str, bool], Client] = {}

    @staticmethod
    async def create(cluster: Cluster, name: str, tenant: str, flows: list[Flow]) -> "User":
        key = await cluster.kgents(f"keys create --user {name} --group {tenant}")
        return User(cluster, name, tenant, key.strip(), flows)

    async def run(self, kind: str, steps: Callable[["User", Flow], Awaitable[None]]) -> Flow:
        """Runs a flow, and records it with its result."""
        now = time.time()
        flow = Flow(kind, self.cluster, self.name, self.tenant, uuid.uuid4().hex, began=now, step_began=now)
        current.set((flow, {}))
        try:
            await steps(self, flow)
        except Exception as error:  # noqa: BLE001 - each SDK has errors of its own, and the judge reads them all.
            flow.error = describe(error)
        flow.ended = time.time()
        self.flows.append(flow)
        return flow

    def add_header(self, name: str, value: str) -> None:
        """Adds a header to the further requests of the running flow."""
        current.get()[1][name] = value

    async def agent(self, name: str, streaming: bool = False) -> Client:
        """A client from the card that the mesh serves. Without a name, the mesh routes the messages."""
        if (name, streaming) not in self.cards:
            factory = ClientFactory(ClientConfig(httpx_client=self.http, streaming=streaming))
            self.cards[name, streaming] = await factory.create_from_url(
                f"{self.url}/agents/{name}" if name else self.url
            )
        return self.cards[name, streaming]

    async def send(self, agent: str, text: str, streaming: bool = False, wait: bool = True) -> list[a2a.StreamResponse]:
        message = a2a.Message(message_id=str(uuid.uuid4()), role=a2a.ROLE_USER, parts=[a2a.Part(text=text)])
        request = a2a.SendMessageRequest(message=message, configuration={"return_immediately": not wait})
        client = await self.agent(agent, streaming)
        return [response async for response in client.send_message(request)]

    async def ask(self, agent: str, text: str) -> str:
        [response] = await self.send(agent, text)
        if not response.HasField("message"):
            raise Failed(f"the answer is no message: {response}")
        return str(response.message.parts[0].text)

    async def call_tool(self, tool: str, arguments: dict[str, Any], mode: str) -> str:
        async with mcp.Client(streamable_http_client(f"{self.url}/mcp", http_client=self.http2), mode=mode) as client:
            return str((await client.call_tool(tool, arguments)).content)

    async def complete(self, prompt: str) -> str:
        stream = await self.openai.chat.completions.create(
            model="small", messages=[{"role": "user", "content": prompt}], max_tokens=MODEL_TOKENS, stream=True
        )
        choices = [choice async for chunk in stream for choice in chunk.choices]
        if not choices or choices[-1].finish_reason != "stop":
            raise Failed(f"the stream has ended early: {choices[-1:]}")
        return "".join(choice.delta.content or "" for choice in choices)
