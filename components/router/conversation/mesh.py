"""Starts a mesh, and asks it how it scores texts as new requests."""

import json
import os
import re
import socket
import subprocess
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

from corpus import Card

# For each text and agent: cosine, coverage and confidence.
Evidence = dict[str, dict[str, list[float]]]

START_SECONDS_MAX = 600

OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def free_addresses() -> list[str]:
    """Two different ones."""
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        return [f"127.0.0.1:{probe.getsockname()[1]}" for probe in (one, other)]


def write_folder(folder: Path, cards: list[Card]) -> None:
    (folder / "agents").mkdir(parents=True)
    (folder / "policies").mkdir()
    # No agent runs, so none may be probed.
    (folder / "mesh.yaml").write_text("health: {every: 24h}\nhistory: {days: 0}\n")
    (folder / "policies/all.cedar").write_text('@id("all") permit (principal, action, resource);')
    for card in cards:
        spec = {"description": card["description"], "skills": card["skills"], "interfaces": [{"url": "http://127.0.0.1:9/"}]}
        resource = {"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": card["name"]}, "spec": spec}
        (folder / f"agents/{card['name']}.json").write_text(json.dumps(resource))


def wait_until_trained(process: subprocess.Popen[bytes], admin: str) -> None:
    problem = "training has not ended"
    for _ in range(START_SECONDS_MAX):
        time.sleep(1)
        if process.poll() is not None:
            raise RuntimeError(f"the mesh exited with {process.returncode}")
        try:
            metrics = OPENER.open(f"http://{admin}/metrics").read().decode()
        except OSError as error:
            problem = str(error)
            continue
        if "agents_without_vectors 0" in metrics and re.search(r'model_state\{state="(learnt|kept)"\} 1', metrics):
            return
    raise TimeoutError(f"the mesh is not ready: {problem}")


def scores(decision: dict[str, Any], has_encoder: bool) -> dict[str, list[float]]:
    search = next(stage["evidence"] for stage in decision["explanation"]["rungs"] if stage["rung"] == "search") or {}
    if search.get("encoder") and not has_encoder:
        raise RuntimeError("the mesh found a sentence encoder that it should not have")
    found = {one["agent"]: [max(one["vector"] or 0.0, 0.0), one["coverage"], 0.0] for one in search.get("candidates", [])}
    for one in [decision, *decision["alternatives"]]:
        if one["agent"]:
            found.setdefault(one["agent"], [0.0, 0.0, 0.0])[2] = one["confidence"]
    return found


def evidence(kgents: str, cards: list[Card], texts: set[str], has_encoder: bool) -> Evidence:
    with tempfile.TemporaryDirectory() as root:
        write_folder(Path(root, "mesh"), cards)
        env = {**os.environ, "KGENTS_DATA": f"{root}/data", "KGENTS_LOG": "error"}
        if not has_encoder:
            env["XDG_CACHE_HOME"] = root
        address, admin = free_addresses()
        with subprocess.Popen([kgents, "up", f"{root}/mesh", "--listen", address, "--admin", admin], env=env, stdout=subprocess.DEVNULL) as process:
            try:
                wait_until_trained(process, admin)
                token = subprocess.check_output([kgents, "token"], env=env, text=True).strip()
                headers = {"authorization": f"Bearer {token}", "content-type": "application/json"}
                found = {}
                for text in sorted(texts):
                    body = json.dumps({"text": text, "explain": True}).encode()
                    with OPENER.open(urllib.request.Request(f"http://{address}/v1/route", body, headers)) as response:
                        found[text] = scores(json.load(response), has_encoder)
            finally:
                process.terminate()
    if has_encoder and not any(cosine for agents in found.values() for cosine, _, _ in agents.values()):
        raise RuntimeError("the mesh has no sentence encoder; run `kgents encoder install`")
    names = {card["name"] for card in cards}
    return {text: {agent: values for agent, values in agents.items() if agent in names} for text, agents in found.items()}
