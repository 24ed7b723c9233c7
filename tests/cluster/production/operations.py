"""The operations that run under load. Each returns when the mesh has settled again."""

import asyncio
import os
import random
import signal
import ssl
import time
import uuid
from dataclasses import dataclass

import callers
from clients import User
from install import replace_ingress_certificate
from observe import firing_alerts, nucleus_processes
from records import Evidence, Flow, Operation
from shell import WORK, Cluster, Failed, eventually, expect, run, say

CUT_SECONDS = 120
# Shorter than the default of ten minutes, so that the new CA signs within the scenario.
CA_SIGNS_AFTER_SECONDS = 15


@dataclass
class Operator:
    clusters: list[Cluster]
    link: asyncio.subprocess.Process
    users: dict[str, dict[str, User]]
    evidence: Evidence

    async def upgrade_chart(self, cluster: Cluster) -> None:
        """Changes the tag of all images, and then restarts the tenants' pods for the new sidecar."""
        is_upgraded = ":next" in await cluster.kubectl("-n kgents get deployment kgents -o wide")
        await cluster.helm(*([] if is_upgraded else ["--set", "image.tag=next"]))
        for tenant in sorted(set(self.evidence.tenants.values())):
            await cluster.kubectl(f"-n {tenant} rollout restart deployment")
        await cluster.settle()

    async def drain_node(self, cluster: Cluster) -> None:
        node = f"{cluster.name}-{cluster.nodes}"
        await cluster.kubectl(f"drain {node} --ignore-daemonsets --delete-emptydir-data --timeout 10m")
        await cluster.kubectl(f"uncordon {node}")
        await cluster.settle()

    async def kill_leader(self, cluster: Cluster) -> float:
        """Returns the time of the kill."""
        replicas = (await cluster.json("status"))["database"]["replicas"]
        [leader] = [replica["address"] for replica in replicas if replica["is_leader"]]
        address = leader.split(":")[0]
        process = nucleus_processes(cluster)[address]
        os.kill(process, signal.SIGKILL)
        killed = time.time()

        async def has_restarted() -> None:
            if nucleus_processes(cluster).get(address, process) == process:
                raise Failed(f"the replica at {address} has not started again")

        async def has_standby() -> None:
            expect("'is_leader': False", (await cluster.json("status"))["database"]["replicas"])

        await eventually(has_restarted)
        await cluster.settle()
        await eventually(has_standby)
        return killed

    async def restart_postgres(self, cluster: Cluster) -> None:
        await cluster.kubectl("-n postgres rollout restart deployment/primary")
        await cluster.settle()
        await eventually(lambda: cluster.kgents("agents list"))

    async def cut_link(self, _cluster: Cluster) -> None:
        self.link.send_signal(signal.SIGUSR1)
        await asyncio.sleep(CUT_SECONDS)
        self.link.send_signal(signal.SIGUSR2)

        async def are_live() -> None:
            for cluster in self.clusters:
                expect(" live ", await cluster.kgents("federation status"))

        await eventually(are_live, seconds=60)

    async def rotate_certificates(self, cluster: Cluster) -> None:
        """Rotates the Ingress's certificate and the mesh's CA. One agent restarts, so both CAs are in use."""
        before = await cluster.in_pod("identity bundle")
        await cluster.in_pod(f"identity rotate --after {CA_SIGNS_AFTER_SECONDS}s")
        certificate = (await replace_ingress_certificate(cluster)).read_text()

        async def is_served() -> None:
            expect(certificate, await asyncio.to_thread(ssl.get_server_certificate, (cluster.host, 443)))

        await eventually(is_served)
        await asyncio.sleep(CA_SIGNS_AFTER_SECONDS)
        if await cluster.in_pod("identity bundle") == before:
            raise Failed("the bundle has no new CA")
        await cluster.kubectl("-n shop rollout restart deployment/stock")
        await cluster.settle()

    async def break_agent(self, cluster: Cluster) -> None:
        """The agent fails its calls and passes its probes, until an alert tells the operator."""
        broken = cluster.folder / "broken-crawler"
        broken.touch()

        async def is_noticed() -> None:
            expect("KgentsAgentCallsFailing", await firing_alerts(cluster))

        await eventually(is_noticed, pause=10)
        broken.unlink()

        async def is_repaired() -> None:
            flow = await self.users[cluster.name]["researcher"].run("crawl", callers.crawl)
            if flow.error:
                raise Failed(flow.error)

        await eventually(is_repaired, pause=2)

    async def remove_user(self, cluster: Cluster) -> None:
        """Removes a person who has keys in both clusters, with one command."""
        name = f"leaver-{uuid.uuid4().hex[:6]}@example.com"
        logins = [await User.create(each, name, "shop", self.evidence.flows) for each in self.clusters]
        for user in logins:
            await callers.run_flow(user, callers.named_abroad)
        await cluster.kgents(f"access remove-user {name}")

        async def removed_user(user: User, flow: Flow) -> None:
            callers.forbid(flow, "401")
            await callers.named_abroad(user, flow)

        for user in logins:
            await callers.run_flow(user, removed_user)

    async def erase_subject(self, cluster: Cluster) -> None:
        subject = f"customer-{uuid.uuid4().hex[:6]}"

        async def about_subject(user: User, flow: Flow) -> None:
            user.add_header("x-kgents-subject", subject)
            await callers.chain_abroad_and_back(user, flow)

        async def is_found() -> None:
            for each in self.clusters:
                expect("INVOKE", await each.in_pod(f"audit search --subject {subject}"))

        await callers.run_flow(self.users[cluster.name]["shop-app"], about_subject)
        await eventually(is_found, seconds=60)
        await cluster.kgents(f"compliance erase --subject {subject}")
        for each in self.clusters:
            if b"INVOKE" in await each.in_pod(f"audit search --subject {subject}"):
                raise Failed(f"{each.name} still finds the calls about {subject}")

    async def back_up(self, cluster: Cluster) -> None:
        """Takes a backup, and proves it by a restore into a folder."""
        folder = WORK / f"backup-{uuid.uuid4().hex[:6]}"
        archive = folder.with_suffix(".tar")
        archive.write_bytes(await cluster.in_pod("backup -"))
        await run(cluster.binary, "--data", folder, "restore", archive, "--yes")
        await run(cluster.binary, "--data", folder, "audit", "verify")

    async def perform(self, name: str, cluster: Cluster) -> None:
        say(f"{name} in {cluster.name}")
        began = time.time()
        began = await getattr(self, name)(cluster) or began
        self.evidence.operations.append(Operation(name, cluster.name, began, time.time()))

    async def perform_round(self, chance: random.Random) -> None:
        """Performs each operation once. An agent stays broken for minutes, so the others go on meanwhile."""
        async with asyncio.TaskGroup() as background:
            order = chance.sample(IN_TURN, len(IN_TURN))
            order.insert(chance.randrange(len(order) // 2), "break_agent")
            for name in order:
                cluster = chance.choice([each for each in self.clusters if name != "drain_node" or each.nodes > 1])
                performing = background.create_task(self.perform(name, cluster))
                if name in IN_TURN:
                    await performing


IN_TURN = [
    "upgrade_chart",
    "drain_node",
    "kill_leader",
    "restart_postgres",
    "cut_link",
    "rotate_certificates",
    "remove_user",
    "erase_subject",
    "back_up",
]
