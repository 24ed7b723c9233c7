"""The client and the constants that load.py and serve.py share. The client never retries."""

import http.client
import json
import uuid
from contextlib import closing
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlsplit

Json = dict[str, Any]

AGENT_TOKENS = 7
MODEL_TOKENS = 20
COMPLETED = "TASK_STATE_COMPLETED"
MCP_VERSION = "2025-06-18"
# The first word of an upstream's name. The upstreams of `injected` have sidecars.
SIDES = ("plain", "injected")


class Failed(Exception):
    """A response is not the expected one."""


FAILURES = (Failed, OSError, http.client.HTTPException, LookupError, ValueError, TypeError)


def expect(part: str, response: object) -> None:
    if part not in json.dumps(response):
        raise Failed(f"no `{part}` in {json.dumps(response)}")


@dataclass
class Client:
    url: str
    headers: dict[str, str]

    @staticmethod
    def of(url: str, token: str | None) -> "Client":
        return Client(url, {"authorization": f"Bearer {token}"} if token else {})

    def adding(self, headers: dict[str, str]) -> "Client":
        return Client(self.url, self.headers | headers)

    def send(self, method: str, path: str, body: Json | None = None) -> tuple[list[Json], str]:
        """Returns the response's JSON body or its events, and its MCP session."""
        headers = self.headers | {"content-type": "application/json"}
        with closing(http.client.HTTPConnection(urlsplit(self.url).netloc, timeout=60)) as connection:
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        failure = Failed(f"{method} {path} {(body or {}).get('method', '')}: {response.status} {text}")
        if response.status >= 300:
            raise failure
        texts = [text]
        if "event-stream" in response.getheader("content-type", ""):
            texts = [line[5:].strip() for line in text.splitlines() if line.startswith("data:")]
        messages = [json.loads(each) for each in texts if each not in ("", "[DONE]")]
        if any("error" in each or each.get("result", {}).get("isError") for each in messages):
            raise failure
        return messages, response.getheader("mcp-session-id", "")

    def rpc(self, path: str, method: str, params: Json) -> list[Json]:
        body = {"jsonrpc": "2.0", "id": uuid.uuid4().hex, "method": method, "params": params}
        return [each["result"] for each in self.send("POST", path, body)[0] if "result" in each]

    def a2a(self, side: str, method: str, params: Json) -> list[Json]:
        return self.adding({"a2a-version": "1.0"}).rpc(f"/agents/{side}-agent", method, params)

    def say(self, side: str, text: str, method: str = "SendMessage") -> list[Json]:
        message = {"messageId": uuid.uuid4().hex, "role": "ROLE_USER", "parts": [{"text": text}]}
        return self.a2a(side, method, {"message": message})

    def infer(self, seconds: float) -> None:
        messages = [{"role": "user", "content": f"{seconds:.2f}"}]
        body = {"model": "m", "messages": messages, "max_tokens": MODEL_TOKENS, "stream": True}
        expect('"finish_reason": "stop"', self.send("POST", "/v1/chat/completions", body)[0])
