"""The load: the kinds of flow that each cluster's users repeat, and what each must cause."""

import asyncio
import random
import time
from collections.abc import Awaitable, Callable

from a2a.types import a2a_pb2 as a2a
from clients import User
from records import MODEL, SECRET, Flow, Json
from shell import Cluster, Failed, expect, say

Steps = Callable[[User, Flow], Awaitable[None]]
# The accounts with a small limit: a user's, and that of a tenant's agent.
USER_ACCOUNT = "intern"
AGENT_ACCOUNT = "crawler.research"


def plan(flow: Flow, *targets: str) -> str:
    """Notes the calls of a chain through these targets. Returns the start of the chain's answer."""
    cluster = flow.cluster
    answer = []
    for target in targets:
        flow.calls.append((cluster, target))
        name, _, abroad = target.partition("--")
        if abroad:
            cluster = abroad
            flow.calls.append((cluster, name))
        answer.append("inferred" if target == MODEL else f"{name}@{cluster}")
    return " ".join(answer)


async def call_chain(user: User, flow: Flow, *targets: str) -> None:
    """Calls the first target, which calls the second, and so on."""
    words = ["infer" if target == MODEL else f"relay {target}" for target in targets[1:]]
    answer = plan(flow, *targets)
    expect(answer, await user.ask(targets[0], " ".join([*words, "hello"])))


def forbid(flow: Flow, refusal: str) -> None:
    flow.refusal = refusal
    flow.is_forbidden = True


def label_as_eu_data(user: User, flow: Flow) -> None:
    flow.is_eu_data = True
    user.add_header("x-kgents-data-class", "eu-personal")


async def named(user: User, flow: Flow) -> None:
    await call_chain(user, flow, "stock")


async def named_abroad(user: User, flow: Flow) -> None:
    await call_chain(user, flow, f"stock--{user.other}")


async def routed(user: User, flow: Flow) -> None:
    answer = plan(flow, "orders")
    expect(answer, await user.ask("", f"where is my order {random.randrange(10_000)}?"))


async def local_chain(user: User, flow: Flow) -> None:
    await call_chain(user, flow, "orders", "stock", MODEL)


async def chain_abroad_and_back(user: User, flow: Flow) -> None:
    await call_chain(user, flow, "orders", f"stock--{user.other}", "orders", f"stock--{user.cluster}")


async def long_task(user: User, flow: Flow) -> None:
    agent = random.choice(["orders", f"orders--{user.other}"])
    plan(flow, agent)
    [response] = await user.send(agent, f"job {random.uniform(90, 150)}", wait=False)
    task = response.task
    while task.status.state == a2a.TASK_STATE_WORKING:
        await asyncio.sleep(10)
        flow.step_began = time.time()
        task = await (await user.agent(agent)).get_task(a2a.GetTaskRequest(id=task.id))
    expect("TASK_STATE_COMPLETED", task.status)


async def agent_stream(user: User, flow: Flow) -> None:
    agent = random.choice(["orders", f"orders--{user.other}"])
    plan(flow, agent)
    # Up to 45 s, which is longer than the default grace period of a pod.
    count = random.randrange(5, 150)
    events = await user.send(agent, f"count {count}", streaming=True)
    chunks = [part.text for event in events for part in event.artifact_update.artifact.parts]
    expect(str([str(number) for number in range(count)]), chunks)
    expect("TASK_STATE_COMPLETED", events[-1])


async def masked_stream(user: User, flow: Flow) -> None:
    plan(flow, MODEL)
    prompt = f"Please write to {SECRET} about the late delivery, and offer a voucher."
    expect(prompt, await user.complete(prompt))


async def refund(user: User, flow: Flow, amount: int) -> None:
    plan(flow, "payments")
    mode = random.choice(["auto", "legacy"])
    expect(
        f"refunded {amount}", await user.call_tool("payments__refund", {"order": flow.trace, "amount": amount}, mode)
    )


async def tool(user: User, flow: Flow) -> None:
    await refund(user, flow, 20)


async def approved_tool(user: User, flow: Flow) -> None:
    await refund(user, flow, 250)


async def review(user: User, _flow: Flow) -> None:
    listed = await user.http.get(f"{user.url}/v1/approvals?status=pending")
    pending: list[Json] = listed.raise_for_status().json()["approvals"]
    for approval in pending:
        (await user.http.post(f"{user.url}/v1/approvals/{approval['id']}/approve", json={})).raise_for_status()


async def eu_data_in_eu(user: User, flow: Flow) -> None:
    label_as_eu_data(user, flow)
    await call_chain(user, flow, "orders" if user.cluster == "eu" else "orders--eu", "stock", MODEL)


async def eu_data_to_us(user: User, flow: Flow) -> None:
    label_as_eu_data(user, flow)
    forbid(flow, "DENIED")
    await call_chain(user, flow, "orders" if user.cluster == "eu" else "orders--eu", "stock--us")


async def crawl(user: User, flow: Flow) -> None:
    await call_chain(user, flow, "crawler")


async def analyse(user: User, flow: Flow) -> None:
    """An agent whose calls are all refused would be an anomaly for an hour."""
    await call_chain(user, flow, "analyst", "crawler")


async def screened(user: User, flow: Flow) -> None:
    plan(flow, "analyst")
    forbid(flow, "do not send passwords")
    await user.ask("analyst", "my password is hunter2")


async def other_tenant(user: User, flow: Flow) -> None:
    """A user of `research`, or its agent, calls an agent of `shop` here or abroad."""
    forbid(flow, "UNKNOWN_AGENT")
    target = random.choice(["stock", f"stock--{user.other}"])
    await call_chain(user, flow, *random.choice([[target], ["analyst", target]]))


async def closed_port(user: User, flow: Flow) -> None:
    """An agent of `research` connects to ports that NetworkPolicies close."""
    plan(flow, "analyst")
    address = random.choice(["stock.shop 80", "kgents-admin.kgents 8421", "kgents-policy.kgents 80"])
    answer = await user.ask("analyst", f"connect {address}")
    if "blocked" not in answer:
        raise Failed(f"{address}: {answer}")


async def limited_user(user: User, flow: Flow) -> None:
    plan(flow, MODEL)
    flow.account = USER_ACCOUNT
    flow.refusal = "tokens available"
    await user.complete("hello")


async def limited_agent(user: User, flow: Flow) -> None:
    flow.account = AGENT_ACCOUNT
    flow.refusal = "BUDGET_EXHAUSTED"
    await call_chain(user, flow, "crawler", MODEL)


# Each user's name and group.
USERS = {
    "shop-app": "shop",
    "researcher": "research",
    "student": "research",
    "intern": "research",
    "reviewer": "finance",
}
LIMITED_EVERY_SECONDS = 12
# The user of each kind of flow, and the mean seconds between its starts. The three nodes, their 70 pods
# and this load must fit on two cores.
LOAD: list[tuple[Steps, str, float]] = [
    (named, "shop-app", 4),
    (named_abroad, "shop-app", 6),
    (routed, "shop-app", 10),
    (local_chain, "shop-app", 15),
    (chain_abroad_and_back, "shop-app", 20),
    (long_task, "shop-app", 60),
    (agent_stream, "shop-app", 30),
    (masked_stream, "shop-app", 10),
    (tool, "shop-app", 15),
    (approved_tool, "shop-app", 40),
    (review, "reviewer", 5),
    (eu_data_in_eu, "shop-app", 30),
    (eu_data_to_us, "shop-app", 60),
    (crawl, "researcher", 10),
    (crawl, "student", 10),
    (analyse, "researcher", 40),
    (screened, "researcher", 60),
    (other_tenant, "researcher", 40),
    (closed_port, "researcher", 60),
    (limited_user, "intern", LIMITED_EVERY_SECONDS),
    (limited_agent, "researcher", LIMITED_EVERY_SECONDS),
]


async def create_users(cluster: Cluster, flows: list[Flow]) -> dict[str, User]:
    return {name: await User.create(cluster, name, group, flows) for name, group in USERS.items()}


async def run_flow(user: User, steps: Steps) -> Flow:
    flow = await user.run(steps.__name__, steps)
    if flow.has_failed:
        say(f"{flow} failed after {flow.ended - flow.step_began:.1f} s: {(flow.error or '')[:400]}")
    return flow


async def repeat(user: User, steps: Steps, seconds: float, stop: asyncio.Event) -> None:
    """Starts flows at this rate, also while earlier ones wait. A reviewer works on one list at a time."""
    async with asyncio.TaskGroup() as running:
        while not stop.is_set():
            await asyncio.sleep(seconds * random.uniform(0, 1))
            flow = running.create_task(run_flow(user, steps))
            if steps is review:
                await flow
            await asyncio.sleep(seconds / 2)


async def load(users: dict[str, User], stop: asyncio.Event) -> None:
    """Runs until `stop` is set and all flows have ended."""
    others_have_ended = asyncio.Event()
    reviews = [
        repeat(users[name], steps, seconds, others_have_ended) for steps, name, seconds in LOAD if steps is review
    ]
    reviewing = asyncio.gather(*reviews)
    await asyncio.gather(
        *(repeat(users[name], steps, seconds, stop) for steps, name, seconds in LOAD if steps is not review)
    )
    others_have_ended.set()
    await reviewing
