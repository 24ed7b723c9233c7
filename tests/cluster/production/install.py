"""Sets up the platform's services, and then installs kgents with the steps of docs/operate/production.md."""

import asyncio
import base64
import json
import secrets
import shutil
from pathlib import Path

import workloads
from shell import (
    CA,
    PRODUCTION,
    ROOT,
    SCENARIO,
    WORK,
    Cluster,
    eventually,
    expect,
    run,
    say,
)
from workloads import AGENTS, NOBODY, POSTGRES

REGISTRY = "registry.example.com"
NEW_KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2"]
DATABASE_HOST = "postgres.postgres.svc.cluster.local"


async def certificate(host: str, stem: Path) -> tuple[Path, Path]:
    """Writes STEM.crt and STEM.key."""
    crt = stem.with_suffix(".crt")
    key = stem.with_suffix(".key")
    signer = ["-CA", CA, "-CAkey", CA.with_suffix(".key")]
    extensions = ["-addext", "basicConstraints=CA:FALSE", "-addext", f"subjectAltName=DNS:{host}"]
    await run("openssl", "req", "-x509", *NEW_KEY, *signer, *extensions, "-subj", "/CN=x", "-keyout", key, "-out", crt)
    return crt, key


async def start_registry(kgents: Path) -> None:
    """Creates the CA, and serves the Spin application under the chart's version and under `next`."""
    # Python refuses a CA without this extension.
    subject = ["-subj", "/CN=ca", "-addext", "keyUsage=critical,keyCertSign"]
    await run("openssl", "req", "-x509", *NEW_KEY, *subject, "-keyout", CA.with_suffix(".key"), "-out", CA)
    crt, key = await certificate(REGISTRY, WORK / "registry")
    config = {
        "version": "0.1",
        "storage": {"filesystem": {"rootdirectory": str(WORK / "registry")}},
        "http": {"addr": f"{REGISTRY}:443", "tls": {"certificate": str(crt), "key": str(key)}},
    }
    (WORK / "registry.json").write_text(json.dumps(config))
    quiet = asyncio.subprocess.DEVNULL
    await asyncio.create_subprocess_exec("docker-registry", "serve", WORK / "registry.json", stdout=quiet, stderr=quiet)
    await run(kgents, "app", "export", WORK / "suite")
    version = (await run(kgents, "--version")).split()[1]
    push = ["env", f"SSL_CERT_FILE={CA}", kgents, "app", "push", "-f", WORK / "suite"]
    await eventually(lambda: run(*push, f"{REGISTRY}/team/suite:{version}"))
    await run(*push, f"{REGISTRY}/team/suite:next")


async def create_database(cluster: Cluster, password: str) -> None:
    """Creates the folders of a PostgreSQL server with TLS, and of its synchronous standby."""
    folder = cluster.folder / "postgres"
    folder.mkdir()
    _, key = await certificate(DATABASE_HOST, folder / "server")
    for path in (folder, key):
        shutil.chown(path, NOBODY)
    as_nobody = ["setpriv", f"--reuid={NOBODY}", "env", "-C", folder]
    await run(*as_nobody, f"{POSTGRES}/initdb", "--no-sync", "--locale=C", "-E", "UTF8", "-U", "postgres", "primary")
    statements = f"CREATE ROLE kgents LOGIN PASSWORD '{password}'\nCREATE DATABASE kgents OWNER kgents\n"
    await run(*as_nobody, f"{POSTGRES}/postgres", "--single", "-D", "primary", "postgres", stdin=statements)
    (folder / "primary/postgresql.conf").write_text(
        "listen_addresses = '*'\n"
        "unix_socket_directories = '/tmp'\n"
        "ssl = on\n"
        "ssl_cert_file = '../server.crt'\n"
        "ssl_key_file = '../server.key'\n"
        "synchronous_standby_names = '*'\n"
        "wal_retrieve_retry_interval = 1s\n"
        f"primary_conninfo = 'host={DATABASE_HOST} user=postgres tcp_user_timeout=2000'\n"
    )
    (folder / "primary/pg_hba.conf").write_text(
        "local all all trust\nhost replication postgres all trust\nhostssl kgents kgents all scram-sha-256\n"
    )
    await run("cp", "-a", folder / "primary", folder / "standby")
    (folder / "standby/standby.signal").touch()


async def assign_address(cluster: Cluster, namespace: str, service: str, number: int) -> None:
    """Does the work of a load balancer's controller. run.sh routes the address to the cluster."""
    status = {"status": {"loadBalancer": {"ingress": [{"ip": f"{cluster.network}.{number}"}]}}}
    await cluster.kubectl(f"-n {namespace} patch service {service} --subresource status -p", json.dumps(status))


async def replace_ingress_certificate(cluster: Cluster) -> Path:
    crt, key = await certificate(cluster.host, WORK / f"ingress-{cluster.name}")
    secret = await cluster.kubectl(
        f"-n kgents create secret tls mesh-tls --cert {crt} --key {key} --dry-run=client -o yaml"
    )
    await cluster.kubectl("apply -f -", stdin=secret)
    return crt


async def install_platform(cluster: Cluster, password: str) -> None:
    cluster.folder.mkdir()
    shutil.copy(SCENARIO / "prometheus.yaml", cluster.folder)
    shutil.copy(ROOT / "spinkube/chart/files/alerts.yaml", cluster.folder)
    await create_database(cluster, password)
    await cluster.kubectl("apply -f", SCENARIO / "platform.yaml")
    await cluster.apply(*workloads.platform(cluster))
    await assign_address(cluster, "traefik", "traefik", 128)
    await cluster.settle()


async def install_mesh(cluster: Cluster, password: str) -> None:
    url = f"postgres://kgents:{password}@{DATABASE_HOST}/kgents?sslrootcert=/var/run/kgents/state/ca.crt"
    key = base64.b64encode(secrets.token_bytes(32)).decode()
    create = "-n kgents create secret generic"
    await cluster.kubectl(
        f"{create} kgents-postgres --from-literal key={key} --from-file {CA} --from-literal url={url}"
    )
    await cluster.kubectl(f"{create} registry-ca --from-file ca-certificates.crt={CA}")
    await replace_ingress_certificate(cluster)
    await cluster.helm()
    await assign_address(cluster, "kgents", "kgents-federation", 129)
    await cluster.kubectl("-n kgents apply -f", PRODUCTION / "rules.yaml")


async def install_tenants(cluster: Cluster) -> None:
    for tenant in sorted({agent.tenant for agent in AGENTS}):
        await cluster.kubectl("apply -f -", stdin=(PRODUCTION / "tenant.yaml").read_text().replace("shop", tenant))
    for agent in AGENTS:
        await cluster.apply(*workloads.agent_objects(cluster, agent))
    await cluster.apply(*workloads.tenant_rules())
    await cluster.kubectl("wait -A --all --for condition=Ready --timeout 10m agentcards,policies,reflexes")

    async def reflex_is_a_spinapp() -> None:
        expect("spinkube", await cluster.kubectl("-n research get reflex no-passwords -o jsonpath={.status.runtime}"))

    await eventually(reflex_is_a_spinapp, pause=3)
    await cluster.settle()


async def install_cluster(cluster: Cluster) -> None:
    password = secrets.token_hex(16)
    await install_platform(cluster, password)
    say(f"{cluster.name} has PostgreSQL, Traefik and Prometheus")
    await install_mesh(cluster, password)
    say(f"{cluster.name} has the chart")
    await install_tenants(cluster)
    say(f"{cluster.name} has its tenants")


async def install(us: Cluster, eu: Cluster) -> None:
    await start_registry(us.binary)
    await asyncio.gather(install_cluster(us), install_cluster(eu))
    invitation = (await us.in_pod("federation invite")).decode().strip()
    await eu.kubectl("-n kgents create secret generic invitation --from-literal", f"token={invitation}")

    async def have_joined() -> None:
        expect("stock--eu", await us.kgents("agents list"))
        expect("stock--us", await eu.kgents("agents list"))

    await eventually(have_joined)
    say("eu has joined us")
