"""The production scenario: installs kgents in two clusters, operates it under load, and judges the result.

run.sh starts it. SEED chooses the order of the operations. The load lasts MINUTES, or until each
operation has run once. The operations repeat in the first half of that time.
"""

import argparse
import asyncio
import dataclasses
import json
import os
import random
import shutil
import statistics
import sys
import time
from pathlib import Path

import callers
import judge
import observe
import priorities
from clients import User
from install import install
from operations import Operator
from records import MODEL_TOKENS, Evidence, Flow, Json
from shell import ROOT, SCENARIO, WORK, Cluster, Failed, eventually, expect, say
from workloads import AGENTS, Agent, card, resource

Users = dict[str, dict[str, User]]
RESULTS = ROOT / "target/production"
# The limited accounts run out after this share of the load.
BUDGET_SHARE = 0.6
SAMPLE_SECONDS = 15
# Long enough for an alert that ends by itself, such as that of a failover.
ALERTS_END_SECONDS = 300
FINDINGS_SHOWN = 10


def new_evidence(tokens: int) -> Evidence:
    limits = dict.fromkeys((callers.USER_ACCOUNT, callers.AGENT_ACCOUNT), tokens)
    return Evidence(tenants={agent.name: agent.tenant for agent in AGENTS}, limits=limits)


async def set_budgets(clusters: list[Cluster], limit: Json) -> None:
    agent, tenant = callers.AGENT_ACCOUNT.split(".")
    for cluster in clusters:
        await cluster.apply(
            resource("Budget", "user", "kgents", {"account": callers.USER_ACCOUNT, "window": "total"} | limit),
            resource("Budget", "agent", tenant, {"account": agent, "window": "total"} | limit),
        )
        await cluster.kubectl("wait -A --all --for condition=Ready budgets")


async def seconds_until_found_abroad(cluster: Cluster, abroad: User) -> float:
    """Adds a shared agent, times how long the other cluster takes to list it, and removes it."""
    service = resource("Service", "newcomer", "shop", {"selector": {"app": "newcomer"}, "ports": [{"port": 80}]})
    await cluster.apply(service, card(Agent("newcomer", "shop", "Has just arrived", is_shared=True)))
    began = time.time()

    async def find_newcomer(user: User, _flow: Flow) -> None:
        async def is_listed() -> None:
            expect(f"newcomer--{cluster.name}", (await user.http.get(f"{user.url}/v1/agents")).text)

        await eventually(is_listed, seconds=60, pause=0.1)

    found = await callers.run_flow(abroad, find_newcomer)
    if found.error:
        raise Failed(found.error)
    await cluster.kubectl("-n shop delete agentcard,service newcomer")
    return found.ended - began


async def operate(operator: Operator, chance: random.Random, seconds: float) -> None:
    """Operates in the first half of this time, and then watches the processes."""
    began = time.monotonic()
    rounds = 0
    while rounds == 0 or (time.monotonic() - began) * (rounds + 1) / rounds < seconds / 2:
        await operator.perform_round(chance)
        rounds += 1
    say("the operations have ended")
    for cluster in operator.clusters:
        await observe.explain(cluster, operator.evidence)
    await asyncio.sleep(began + seconds / 2 - time.monotonic())
    while time.monotonic() < began + seconds:
        operator.evidence.samples += await asyncio.to_thread(observe.sample, operator.clusters)
        await asyncio.sleep(SAMPLE_SECONDS)


async def run_under_load(operator: Operator, chance: random.Random, seconds: float) -> None:
    stop = asyncio.Event()
    async with asyncio.TaskGroup() as tasks:
        for users in operator.users.values():
            tasks.create_task(callers.load(users, stop))
        await asyncio.sleep(10)
        await operate(operator, chance, seconds)
        stop.set()
        # The operator's answer to the budgets' alerts. Flows that have begun must meet the old limits.
        await asyncio.sleep(15)
        await set_budgets(operator.clusters, {"tokens": 10**9})


async def collect(clusters: list[Cluster], evidence: Evidence) -> None:
    await observe.collect_alerts(clusters, evidence, ALERTS_END_SECONDS)
    for cluster in clusters:
        await observe.explain(cluster, evidence)
        evidence.restarts |= await observe.restarts(cluster)
    await observe.collect_records(clusters, evidence)
    evidence.report = await observe.verified_report(clusters[0])


def print_figures(evidence: Evidence) -> None:
    flows = evidence.flows
    failed = sum(flow.has_failed for flow in flows)
    refused = sum(flow.was_refused for flow in flows)
    events = sum(map(len, evidence.events.values()))
    say(f"{len(flows)} flows, {failed} failed, {refused} refused as intended; {events} audit events")
    for kind in ("named", "named_abroad"):
        seconds = statistics.median(flow.ended - flow.began for flow in flows if flow.kind == kind and not flow.error)
        say(f"the median of {kind} is {seconds * 1000:.0f} ms")
    say(f"alerts: {sorted({f'{alert.name} in {alert.cluster}' for alert in evidence.alerts})}")
    processes = judge.samples_by_process(evidence)
    if not processes:
        return say("the run is too short to judge memory, open files and disk")
    for name in ("memory_bytes", "open_files", "disk_bytes"):
        levels = {process: judge.growth(samples)[name] for process, samples in processes.items()}
        for process, (first, last) in sorted(levels.items(), key=lambda item: item[1][0] - item[1][1])[:3]:
            say(f"{name} of {process}: from {first:.0f} to {last:.0f}")
    return None


def passes(evidence: Evidence) -> bool:
    findings = {check.__name__: list(check(evidence)) for check in judge.CHECKS}
    for name, found in findings.items():
        say(f"{name}: {len(found)} findings")
        for finding in found[:FINDINGS_SHOWN]:
            print(f"  {finding}")
    return not any(findings.values())


async def prove_the_judge(clusters: list[Cluster], users: Users) -> None:
    """Plants a leak across tenants, an overspent budget and a lost record. The judge must find each."""
    evidence = new_evidence(tokens=MODEL_TOKENS)
    leak = 'permit (principal in Group::"research", action in Action::"use", resource);'
    await clusters[0].apply(resource("Policy", "leak", "shop", {"cedar": leak}))
    await clusters[0].kubectl("-n shop wait --for condition=Ready policy/leak")
    await set_budgets(clusters, {"tokens": MODEL_TOKENS, "warnOnly": True})
    own = users[clusters[0].name]
    flows = [("researcher", callers.named), ("intern", callers.limited_user), ("intern", callers.limited_user)]
    evidence.flows = [await callers.run_flow(own[name], steps) for name, steps in flows]

    async def is_complete() -> None:
        evidence.arrivals.clear()
        await observe.collect_records(clusters, evidence)
        if missing := list(judge.audit_log(evidence)):
            raise Failed(missing[0])

    await eventually(is_complete, seconds=30)
    lost = evidence.flows[-1].events[0]
    log = evidence.events[clusters[0].name]
    log[:] = [event for event in log if event["metadata"]["name"] != lost]
    expect("of another tenant", list(judge.boundaries(evidence)))
    expect("has overspent", list(judge.budgets(evidence)))
    expect("which is in no log", list(judge.audit_log(evidence)))
    say("the judge has found a planted leak, an overspent budget and a lost record")


def save(evidence: Evidence) -> None:
    """Keeps the evidence and the logs of the remaining pods."""
    shutil.rmtree(RESULTS, ignore_errors=True)
    for logs in WORK.glob("*/root/var/log/pods"):
        shutil.copytree(logs, RESULTS / logs.relative_to(WORK).parts[0])
    (RESULTS / "evidence.json").write_text(json.dumps(dataclasses.asdict(evidence)))
    say(f"the evidence and the pods' logs are in {RESULTS}")


async def scenario(kgents: Path, seed: int, minutes: float) -> bool:
    us = Cluster("us", "10.79.1", nodes=2, binary=kgents)
    eu = Cluster("eu", "10.79.2", nodes=1, binary=kgents)
    clusters = [us, eu]
    tokens = int(minutes * 60 * BUDGET_SHARE / callers.LIMITED_EVERY_SECONDS) * MODEL_TOKENS
    evidence = new_evidence(tokens)
    link = await asyncio.create_subprocess_exec(sys.executable, SCENARIO / "link.py", str(seed), start_new_session=True)
    prioritising = asyncio.create_task(priorities.favour_serving_pods())
    try:
        await install(us, eu)
        await set_budgets(clusters, {"tokens": tokens})
        users = {cluster.name: await callers.create_users(cluster, evidence.flows) for cluster in clusters}
        for cluster, other in ((us, eu), (eu, us)):
            seconds = await seconds_until_found_abroad(cluster, users[other.name]["shop-app"])
            say(f"{other.name} has found a new agent of {cluster.name} after {seconds:.1f} s")
        await run_under_load(Operator(clusters, link, users, evidence), random.Random(seed), minutes * 60)
        await collect(clusters, evidence)
    finally:
        save(evidence)
    print_figures(evidence)
    has_passed = passes(evidence)
    await prove_the_judge(clusters, users)
    prioritising.cancel()
    return has_passed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kgents", type=Path, required=True)
    seed = int(os.environ.get("SEED") or random.randrange(1_000_000))
    minutes = float(os.environ.get("MINUTES") or 10)
    say(f"to repeat this run: SEED={seed} MINUTES={minutes:g} cargo xtask test cluster production")
    sys.exit(0 if asyncio.run(scenario(parser.parse_args().kgents, seed, minutes)) else 1)


if __name__ == "__main__":
    main()
