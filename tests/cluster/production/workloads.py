"""The Kubernetes objects of the scenario's own pods: the platform's services and the tenants' agents."""

import glob
import os
import sys
from dataclasses import dataclass, field

from records import Json
from shell import SCENARIO, Cluster

VENV = os.environ["VENV"]
TRAEFIK = os.environ["TRAEFIK"]
POSTGRES = max(glob.glob("/usr/lib/postgresql/*/bin"))
# The user `nobody`, since PostgreSQL refuses to run as root.
NOBODY = 65534


@dataclass(frozen=True)
class Agent:
    name: str
    tenant: str
    description: str
    examples: list[str] = field(default_factory=list)
    is_shared: bool = False
    is_mcp: bool = False


AGENTS = [
    Agent(
        "orders",
        "shop",
        "Tracks customers' orders and deliveries",
        ["where is my order?", "when will my parcel be delivered?", "has my order been shipped?"],
        is_shared=True,
    ),
    Agent(
        "stock",
        "shop",
        "Knows how many items are in stock in the warehouse",
        ["is this item in stock?", "how many units are left in the warehouse?"],
        is_shared=True,
    ),
    Agent("payments", "shop", "Looks up and refunds payments", is_mcp=True),
    Agent(
        "analyst",
        "research",
        "Summarises scientific papers and studies",
        ["summarise this scientific paper", "what does the study conclude?"],
    ),
    Agent("crawler", "research", "Downloads web pages", ["download this web page"]),
]


def resource(kind: str, name: str, namespace: str, spec: Json) -> Json:
    versions = {
        "AgentCard": "a2a.kgents.io/v1",
        "Budget": "policy.kgents.io/v1",
        "Deployment": "apps/v1",
        "PodDisruptionBudget": "policy/v1",
        "Policy": "policy.kgents.io/v1",
        "Reflex": "reflex.kgents.io/v1",
        "Service": "v1",
    }
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": versions[kind], "kind": kind, "metadata": metadata, "spec": spec}


def deployment(cluster: Cluster, name: str, namespace: str, container: Json, pod: Json) -> Json:
    """Runs a program of this machine. The pod sees the cluster's data folder as /data."""
    folders = {
        "usr": ("/usr", "/usr"),
        "code": (str(SCENARIO), "/code"),
        "venv": (VENV, "/venv"),
        "traefik": (TRAEFIK, "/traefik"),
        "data": (str(cluster.folder), "/data"),
    }
    if not sys.base_prefix.startswith("/usr"):
        folders["python"] = (sys.base_prefix, sys.base_prefix)
    mounts = [{"name": key, "mountPath": path, "readOnly": key != "data"} for key, (_, path) in folders.items()]
    volumes = [{"name": key, "hostPath": {"path": path}} for key, (path, _) in folders.items()]
    container = {"name": "app", "image": "test.invalid/host:1", "volumeMounts": mounts} | container
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container], "volumes": volumes} | pod}
    spec = {"replicas": 1, "selector": {"matchLabels": {"app": name}}, "template": template}
    return resource("Deployment", name, namespace, spec)


def probe(port: int) -> Json:
    return {"readinessProbe": {"tcpSocket": {"port": port}, "periodSeconds": 5}}


def platform(cluster: Cluster) -> list[Json]:
    """The Deployments behind the Services of platform.yaml."""
    first_node = {"nodeSelector": {"kubernetes.io/hostname": f"{cluster.name}-1"}}
    traefik = [
        "/traefik/bin/traefik",
        "--providers.kubernetesingress",
        "--entrypoints.websecure.address=:443",
        "--entrypoints.websecure.http.tls",
        "--global.checknewversion=false",
    ]
    prometheus = ["prometheus", "--config.file=/data/prometheus.yaml", "--storage.tsdb.path=/tmp/prometheus"]
    model = ["/venv/bin/python", "/code/serve.py", cluster.name, "llm"]
    return [
        deployment(cluster, "traefik", "traefik", {"command": traefik} | probe(443), first_node),
        deployment(cluster, "prometheus", "monitoring", {"command": prometheus} | probe(9090), first_node),
        deployment(cluster, "llm", "models", {"command": model} | probe(8080), first_node),
        postgres(cluster, "primary", first_node),
        postgres(cluster, "standby", first_node),
    ]


def postgres(cluster: Cluster, role: str, pod: Json) -> Json:
    folder = f"/data/postgres/{role}"
    # The official image stops PostgreSQL in the same mode, which ends the sessions.
    stop = {"exec": {"command": [f"{POSTGRES}/pg_ctl", "-D", folder, "stop", "--mode", "fast"]}}
    container = {"command": [f"{POSTGRES}/postgres", "-D", folder], "lifecycle": {"preStop": stop}} | probe(5432)
    server = deployment(cluster, role, "postgres", container, pod | {"securityContext": {"runAsUser": NOBODY}})
    server["spec"]["strategy"] = {"type": "Recreate"}
    return server


def card(agent: Agent) -> Json:
    spec: Json = {"description": agent.description}
    if agent.is_mcp:
        spec["protocols"] = ["mcp"]
    else:
        spec["streaming"] = True
        spec["skills"] = [{"id": agent.name, "description": agent.description, "examples": agent.examples}]
    if agent.is_shared:
        spec["labels"] = {"shared-by": agent.tenant}
    return resource("AgentCard", agent.name, agent.tenant, spec)


def agent_objects(cluster: Cluster, agent: Agent) -> list[Json]:
    """An agent as docs/operate/production.md describes it, with one pod for each node."""
    name = agent.name
    selector = {"matchLabels": {"app": name}}
    container = probe(8080) | {
        "command": ["/venv/bin/python", "/code/serve.py", cluster.name, name],
        "lifecycle": {"preStop": {"sleep": {"seconds": 5}}},
    }
    spread = {"topologyKey": "kubernetes.io/hostname", "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}
    pod = {
        "serviceAccountName": name,
        "terminationGracePeriodSeconds": 120,
        "topologySpreadConstraints": [spread | {"labelSelector": selector, "matchLabelKeys": ["pod-template-hash"]}],
    }
    pods = deployment(cluster, name, agent.tenant, container, pod)
    pods["spec"]["replicas"] = cluster.nodes
    pods["spec"]["template"]["metadata"]["annotations"] = {"kgents.io/upstream": "http://127.0.0.1:8080"}
    service = {"selector": {"app": name}, "ports": [{"port": 80, "targetPort": 8423}]}
    return [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name, "namespace": agent.tenant}},
        pods,
        resource("Service", name, agent.tenant, service),
        resource("PodDisruptionBudget", name, agent.tenant, {"maxUnavailable": 1, "selector": selector}),
        card(agent),
    ]


def tenant_rules() -> list[Json]:
    refunds = """
        @approval("refunds above 100 need a person")
        forbid (principal, action == Action::"invoke", resource == Agent::"payments")
        when { context has tool && context.tool == "refund" && context.args.amount > 100 };
    """
    no_passwords = {
        "runtime": "spinkube",
        "trigger": {"request": {"to": "analyst"}},
        "when": 'request.text.contains("password")',
        "then": [{"deny": {"reason": "do not send passwords"}}],
    }
    return [
        resource("Policy", "refunds", "shop", {"cedar": refunds}),
        resource("Reflex", "no-passwords", "research", no_passwords),
    ]
