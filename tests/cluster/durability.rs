//! Nothing that was acknowledged is lost to a restart, an upgrade or an uninstall.

use std::process::Command;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use kgents_tests::http::{Client, message};
use kgents_tests::root;
use serde_json::{Value, json};

use crate::cluster::{Cluster, kubectl};
use crate::manifests::{budget, card, policy};
use crate::process::{Forward, assert_has, eventually, has, run, succeed};

/// Stops the callers also when the scenario fails.
pub struct Stop<'a>(pub &'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn balance(cluster: &Cluster, account: &str) -> String {
    let answer =
        eventually(|| cluster.try_kgents(&["call", "b-gent", &format!("balance of {account}")]));
    answer.lines().next().unwrap().to_owned()
}

/// The nucleus's pod is deleted under load, gracefully and by force, with no controller to
/// restore anything.
pub fn restart(cluster: &Cluster) {
    let namespace = cluster.namespace("load");
    cluster.deploy_agent(namespace, "busy");
    cluster.apply(namespace, &budget("default", 900_000_000));
    cluster.apply(
        namespace,
        &policy(
            "no-cancel",
            "forbid (principal, action == Action::\"cancel-task\", resource);",
        ),
    );
    cluster.in_force(namespace, "budget/default");
    cluster.kubectl("-n kgents scale deployment kgents-controller --replicas 0");
    let forward = Forward::to("kgents", 8420);
    let pod = Client::new(&forward.url, Some(&cluster.pod_token(namespace, "default")));
    let admin = Client::new(&forward.url, Some(cluster.kgents(&["token"]).trim()));
    let events = Mutex::new(Vec::new());
    let cards = Mutex::new(Vec::new());
    let stop = AtomicBool::new(false);
    let repeat = |attempt: &(dyn Fn(usize) + Sync), pause| {
        for number in (0..).take_while(|_| !stop.load(Ordering::Relaxed)) {
            attempt(number);
            thread::sleep(Duration::from_millis(pause));
        }
    };
    let call = |_| {
        let answer = pod
            .rpc_request("/agents/busy", "SendMessage", &message("add 1 and 2"))
            .try_send();
        if let Some(answer) = answer
            .ok()
            .filter(|answer| answer.json().get("result").is_some())
        {
            events
                .lock()
                .unwrap()
                .push(answer.header("kgents-event").unwrap().to_owned());
        }
    };
    let register = |number: usize| {
        let name = format!("by-api-{number}");
        let card: Value =
            serde_json::from_str(&card(&name, "by the API", "http://busy.load.svc:8080")[4..])
                .unwrap();
        let answer = admin
            .request("POST", "/v1/agents")
            .json(&json!({ "card": card }))
            .try_send();
        if answer.is_ok_and(|answer| answer.status / 100 == 2) {
            cards.lock().unwrap().push(name);
        }
    };
    let charged = AtomicUsize::new(0);
    let charge = |number: usize| {
        let data = json!({ "operation": "settle", "account": "default.load", "tokens": 1 });
        let message = json!({ "messageId": format!("m{number}"), "role": "ROLE_USER", "parts": [{ "data": data }] });
        let request = admin.rpc_request(
            "/agents/b-gent",
            "SendMessage",
            &json!({ "message": message }),
        );
        if request
            .try_send()
            .is_ok_and(|answer| answer.json().get("result").is_some())
        {
            charged.fetch_add(1, Ordering::Relaxed);
        }
    };
    let more_calls = || {
        let wanted = events.lock().unwrap().len() + 100;
        eventually(|| {
            (events.lock().unwrap().len() >= wanted)
                .then_some(())
                .ok_or("no calls succeed".to_owned())
        });
    };
    thread::scope(|threads| {
        let _stop = Stop(&stop);
        for _ in 0..4 {
            threads.spawn(|| repeat(&call, 10));
        }
        threads.spawn(|| repeat(&register, 300));
        threads.spawn(|| repeat(&charge, 20));
        for how in ["", "--force --grace-period 0"] {
            more_calls();
            cluster.kubectl(&format!("-n kgents delete pod kgents-0 {how}"));
            eventually(|| has(cluster.kubectl("-n kgents get pods"), "kgents-0   1/1"));
        }
        more_calls();
    });
    let trail = cluster.kubectl("-n kgents exec kgents-0 -- kgents audit tail -n 1000000 -o json");
    let events = events.into_inner().unwrap();
    let cards = cards.into_inner().unwrap();
    let lost: Vec<&String> = events
        .iter()
        .filter(|event| !trail.contains(*event))
        .collect();
    assert!(
        lost.is_empty(),
        "of {} acknowledged events, lost {lost:?}",
        events.len()
    );
    cluster.kubectl("-n kgents exec kgents-0 -- kgents audit verify");
    assert!(!cards.is_empty());
    for name in &cards {
        assert_eq!(
            admin
                .rest("DELETE", &format!("/v1/agents/{name}"), None)
                .status,
            200,
            "{name}"
        );
    }
    let account = cluster.kgents(&["call", "b-gent", "balance of default.load", "-o", "json"]);
    let number = |name: &str| -> usize {
        let after = account
            .split(&format!("\"{name}\":"))
            .nth(1)
            .unwrap_or_else(|| panic!("{account}"));
        after
            .trim_start()
            .split(|c: char| !c.is_ascii_digit())
            .next()
            .unwrap()
            .parse()
            .unwrap()
    };
    assert_eq!(number("allocated"), 900_000_000);
    let charged = charged.into_inner();
    assert!(
        charged > 0 && number("spent") >= charged,
        "{charged}: {account}"
    );
    cluster.helm(&[]);
}

/// A `helm` command that waits. The word `CHART` stands for the chart's path.
fn helm(arguments: &str) -> Command {
    let mut helm = Command::new("helm");
    helm.current_dir(root())
        .args(arguments.replace("CHART", "spinkube/chart").split(' '))
        .args(["-n", "kgents", "--wait"]);
    helm
}

/// An upgrade updates the CRDs, and data outlives it and an uninstall.
pub fn upgrade(cluster: &Cluster) {
    let namespace = cluster.namespace("kept");
    cluster.deploy_agent(namespace, "keeper");
    cluster.kgents(&["call", "b-gent", "allocate 1234 tokens to savings"]);
    let before = balance(cluster, "savings");
    let trail =
        || cluster.kubectl("-n kgents exec kgents-0 -- kgents audit tail -n 1000000 -o json");
    let earlier = trail();
    assert_has(&earlier, "keeper");
    // As if the installed chart were an older one.
    let older = r#"[{"op":"replace","path":"/spec/names/shortNames","value":["old"]}]"#;
    cluster.kubectl(&format!(
        "patch crd budgets.policy.kgents.io --field-manager helm --type json -p {older}"
    ));
    cluster.helm(&[
        "mesh.public_url=http://upgraded.example",
        "controller.replicas=2",
        "budget.tokens=20000000",
    ]);
    assert_eq!(
        cluster.json("get crd budgets.policy.kgents.io")["spec"]["names"]["shortNames"],
        json!(["bud"])
    );
    let forward = Forward::to("kgents", 8420);
    assert_has(
        Client::new(&forward.url, None)
            .get("/.well-known/agent-card.json")
            .text(),
        "upgraded.example",
    );
    drop(forward);
    assert_eq!(balance(cluster, "savings"), before);

    // The standby takes over.
    let leader = || {
        cluster.kubectl("-n kgents get lease kgents-controller -o jsonpath={.spec.holderIdentity}")
    };
    cluster.kubectl(&format!("-n kgents delete pod {}", leader()));
    cluster.apply(namespace, &budget("after", 1));
    cluster.in_force(namespace, "budget/after");

    for command in [
        "rollback kgents --force-conflicts",
        "upgrade kgents CHART --force-replace --server-side=false",
    ] {
        succeed(&mut helm(command));
        assert_eq!(balance(cluster, "savings"), before);
        cluster.in_force(namespace, "agentcard/keeper");
    }

    succeed(&mut helm("uninstall kgents"));
    assert_has(cluster.kubectl("-n kept get agentcards"), "keeper");
    assert_has(
        run(&mut helm("install other CHART"), "").unwrap_err(),
        "ownership",
    );
    succeed(&mut helm("install other CHART --take-ownership"));
    assert_eq!(balance(cluster, "savings"), before);
    succeed(&mut helm("uninstall other"));
    succeed(&mut helm("install kgents CHART --take-ownership"));
    cluster.kubectl("label namespace kept kgents.io/inject=enabled");
    let probe = "-n kept run probe --image none --dry-run=server -o yaml";
    eventually(|| has(run(&mut kubectl(probe), "")?, "kgents-sidecar"));
    assert_eq!(balance(cluster, "savings"), before);
    let later = trail();
    let events: Vec<&str> = earlier
        .split('"')
        .filter(|text| text.starts_with("evt-"))
        .collect();
    assert!(
        !events.is_empty() && events.iter().all(|event| later.contains(event)),
        "{later}"
    );
    assert_has(cluster.kgents(&["call", "keeper", "add 1 and 2"]), "3");
    cluster.kubectl("-n kgents exec kgents-0 -- kgents audit verify");
}
