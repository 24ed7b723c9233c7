"""Collects the evidence for the judge, from the mesh, from Prometheus and from the machine."""

import json
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlencode

from records import DATABASE, Alert, Arrival, Evidence, Json, Sample
from shell import CA, STARTED, WORK, Cluster, Failed, eventually, run

STEP_SECONDS = 5
# `kgents why` reads the log for each request, so it explains only this many refusals of one kind.
REFUSALS_EXPLAINED = 3


def mesh_processes() -> Iterator[tuple[Path, dict[str, str]]]:
    """The folder in /proc and the environment of each kgents process in a pod."""
    for folder in Path("/proc").glob("[0-9]*"):
        # A process may end while it is read.
        with suppress(FileNotFoundError, ProcessLookupError):
            if (folder / "exe").readlink().name in ("kgents", "kgents-sidecar"):
                pairs = (entry.partition("=") for entry in (folder / "environ").read_text().split("\0"))
                environment = {name: value for name, _, value in pairs}
                if "KUBERNETES_SERVICE_HOST" in environment:
                    yield folder, environment


def nucleus_processes(cluster: Cluster) -> dict[str, int]:
    """The process ID of each replica, by its pod's address."""
    return {
        environment["KGENTS_ADVERTISE"]: int(folder.name)
        for folder, environment in mesh_processes()
        if "KGENTS_ADVERTISE" in environment and f"{WORK.name}/{cluster.name}-" in (folder / "mountinfo").read_text()
    }


def disk_bytes(*folders: Path) -> int:
    total = 0
    for folder in folders:
        for path in folder.rglob("*"):
            with suppress(FileNotFoundError):
                total += path.lstat().st_blocks * 512
    return total


def sample(clusters: list[Cluster]) -> list[Sample]:
    samples = [
        Sample(time.time(), f"{DATABASE}{cluster.name}", 0, 0, disk_bytes(cluster.folder / "postgres/primary/base"))
        for cluster in clusters
    ]
    for folder, environment in mesh_processes():
        with suppress(FileNotFoundError, ProcessLookupError):
            status = dict(line.split(":", 1) for line in (folder / "status").read_text().splitlines())
            memory = sum(int(status[name].split()[0]) for name in ("RssAnon", "VmSwap")) * 1024
            files = len(list((folder / "fd").iterdir()))
            name = f"{environment['HOSTNAME']} ({folder.name})"
            disk = disk_bytes(folder / "root/var/lib/kgents", folder / "root/tmp")
            samples.append(Sample(time.time(), name, memory, files, disk))
    return samples


async def prometheus(cluster: Cluster, path: str, **query: object) -> list[Json]:
    [pod] = await cluster.items("-n monitoring get pods")
    proxy = f"/api/v1/namespaces/monitoring/pods/{pod['metadata']['name']}:9090/proxy"
    answer = await cluster.kubectl("get --raw", f"{proxy}/api/v1/{path}?{urlencode(query)}")
    series: list[Json] = json.loads(answer)["data"]["result"]
    return series


async def firing_alerts(cluster: Cluster) -> list[str]:
    firing = await prometheus(cluster, "query", query='ALERTS{alertstate="firing"}')
    return [series["metric"]["alertname"] for series in firing]


async def alert_history(cluster: Cluster) -> list[Alert]:
    now = int(time.time())
    query = 'max by (alertname) (ALERTS{alertstate="firing"})'
    alerts: list[Alert] = []
    for series in await prometheus(cluster, "query_range", query=query, start=int(STARTED), end=now, step=STEP_SECONDS):
        times = [float(at) for at, _ in series["values"]]
        starts = [at for at in times if at - STEP_SECONDS not in times]
        ends = [at for at in times if at + STEP_SECONDS not in times]
        for began, ended in zip(starts, ends, strict=True):
            still_fires = ended > now - STEP_SECONDS
            alerts.append(Alert(series["metric"]["alertname"], cluster.name, began, None if still_fires else ended))
    return alerts


def arrivals(cluster: Cluster) -> list[Arrival]:
    return [Arrival(**json.loads(line)) for line in (cluster.folder / "arrivals.jsonl").read_text().splitlines()]


async def audit_events(cluster: Cluster) -> list[Json]:
    await cluster.in_pod("audit verify --witnesses")
    return [json.loads(line) for line in (await cluster.kgents("audit export -")).splitlines()]


async def verified_report(cluster: Cluster) -> Json:
    days = [time.strftime("%F", time.gmtime(at)) for at in (STARTED, time.time())]
    report: Json = await cluster.json(f"compliance report --all-clusters --start {days[0]} --end {days[1]}")
    (WORK / "report.json").write_text(json.dumps(report))
    await cluster.kgents("compliance verify --all-clusters", WORK / "report.json")
    return report


async def explain(cluster: Cluster, evidence: Evidence) -> None:
    """Runs `kgents why` through the Ingress, for each new failed flow and for some refused ones."""
    own = [flow for flow in evidence.flows if flow.cluster == cluster.name]
    chosen = [flow for flow in own if flow.has_failed]
    for kind in {flow.kind for flow in own}:
        chosen += [flow for flow in own if flow.kind == kind and flow.was_refused][:REFUSALS_EXPLAINED]
    token = (await cluster.kgents("token")).strip()
    remote = [
        "env",
        f"SSL_CERT_FILE={CA}",
        f"KGENTS_TOKEN={token}",
        cluster.binary,
        "--server",
        f"https://{cluster.host}",
    ]
    for flow in chosen:
        if evidence.explanations.get(flow.trace, {}).get("cause"):
            continue
        try:
            evidence.explanations[flow.trace] = json.loads(await run(*remote, "why", flow.trace, "--output", "json"))
        except Failed as error:
            evidence.explanations[flow.trace] = {"text": str(error).partition("\n")[2]}


async def restarts(cluster: Cluster) -> dict[str, int]:
    """How often the containers of each pod have restarted."""
    kinds = ("initContainerStatuses", "containerStatuses")
    return {
        f"{pod['metadata']['name']} in {cluster.name}": sum(
            status["restartCount"] for kind in kinds for status in pod["status"].get(kind, [])
        )
        for pod in await cluster.items("get pods -A")
    }


async def collect_records(clusters: list[Cluster], evidence: Evidence) -> None:
    """Reads the upstreams' records and the audit logs."""
    traces = {flow.trace for flow in evidence.flows}
    for cluster in clusters:
        evidence.arrivals += [arrival for arrival in arrivals(cluster) if arrival.trace in traces]
        evidence.events[cluster.name] = await audit_events(cluster)


async def collect_alerts(clusters: list[Cluster], evidence: Evidence, seconds: float) -> None:
    """Gives the alerts this long to end. The judge reports those that do not."""

    async def have_ended() -> None:
        evidence.alerts = [alert for cluster in clusters for alert in await alert_history(cluster)]
        if any(alert.ended is None for alert in evidence.alerts):
            raise Failed("an alert still fires")

    with suppress(Failed):
        await eventually(have_ended, seconds, pause=5)
