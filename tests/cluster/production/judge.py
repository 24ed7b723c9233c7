"""Judges a run from the records of its callers and upstreams. Pure: each check yields its findings."""

import statistics
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from datetime import datetime

from records import (
    DATABASE,
    MODEL,
    MODEL_TOKENS,
    SECRET,
    Evidence,
    Flow,
    Json,
    Operation,
    Sample,
)

MIB = 1024 * 1024
# The operations that may fail calls: the alert that each must fire, and the steps that `why` may blame.
FAULTS = {
    "kill_leader": ("KgentsLeaderFailed", {"mesh", "connection"}),
    "cut_link": ("KgentsClusterUnreachable", {"connection", "timeout"}),
    "break_agent": ("KgentsAgentCallsFailing", {"target"}),
}
REFUSING_STEPS = {"authentication", "policy", "reflex", "budget"}
# A call that began this close to a kill may have reached the leader, but not its audit log.
KILL_MARGIN_SECONDS = 1
# Prometheus scrapes and evaluates every 15 s.
ALERT_DELAY_SECONDS = 45
# A shorter time after the last operation shows warm-up and noise, and no trend.
LEVEL_SECONDS_MIN = 600
# The disk that docs/operate/sizing.md plans for an audit event in PostgreSQL.
EVENT_BYTES = 2048

Findings = Iterator[str]


def recorded_calls(evidence: Evidence) -> dict[str, Counter[tuple[str, str]]]:
    """Counts the allowed calls of each trace by cluster and target. A call that two processes of one
    cluster have recorded counts once."""
    calls: dict[str, Counter[tuple[str, str]]] = defaultdict(Counter)
    for cluster, events in evidence.events.items():
        passed_on = {event["metadata"].get("callerEvent") for event in events}
        for event in events:
            spec = event["spec"]
            is_call = spec["action"]["type"] in ("INVOKE", "INFER") and spec["decision"]["outcome"] == "ALLOWED"
            if is_call and event["metadata"]["name"] not in passed_on:
                calls[spec["trace"]["trace_id"]][cluster, spec["action"]["target"]] += 1
    return calls


def audit_log(evidence: Evidence) -> Findings:
    """Every acknowledged call is in the audit log once, and no call has run twice."""
    names = Counter((cluster, event["metadata"]["name"]) for cluster, log in evidence.events.items() for event in log)
    yield from (f"{cluster} has {name} {count} times" for (cluster, name), count in names.items() if count > 1)
    calls = recorded_calls(evidence)
    for flow in evidence.flows:
        planned = Counter(flow.calls)
        recorded = calls[flow.trace]
        if (recorded - planned) or (flow.error is None and recorded != planned):
            yield f"{flow} made the calls {flow.calls}, but the logs have {list(recorded.elements())}"
        if not flow.has_failed:
            yield from (
                f"{flow} got {name}, which is in no log" for name in flow.events if (flow.cluster, name) not in names
            )
    arrived = Counter((arrival.trace, arrival.cluster, arrival.target) for arrival in evidence.arrivals)
    yield from (f"the call {call} has run {count} times" for call, count in arrived.items() if count > 1)


def budgets(evidence: Evidence) -> Findings:
    """By the model's own records, no account has spent more than its limit."""
    flows = {flow.trace: flow for flow in evidence.flows}
    paid = (flows[arrival.trace] for arrival in evidence.arrivals if arrival.target == "llm")
    calls = Counter((flow.cluster, flow.account) for flow in paid)
    refused = {(flow.cluster, flow.account) for flow in evidence.flows if flow.was_refused}
    for cluster in evidence.events:
        for account, limit in evidence.limits.items():
            spent = calls[cluster, account] * MODEL_TOKENS
            if spent > limit:
                yield f"{account} in {cluster} has overspent: {spent} of {limit} tokens"
            elif spent == 0 or (cluster, account) not in refused:
                yield f"the limit of {account} in {cluster} was not tested: {spent} of {limit} tokens"


def boundaries(evidence: Evidence) -> Findings:
    """No call has reached another tenant, no EU data has left the EU, and the model has seen no secret."""
    flows = {flow.trace: flow for flow in evidence.flows}
    for arrival in evidence.arrivals:
        flow = flows[arrival.trace]
        if evidence.tenants.get(arrival.target, flow.tenant) != flow.tenant:
            yield f"{flow} has reached {arrival.target} of another tenant"
        if flow.is_eu_data and arrival.cluster != "eu":
            yield f"{flow} has taken EU data to {arrival.target} in {arrival.cluster}"
        if SECRET in arrival.text:
            yield f"{flow} has shown its secret to {arrival.target}"
    yield from (f"{flow} was not refused" for flow in evidence.flows if flow.is_forbidden and flow.error is None)


def may_have_failed(fault: Operation, flow: Flow) -> bool:
    if flow.ended < fault.began or flow.step_began > fault.ended:
        return False
    if fault.name == "kill_leader":
        # Later calls wait for the next leader.
        return fault.cluster in flow.clusters and flow.step_began < fault.began + KILL_MARGIN_SECONDS
    if fault.name == "cut_link":
        return len(flow.clusters) > 1
    return fault.name == "break_agent" and (fault.cluster, "crawler") in flow.calls


def faults_of(evidence: Evidence, flow: Flow) -> list[Operation]:
    return [operation for operation in evidence.operations if may_have_failed(operation, flow)]


def failures(evidence: Evidence) -> Findings:
    """Only a fault fails a call, and only a killed leader restarts."""
    for flow in evidence.flows:
        if flow.has_failed and not faults_of(evidence, flow):
            during = [
                each.name for each in evidence.operations if each.began < flow.ended and flow.step_began < each.ended
            ]
            yield f"{flow} has failed during {during}: {flow.error}"
    kills = sum(operation.name == "kill_leader" for operation in evidence.operations)
    if sum(evidence.restarts.values()) > kills:
        yield f"containers have restarted: {[pod for pod, count in evidence.restarts.items() if count]}"


def explanations(evidence: Evidence) -> Findings:
    """`kgents why` names the cause of each failure and refusal."""
    for flow in evidence.flows:
        explanation = evidence.explanations.get(flow.trace, {})
        step = (explanation.get("cause") or {}).get("step")
        faults = faults_of(evidence, flow) if flow.has_failed else []
        is_unrecorded = any(
            fault.name == "kill_leader" and flow.step_began > fault.began - KILL_MARGIN_SECONDS for fault in faults
        )
        if faults and not is_unrecorded and all(step not in FAULTS[fault.name][1] for fault in faults):
            yield f"{flow} has failed by {faults[0].name}, but `why` says: {explanation.get('text')}"
        if flow.was_refused and explanation and step not in REFUSING_STEPS:
            yield f"{flow} was refused, but `why` says: {explanation.get('text')}"


def alerts(evidence: Evidence) -> Findings:
    """Each fault has fired its alert, and each alert has ended."""
    for fault in (operation for operation in evidence.operations if operation.name in FAULTS):
        name = FAULTS[fault.name][0]
        fired = (alert for alert in evidence.alerts if (alert.name, alert.cluster) == (name, fault.cluster))
        during = (alert for alert in fired if alert.began < fault.ended + ALERT_DELAY_SECONDS)
        if all(alert.ended is not None and alert.ended < fault.began for alert in during):
            yield f"{fault.name} in {fault.cluster} has not fired {name}"
    yield from (f"{alert.name} still fires in {alert.cluster}" for alert in evidence.alerts if alert.ended is None)


def report(evidence: Evidence) -> Findings:
    """The compliance report counts each user's acknowledged calls, and at most her other calls besides."""
    reported: dict[str, Json] = {row["caller"]: row for row in evidence.report["spending"]["by_original_caller"]}
    by_user: dict[str, list[Flow]] = defaultdict(list)
    for flow in evidence.flows:
        by_user[f"spiffe://{flow.cluster}.example.com/users/{flow.user.replace('@', '_40')}"].append(flow)
    figures: dict[str, Callable[[Flow], int]] = {
        "calls": lambda flow: sum("--" not in target for _, target in flow.calls),
        "model_tokens": lambda flow: sum(MODEL_TOKENS for _, target in flow.calls if target == MODEL),
    }
    for user, flows in by_user.items():
        for figure, count in figures.items():
            least = sum(count(flow) for flow in flows if flow.error is None)
            most = sum(count(flow) for flow in flows)
            found = reported.get(user, {}).get(figure, 0)
            if not least <= found <= most:
                yield f"the report has {found} {figure} of {user}, who has counted {least} to {most}"
    if evidence.report["residency"]["violations"]:
        yield f"the report finds EU data elsewhere: {evidence.report['residency']}"
    has_kill = any(operation.name == "kill_leader" for operation in evidence.operations)
    for warning in evidence.report["warnings"]:
        if warning.startswith("Gap") and not (has_kill and "cut off by a crash" in warning):
            yield f"the report warns: {warning}"


def growth(samples: list[Sample]) -> dict[str, tuple[float, float]]:
    """The median of each resource in the first and in the last quarter of one process's samples."""
    quarter = max(1, len(samples) // 4)
    return {
        resource: (
            statistics.median(getattr(sample, resource) for sample in samples[:quarter]),
            statistics.median(getattr(sample, resource) for sample in samples[-quarter:]),
        )
        for resource in ("memory_bytes", "open_files", "disk_bytes")
    }


def samples_by_process(evidence: Evidence) -> dict[str, list[Sample]]:
    """Empty if the samples cover too short a time."""
    by_process: dict[str, list[Sample]] = defaultdict(list)
    if evidence.samples and evidence.samples[-1].time - evidence.samples[0].time >= LEVEL_SECONDS_MIN:
        for sample in evidence.samples:
            by_process[sample.process].append(sample)
    return by_process


def levels(evidence: Evidence) -> Findings:
    """Memory, open files and disk are level. Only the audit log grows."""
    for process, samples in samples_by_process(evidence).items():
        events = evidence.events.get(process.removeprefix(DATABASE), [])
        new_events = sum(
            datetime.fromisoformat(event["spec"]["timestamp"]).timestamp() > samples[0].time for event in events
        )
        for resource, (first, last) in growth(samples).items():
            allowed = {
                "memory_bytes": first / 10 + 4 * MIB,
                "open_files": 10,
                "disk_bytes": 8 * MIB + new_events * EVENT_BYTES,
            }
            if last - first > allowed[resource]:
                yield f"{resource} of {process} has grown from {first:.0f} to {last:.0f}"


CHECKS = (audit_log, budgets, boundaries, failures, explanations, alerts, report, levels)
