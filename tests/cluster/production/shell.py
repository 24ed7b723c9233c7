"""Runs `kubectl`, `helm` and `kgents` against one cluster, as its administrator would."""

import asyncio
import json
import os
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from records import Json

SCENARIO = Path(__file__).parent
ROOT = SCENARIO.parents[2]
PRODUCTION = ROOT / "spinkube/production"
# The folder of run.sh, which ends with the scenario.
WORK = Path(os.environ["WORK"])
# The CA of the Ingress, the registry and PostgreSQL.
CA = WORK / "ca.crt"
STARTED = time.time()


class Failed(Exception):
    """A command has failed, or a result is not the expected one."""


def say(text: str) -> None:
    print(f"production: {time.time() - STARTED:4.0f} s  {text}")


async def run_binary(*command: object, stdin: str = "") -> bytes:
    pipe = asyncio.subprocess.PIPE
    words = [str(word) for word in command]
    process = await asyncio.create_subprocess_exec(*words, stdin=pipe, stdout=pipe, stderr=pipe)
    output, errors = await process.communicate(stdin.encode())
    if process.returncode != 0:
        raise Failed(f"{' '.join(words)}\n{(output[-4000:] + errors).decode(errors='replace')}")
    return output


async def run(*command: object, stdin: str = "") -> str:
    return (await run_binary(*command, stdin=stdin)).decode()


async def eventually[T](attempt: Callable[[], Awaitable[T]], seconds: float = 300, pause: float = 1) -> T:
    """Repeats `attempt` while it raises `Failed` or an error of the network."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return await attempt()
        except (Failed, OSError):
            if time.monotonic() > deadline:
                raise
        await asyncio.sleep(pause)


def expect(part: str, text: object) -> None:
    if part not in str(text):
        raise Failed(f"no `{part}` in: {text}")


@dataclass(frozen=True)
class Cluster:
    name: str
    # The first three numbers of its nodes' addresses.
    network: str
    nodes: int
    binary: Path

    @property
    def host(self) -> str:
        return f"mesh.{self.name}.example.com"

    @property
    def folder(self) -> Path:
        """Holds the data of the cluster's pods."""
        return WORK / f"{self.name}-data"

    async def kubectl(self, words: str, *more: object, stdin: str = "") -> str:
        return await run("kubectl", "--context", self.name, *words.split(), *more, stdin=stdin)

    async def items(self, words: str) -> list[Json]:
        listed: list[Json] = json.loads(await self.kubectl(f"{words} -o json"))["items"]
        return listed

    async def apply(self, *objects: Json) -> None:
        listed = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        # Validation downloads the schemas, which a busy API server takes too long to merge after new CRDs.
        await self.kubectl("apply --validate=false -f -", stdin=listed)

    async def kgents(self, words: str, *more: object) -> str:
        return await run(self.binary, "--context", self.name, *words.split(), *more)

    async def json(self, words: str) -> Any:
        return json.loads(await self.kgents(f"{words} --output json"))

    async def in_pod(self, words: str) -> bytes:
        """Runs `kgents` in a pod of the nucleus."""
        command = f"kubectl --context {self.name} -n kgents exec svc/kgents -- kgents {words}"
        return await run_binary(*command.split())

    async def helm(self, *flags: str) -> None:
        values = ["-f", PRODUCTION / "values.yaml", "-f", PRODUCTION / f"{self.name}.yaml"]
        # The scenario's registry stands in for the published one.
        values += ["--set", "image.repository=registry.example.com/team/kgents"]
        values += ["--set", "spinkube.registry=registry.example.com/team/reflexes"]
        values += ["--set", "spinkube.caCertSecret=registry-ca"]
        upgrade = f"helm --kube-context {self.name} upgrade --install kgents -n kgents --wait --timeout 10m"
        await run(*upgrade.split(), ROOT / "spinkube/chart", *values, *flags)

    async def settle(self) -> None:
        """Waits until every Deployment is up to date, and no pod is starting or stopping."""

        async def check() -> None:
            for item in await self.items("get deployments,pods -A"):
                name = item["metadata"]["name"]
                status = item["status"]
                if item["kind"] == "Deployment":
                    counts = {status.get(key) for key in ("replicas", "updatedReplicas", "readyReplicas")}
                    is_current = status.get("observedGeneration") == item["metadata"]["generation"]
                    if not is_current or counts != {item["spec"]["replicas"]}:
                        raise Failed(f"the Deployment {name} of {self.name} is not ready: {status}")
                elif "deletionTimestamp" in item["metadata"]:
                    raise Failed(f"the pod {name} of {self.name} is still stopping")

        await eventually(check, seconds=600, pause=6)
