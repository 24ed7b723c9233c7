"""The official clients read responses in which a rule redacts secrets and cards.

The argument selects the clients: `models`, `a2a` or `mcp`. Each response is scripted at the mock
upstream, whole and as streams with seeded splits. The script prints how many streams it compared.

Environment: KGENTS_MESH, KGENTS_TOKEN, UPSTREAM (the mock's URL), SECRET, CARD, and optionally SEED.
"""

import asyncio
import json
import os
import random
import sys
import urllib.request

MESH, TOKEN, SECRET, CARD = (os.environ[name] for name in ["KGENTS_MESH", "KGENTS_TOKEN", "SECRET", "CARD"])
SEED = int(os.environ.get("SEED", 0))
SPLITS = 10

TEXT = f'Grüße 🦜, "use" {SECRET}\nor ghp_short, pay with {CARD} in 東京, and again {SECRET}'
CLEAN_TEXT = TEXT.replace(SECRET, "[REDACTED:secret]").replace(CARD, "[REDACTED:card]")
# As JSON text it has escapes, which a split can cut too.
ARGUMENTS = json.dumps({"note": TEXT, "card": int(CARD), "count": 3})
CLEAN_ARGUMENTS = {"note": CLEAN_TEXT, "card": "[REDACTED:card]", "count": 3}
CLEAN = (CLEAN_TEXT, CLEAN_ARGUMENTS)


def answer_with(script):
    request = urllib.request.Request(f"{os.environ['UPSTREAM']}/script", json.dumps(script).encode())
    urllib.request.urlopen(request).close()


def split(text, number):
    """Split 0 has one character a piece."""
    generator = random.Random(f"{SEED} {number}")
    count = generator.randint(1, 20) if number else len(text) - 1
    cuts = [0, *sorted(generator.sample(range(1, len(text)), count)), len(text)]
    return [text[start:end] for start, end in zip(cuts, cuts[1:])]


def check(what, actual, expected):
    assert actual == expected, f"SEED={SEED}, {what}:\n{actual!r} is not\n{expected!r}"


def chat_script(texts, arguments):
    head = {"id": "chatcmpl-1", "created": 1, "model": "small"}
    call = {"id": "call_1", "type": "function", "function": {"name": "pay", "arguments": ARGUMENTS}}
    message = {"role": "assistant", "content": TEXT, "tool_calls": [call]}
    whole = {**head, "object": "chat.completion", "choices": [{"index": 0, "message": message, "finish_reason": "tool_calls"}]}
    deltas = [{"role": "assistant", "content": ""}, *({"content": text} for text in texts)]
    deltas.append({"tool_calls": [{"index": 0, **call, "function": {"name": "pay", "arguments": ""}}]})
    deltas += [{"tool_calls": [{"index": 0, "function": {"arguments": piece}}]} for piece in arguments]
    choices = [{"index": 0, "delta": delta, "finish_reason": None} for delta in deltas]
    choices.append({"index": 0, "delta": {}, "finish_reason": "tool_calls"})
    return whole, [*({**head, "object": "chat.completion.chunk", "choices": [choice]} for choice in choices), "[DONE]"]


def responses_script(texts, arguments):
    part = {"type": "output_text", "text": TEXT, "annotations": []}
    message = {"id": "msg_$TASK", "type": "message", "role": "assistant", "status": "completed", "content": [part]}
    call = {"id": "fc_$TASK", "type": "function_call", "call_id": "call_1", "name": "pay", "arguments": ARGUMENTS}
    whole = {"id": "resp_$TASK", "object": "response", "created_at": 1, "model": "small", "status": "completed", "output": [message, call]}
    in_text = {"item_id": message["id"], "output_index": 0, "content_index": 0}
    in_call = {"item_id": call["id"], "output_index": 1}
    events = [
        {"type": "response.created", "response": {**whole, "status": "in_progress", "output": []}},
        {"type": "response.output_item.added", "output_index": 0, "item": {**message, "status": "in_progress", "content": []}},
        {"type": "response.content_part.added", **in_text, "part": {**part, "text": ""}},
        *({"type": "response.output_text.delta", **in_text, "delta": text, "logprobs": []} for text in texts),
        {"type": "response.output_text.done", **in_text, "text": TEXT, "logprobs": []},
        {"type": "response.content_part.done", **in_text, "part": part},
        {"type": "response.output_item.done", "output_index": 0, "item": message},
        {"type": "response.output_item.added", "output_index": 1, "item": {**call, "arguments": ""}},
        *({"type": "response.function_call_arguments.delta", **in_call, "delta": piece} for piece in arguments),
        {"type": "response.function_call_arguments.done", **in_call, "name": "pay", "arguments": ARGUMENTS},
        {"type": "response.output_item.done", "output_index": 1, "item": call},
        {"type": "response.completed", "response": whole},
    ]
    return whole, [{**event, "sequence_number": number} for number, event in enumerate(events)]


def anthropic_script(texts, arguments):
    call = {"type": "tool_use", "id": "toolu_1", "name": "pay", "input": json.loads(ARGUMENTS)}
    stop, usage = {"stop_reason": "tool_use", "stop_sequence": None}, {"input_tokens": 3, "output_tokens": 9}
    whole = {"id": "msg_1", "type": "message", "role": "assistant", "model": "claude", **stop, "usage": usage}
    events = [{"type": "message_start", "message": {**whole, "content": [], "stop_reason": None}}]
    blocks = [
        ({"type": "text", "text": ""}, [{"type": "text_delta", "text": text} for text in texts]),
        ({**call, "input": {}}, [{"type": "input_json_delta", "partial_json": piece} for piece in arguments]),
    ]
    for index, (block, deltas) in enumerate(blocks):
        events.append({"type": "content_block_start", "index": index, "content_block": block})
        events += [{"type": "content_block_delta", "index": index, "delta": delta} for delta in deltas]
        events.append({"type": "content_block_stop", "index": index})
    events += [{"type": "message_delta", "delta": stop, "usage": usage}, {"type": "message_stop"}]
    return {**whole, "content": [{"type": "text", "text": TEXT}, call]}, events


def models():
    import anthropic
    import openai

    gpt = openai.OpenAI(base_url=f"{MESH}/v1", api_key=TOKEN, max_retries=0)
    claude = anthropic.Anthropic(base_url=MESH, api_key=TOKEN, max_retries=0)
    messages = [{"role": "user", "content": "hello"}]

    def of_completion(completion):
        message = completion.choices[0].message
        return message.content, json.loads(message.tool_calls[0].function.arguments)

    def of_response(response):
        return response.output_text, json.loads(response.output[1].arguments)

    def of_message(message):
        return message.content[0].text, message.content[1].input

    def chat_deltas(chunk):
        deltas = [choice.delta for choice in chunk.choices]
        calls = [call.function.arguments or "" for delta in deltas for call in delta.tool_calls or []]
        return "".join(delta.content or "" for delta in deltas), "".join(calls)

    def responses_deltas(event):
        kinds = ["response.output_text.delta", "response.function_call_arguments.delta"]
        return [event.delta if event.type == kind else "" for kind in kinds]

    def anthropic_deltas(event):
        delta = getattr(event, "delta", None)
        return getattr(delta, "text", ""), getattr(delta, "partial_json", "")

    apis = [
        (chat_script, gpt.chat.completions, {"model": "small", "messages": messages}, of_completion, chat_deltas, "get_final_completion"),
        (responses_script, gpt.responses, {"model": "small", "input": "hello"}, of_response, responses_deltas, "get_final_response"),
        (anthropic_script, claude.messages, {"model": "claude", "messages": messages, "max_tokens": 50}, of_message, anthropic_deltas, "get_final_message"),
    ]
    streams = 0
    for script, api, request, read, read_deltas, final in apis:
        answer_with({"body": script([], [])[0]})
        check(f"{script.__name__}, whole", read(api.create(**request)), CLEAN)
        for number in range(SPLITS):
            what = f"{script.__name__}, split {number}"
            answer_with({"events": script(split(TEXT, number), split(ARGUMENTS, number))[1]})
            events = list(api.create(**request, stream=True))
            text, arguments = map("".join, zip(*map(read_deltas, events)))
            check(f"{what}, deltas", (text, json.loads(arguments)), CLEAN)
            numbers = [event.sequence_number for event in events if hasattr(event, "sequence_number")]
            check(f"{what}, sequence numbers", numbers, sorted(numbers))
            with api.stream(**request) as stream:
                check(f"{what}, helper", read(getattr(stream, final)()), CLEAN)
            streams += 2
    return streams


async def a2a():
    from a2a.types.a2a_pb2 import TASK_STATE_COMPLETED
    from a2a_python import client_of, request

    ids = {"taskId": "$TASK", "contextId": "$TASK"}
    task = {"id": "$TASK", "contextId": "$TASK", "status": {"state": "TASK_STATE_WORKING"}}
    done = {"state": "TASK_STATE_COMPLETED"}

    def artifact(text):
        return {"artifactId": "a", "parts": [{"text": text}]}

    async def assemble(client):
        parts = []
        async for event in client.send_message(request("hello")):
            if event.HasField("task"):
                parts, state = [part for one in event.task.artifacts for part in one.parts], event.task.status.state
            elif event.HasField("artifact_update"):
                update = event.artifact_update
                parts = [*(parts if update.append else []), *update.artifact.parts]
            else:
                state = event.status_update.status.state
        return "".join(part.text for part in parts), state

    streams, expected = 0, (CLEAN_TEXT, TASK_STATE_COMPLETED)
    for binding in ["JSONRPC", "HTTP+JSON"]:
        answer_with({"result": {"task": {**task, "status": done, "artifacts": [artifact(TEXT)]}}})
        check(f"{binding}, whole", await assemble(await client_of(MESH, "teller", TOKEN, binding, False)), expected)
        client = await client_of(MESH, "teller", TOKEN, binding, True)
        for number in range(SPLITS):
            pieces = split(TEXT, number)
            updates = [{**ids, "artifact": artifact(piece), "append": index > 0} for index, piece in enumerate(pieces)]
            # Agents need not mark the last chunk.
            updates[-1]["lastChunk"] = number % 2 == 0
            events = [{"task": task}, *({"artifactUpdate": update} for update in updates), {"statusUpdate": {**ids, "status": done}}]
            answer_with({"events": [{"result": event} for event in events]})
            check(f"{binding}, split {number}", await assemble(client), expected)
            streams += 1
    return streams


async def mcp():
    import httpx2
    from mcp import Client
    from mcp.client.streamable_http import streamable_http_client

    result = {"result": {"content": [{"type": "text", "text": TEXT}], "structuredContent": json.loads(ARGUMENTS)}}
    progress = {"method": "notifications/progress", "params": {"progress": 1, "message": TEXT}}
    modes = ["auto", "legacy"]
    async with httpx2.AsyncClient(headers={"Authorization": f"Bearer {TOKEN}"}, timeout=60) as http:
        for mode in modes:
            async with Client(streamable_http_client(f"{MESH}/agents/shop/mcp", http_client=http), mode=mode) as client:
                messages = asyncio.Queue()

                async def on_progress(_progress, _total, message):
                    await messages.put(message)

                for script in [result, {"events": [progress, result]}]:
                    answer_with(script)
                    called = await client.call_tool("lookup", {}, progress_callback=on_progress)
                    check(mode, (called.content[0].text, called.structured_content), CLEAN)
                check(f"{mode}, progress", await asyncio.wait_for(messages.get(), 60), CLEAN_TEXT)
    return len(modes)


if __name__ == "__main__":
    clients = sys.argv[1]
    print(models() if clients == "models" else asyncio.run({"a2a": a2a, "mcp": mcp}[clients]()))
