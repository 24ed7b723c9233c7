"""The calls of the differential test, and the ways in which the mesh may differ from a direct connection.

A difference is a function. It checks its part of the two outcomes, and then makes that part equal.
"""

import json
from dataclasses import dataclass, field

from provider import ERRORS, KEY

HI = [{"role": "user", "content": "Say hi in 日本語"}]
PNG = "iVBORw0KGgo" + "A" * 4001
SCHEMA = {"type": "object", "properties": {"zone": {"type": "string"}, "city": {"type": "string"}}, "required": ["city"]}
CHAT_TOOLS = [{"type": "function", "function": {"name": "weather", "parameters": SCHEMA}}]
ANTHROPIC_TOOLS = [{"name": "weather", "description": "The weather", "input_schema": SCHEMA}]
VENDORS = {"gpt": "openai", "text": "openai", "eu": "azure", "gemini": "gemini", "org": "vllm", "claude": "anthropic"}


@dataclass
class Case:
    vendor: str
    method: str
    arguments: dict = field(default_factory=dict)
    positional: list = field(default_factory=list)
    differences: list = field(default_factory=list)
    # What a direct call gives, so that two calls cannot agree by failing alike.
    status: int = 200
    raises: bool | None = False

    def __post_init__(self):
        if self.vendor == "anthropic":
            self.differences.insert(0, sends_key_as_configured)


def asks_for_usage(direct, mesh):
    """A chat stream gets `stream_options.include_usage`."""
    for sent, got in zip(direct["received"], mesh["received"], strict=True):
        before, after = json.loads(sent["body"]), json.loads(got["body"])
        assert after.pop("stream_options") == before.pop("stream_options", {}) | {"include_usage": True}
        # Dumping keeps the order of the other keys.
        sent["body"], got["body"] = json.dumps(before), json.dumps(after)


def sends_key_as_configured(direct, mesh):
    """The provider's `key_header` carries the key. Anthropic accepts it in either header."""
    for sent in direct["received"]:
        if sent["headers"].pop("authorization", None):
            sent["headers"]["x-api-key"] = KEY


def masks_key(direct, mesh):
    assert KEY in direct["body"]
    direct |= json.loads(json.dumps({name: direct[name] for name in ["body", "error"]}).replace(KEY, "***"))


def answers_itself(status):
    """The status, exception and body are the mesh's."""

    def difference(direct, mesh):
        assert mesh["status"] == status and "kgents-error-source" not in mesh["notes"], mesh
        assert status != direct["status"] or mesh["error"]["class"] == direct["error"]["class"]
        direct |= {name: mesh[name] for name in ["status", "error", "body"]}

    return difference


def calls_no_provider(direct, mesh):
    assert not mesh["received"]
    direct |= {"received": [], "headers": {}, "request_id": None}


def reports_the_break(direct, mesh):
    """A stream that breaks off ends with an error event of the mesh, not with a broken connection."""
    assert "broke off" in json.dumps([mesh["error"], mesh["results"][-1]]), mesh
    direct |= {name: mesh[name] for name in ["error", "request_id"]}
    mesh["results"] = [event for event in mesh["results"] if "broke off" not in json.dumps(event)]


def hides_timings(direct, mesh):
    """llama.cpp puts its `timings` into the last chunk. That is then the chunk with the usage, which the caller does not see."""
    del direct["results"][-1]["timings"]


def lists_all_providers(direct, mesh):
    """The mesh joins the lists of its providers, and names each model's provider as its owner."""
    names = [model["id"] for model in direct["results"]]
    mesh["results"] = [model for model in mesh["results"] if model["id"] in names]
    for model in direct["results"]:
        if "owned_by" in model:
            model["owned_by"] = "openai"
    direct |= {"received": mesh["received"], "headers": {}, "request_id": None}


def case(method, model, vendor=None, differences=(), raises=False, **arguments):
    is_stream = arguments.get("stream") or method.endswith(".stream")
    if method.startswith("chat") and is_stream and not arguments.get("stream_options", {}).get("include_usage"):
        differences = [asks_for_usage, *differences]
    vendor = vendor or VENDORS[model.replace("/", "-").split("-")[0]]
    status = ERRORS.get(model, [200])[0]
    return Case(vendor, method, {"model": model, **arguments}, [], list(differences), status, status != 200 or raises)


def chat(model, method="create", messages=HI, **more):
    return case(f"chat.completions.{method}", model, messages=messages, **more)


def respond(model, method="create", input="hi", **more):
    return case(f"responses.{method}", model, input=input, **more)


def message(model, method="create", messages=HI, max_tokens=2000, **more):
    return case(f"messages.{method}", model, messages=messages, max_tokens=max_tokens, **more)


def chat_cases():
    image = {"type": "image_url", "image_url": {"url": f"data:image/png;base64,{PNG}", "detail": "low"}}
    call = {"id": "call_1", "type": "function", "function": {"name": "weather", "arguments": "{}"}}
    loop = [*HI, {"role": "assistant", "tool_calls": [call]}, {"role": "tool", "tool_call_id": "call_1", "content": "rain"}]
    for model in ["gpt-a", "eu-chat", "gemini-a", "org/a"]:
        yield chat(model)
        yield chat(model, stream=True)
    yield chat("gpt-a", temperature=0.1, max_tokens=50, seed=2**53 - 1, stop=["\n"], logit_bias={"9": -1, "10": 1}, user="u")
    yield chat("gpt-a", max_completion_tokens=50, reasoning_effort="low", service_tier="flex", n=2, top_p=None)
    yield chat("gpt-a", response_format={"type": "json_schema", "json_schema": {"name": "place", "schema": SCHEMA}})
    yield chat("gpt-a", messages=[{"role": "user", "content": [{"type": "text", "text": "What is it?"}, image]}])
    yield chat("gpt-a", messages=loop, tools=CHAT_TOOLS, tool_choice="auto")
    yield chat("gpt-a", stream=True, stream_options={"include_usage": True}, tools=CHAT_TOOLS)
    yield chat("gpt-a", stream_options={"include_obfuscation": False}, stream=True)
    yield chat("gpt-a", "stream")
    yield case("embeddings.create", "text-embedding-a", input=["a", "b"])
    yield case("embeddings.create", "text-embedding-a", input=[[1, 2]], encoding_format="float", dimensions=3)
    yield case("embeddings.create", "eu-embed", input=["a"])
    yield Case("openai", "models.list", differences=[lists_all_providers])
    yield Case("openai", "models.retrieve", positional=["gpt-b"], differences=[lists_all_providers])


def response_cases():
    yield respond("gpt-a", metadata={"name": "first"}, instructions="Be brief.", max_output_tokens=50)
    yield respond("gpt-a", metadata={"name": "second"}, previous_response_id="resp_first", stream=True)
    yield respond("gpt-a", input=[{"type": "item_reference", "id": "msg_second"}, *HI], reasoning={"effort": "low"})
    yield respond("gpt-a", "stream")
    yield respond("eu-chat")
    yield Case("openai", "responses.retrieve", {"include": ["reasoning.encrypted_content"]}, ["resp_second"])
    yield Case("openai", "responses.input_items.list", {"limit": 5, "order": "asc", "after": "msg_0"}, ["resp_first"])
    yield Case("openai", "responses.delete", positional=["resp_first"])
    yield Case("openai", "responses.retrieve", positional=["resp_first"], status=404, raises=True)
    yield Case("openai", "responses.retrieve", {}, ["resp_absent"], [answers_itself(404), calls_no_provider], 404, True)


def anthropic_cases():
    system = [{"type": "text", "text": "Be brief.", "cache_control": {"type": "ephemeral", "ttl": "1h"}}]
    image = {"type": "image", "source": {"type": "base64", "media_type": "image/png", "data": PNG}}
    thought = {"type": "thinking", "thinking": "Hm.", "signature": "c2ln"}
    loop = [
        *HI,
        {"role": "assistant", "content": [thought, {"type": "tool_use", "id": "toolu_1", "name": "weather", "input": {"user_id": "7"}}]},
        {"role": "user", "content": [{"type": "tool_result", "tool_use_id": "toolu_1", "content": [image]}]},
    ]
    everything = {"system": system, "tools": ANTHROPIC_TOOLS, "thinking": {"type": "enabled", "budget_tokens": 1024}, "messages": loop}
    yield message("claude-a", metadata={"user_id": "u"}, stop_sequences=["\n"])
    yield message("claude-a", **everything)
    yield message("claude-a", stream=True, **everything)
    yield message("claude-a", "stream", **everything)
    yield case("beta.messages.create", "claude-a", messages=HI, max_tokens=50, betas=["one-2025-01-01", "two-2025-01-01"])
    yield case("messages.count_tokens", "claude-a", **everything)
    yield Case("anthropic", "models.list", differences=[lists_all_providers])
    yield Case("anthropic", "models.retrieve", positional=["claude-b"], differences=[lists_all_providers])


def error_cases():
    for model in ERRORS:
        differences = {"key": [answers_itself(502)], "leak": [masks_key]}.get(model.rpartition("-")[2], [])
        for stream in [False, True]:
            yield (message if model.startswith("claude") else chat)(model, stream=stream, differences=differences)
    yield respond("gpt-context", stream=True)
    yield case("embeddings.create", "gpt-rate", input=["a"])
    yield case("messages.count_tokens", "claude-absent", messages=HI)
    for model in ["gpt-early", "gpt-late", "org/m-late"]:
        yield chat(model, stream=True, raises=True)
    for model in ["claude-early", "claude-late"]:
        yield message(model, stream=True, raises=True)
    # Whether these raise depends on the client.
    for model in ["gpt-early", "gpt-late", "gpt-failed"]:
        yield respond(model, stream=True, raises=None)
    for call, model in [(chat, "gpt-cut"), (respond, "gpt-cut"), (message, "claude-cut")]:
        yield call(model, stream=True, raises=True, differences=[reports_the_break])


def scripted():
    return [*chat_cases(), *response_cases(), *anthropic_cases(), *error_cases()]


def llama():
    question, too_long = ([{"role": "user", "content": text}] for text in ["What is the capital of France?", "word " * 3000])
    openai, anthropic = ({"vendor": vendor, "max_tokens": 4} for vendor in ["openai", "llama-anthropic"])
    yield case("embeddings.create", "smol", "openai", input=["hi"])
    yield case("messages.count_tokens", "smol", "llama-anthropic", messages=question)
    yield chat("smol", messages=question, stream=True, stream_options={"include_usage": True}, **openai)
    yield message("smol", "stream", messages=question, **anthropic)
    for stream in [False, True]:
        yield chat("smol", messages=question, stream=stream, differences=[hides_timings] * stream, **openai)
        yield respond("smol", input=question[0]["content"], vendor="openai", max_output_tokens=16, stream=stream)
        yield message("smol", messages=question, stream=stream, **anthropic)
        for call, options in [(chat, openai), (message, anthropic)]:
            refused = call("smol", messages=too_long, stream=stream, raises=True, **options)
            refused.status = 400
            yield refused
