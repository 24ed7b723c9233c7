//! The gateway, the deciders and a reflex as SpinApps, under the real spin-operator with its
//! webhooks, from a registry with TLS.

mod plain;
mod serving;

use std::path::Path;
use std::process::Command;

use kgents_tests::root;

use crate::cluster::{Cluster, kubectl};
use crate::manifests::{filter, reflexes_may, resource};
use crate::process::{Daemon, Forward, assert_has, eventually, has, run as try_run, succeed};

fn rolled_out(deployment: &str) {
    let status = format!("-n kgents rollout status deployment/{deployment} --timeout 5s");
    eventually(|| try_run(&mut kubectl(&status), ""));
}

pub fn run(cluster: &Cluster) {
    let node = std::env::var("NODE_DIR").unwrap();
    let ip = std::env::var("NODE_IP").unwrap();
    let node = Path::new(&node);
    let registry = format!("{ip}:5000");
    let config = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: registry}}}}\n\
         http: {{addr: '{registry}', tls: {{certificate: tls.crt, key: tls.key}}}}\n"
    );
    std::fs::write(node.join("registry.yaml"), config).unwrap();
    let _registry = Daemon::start(
        Command::new("docker-registry")
            .current_dir(node)
            .args(["serve", "registry.yaml"]),
    );
    let mut push = Command::new(&cluster.binary);
    push.env("SSL_CERT_FILE", node.join("ca.crt"))
        .args(["app", "push", "-f"])
        .arg(root());
    push.arg(format!("{registry}/suite:test"));
    eventually(|| try_run(&mut push, ""));
    let ca = format!("ca-certificates.crt={}", node.join("ca.crt").display());
    cluster.kubectl(&format!(
        "-n kgents create secret generic registry-ca --from-file {ca}"
    ));
    // spin-operator sets no security context.
    let enforce = |level: &str| {
        cluster.kubectl(&format!(
            "label --overwrite namespace kgents pod-security.kubernetes.io/enforce={level}"
        ))
    };
    enforce("baseline");
    let values = format!(
        "spinkube.enabled=true,spinkube.gatewayReplicas=1,spinkube.caCertSecret=registry-ca,\
         spinkube.suite={registry}/suite:test,spinkube.registry={registry}/reflexes"
    );
    // The whole suite, as earlier releases name it.
    let whole_suite = format!("{values},spinkube.image={registry}/suite:test");
    cluster.helm(&[&whole_suite]);
    eventually(|| {
        has(
            cluster.event("kgents", "CRDMissing"),
            "install spin-operator",
        )
    });
    let operator =
        Daemon::start(Command::new(root().join("tests/cluster/spin-operator.sh")).arg("run"));
    rolled_out("kgents-gateway");
    rolled_out("kgents-deciders");
    let webhook = cluster.try_apply(
        "kgents",
        "---\n{apiVersion: core.spinkube.dev/v1alpha1, kind: SpinApp, \
        metadata: {name: stray}, spec: {image: x, executor: missing, replicas: 1}}",
    );
    assert_has(webhook.unwrap_err(), "executor does not exist");

    let namespace = cluster.namespace("spin");
    cluster.deploy_agent(namespace, "spun");
    let gateway = Forward::to("kgents-gateway", 80);
    let token = cluster.pod_token(namespace, "default");
    let call = |text: &str| {
        let mut command = Command::new(&cluster.binary);
        try_run(
            command.env("KGENTS_TOKEN", &token).args([
                "--server",
                &gateway.url,
                "call",
                "spun",
                text,
            ]),
            "",
        )
    };
    assert_has(call("add 40 and 2").unwrap(), "42");

    // A token that is about to expire is replaced, and the gateway restarts with it.
    let pod =
        || cluster.kubectl("-n kgents get pods -l app.kubernetes.io/component=gateway -o name");
    let secret = || cluster.json("-n kgents get secret kgents-gateway-token")["data"].clone();
    let old_pod = pod();
    let old_secret = secret();
    cluster.kubectl("-n kgents annotate --overwrite secret kgents-gateway-token kgents.io/token-expires=2020-01-01T00:00:00Z");
    eventually(|| {
        has(pod(), &old_pod)
            .err()
            .ok_or("the gateway has not restarted".to_owned())
    });
    assert_ne!(secret(), old_secret);
    eventually(|| call("add 1 and 2"));

    let mut spec = filter("spun", "spam");
    spec["runtime"] = "spinkube".into();
    cluster.apply(
        namespace,
        &(reflexes_may() + &resource("Reflex", "filter", &spec)),
    );
    cluster.in_force(namespace, "reflex/filter");
    let runtime = || cluster.json("-n spin get reflex filter")["status"]["runtime"].to_string();
    eventually(|| has(runtime(), "spinkube"));
    assert_has(call("add spam").unwrap_err(), "no spam here");
    assert_has(runtime(), "spinkube");
    // Without its pod the rule still denies.
    cluster.kubectl("-n kgents delete pods -l app.kubernetes.io/component=reflex");
    assert_has(call("add spam").unwrap_err(), "no spam here");
    cluster.kubectl("-n spin delete reflex filter");
    let is_gone = |part: &str| {
        has(cluster.kubectl("-n kgents get spinapps -o name"), part)
            .err()
            .ok_or(format!("{part} is left"))
    };
    eventually(|| is_gone("reflex-"));

    plain::apply_released_spinapps(cluster, &format!("{registry}/suite:test"));
    plain::push_and_apply_a_reflex(cluster, node, &registry, &whole_suite);
    eventually(|| has(call("add ham").err().unwrap_or_default(), "no ham here"));
    cluster.helm(&[&whole_suite]);
    cluster.kubectl("-n kgents delete spinapp/team-rules policy/reflexes");

    serving::run(cluster, &values, &ip, &token);
    eventually(|| is_gone("kgents-deciders"));

    cluster.helm(&[]);
    eventually(|| is_gone("kgents-"));
    drop(operator);
    succeed(&mut kubectl(
        "delete validatingwebhookconfigurations,mutatingwebhookconfigurations --all",
    ));
    enforce("restricted");
}
