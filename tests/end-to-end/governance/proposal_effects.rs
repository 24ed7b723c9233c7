//! A proposal's review depends on its effect on routing, on tests and on the active resources.

use std::fs;

use kgents_tests::{Agent, Mesh, until};
use serde_json::{Value, json};

use super::proposals::{POLICY, approve, propose, settled};
use super::{assert_has, budget, setup};
use crate::candidate_deciders::component;
use crate::replacements::{configure, until_running};

fn start(yaml: &str, files: &[(&str, &str)]) -> Mesh {
    Mesh::with(setup(
        yaml,
        &[files, &[("policies/review.cedar", POLICY)]].concat(),
    ))
}

fn resource(group: &str, kind: &str, name: &str, spec: &Value) -> String {
    let version = format!("{group}.kgents.io/v1");
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec })
        .to_string()
}

fn card(name: &str, address: &str, description: &str, examples: &[&str]) -> String {
    let skill = json!({ "id": "main", "name": name, "description": description, "tags": [], "examples": examples });
    let spec = json!({ "description": description, "interfaces": [{ "url": format!("http://{address}/") }], "skills": [skill] });
    resource("a2a", "AgentCard", name, &spec)
}

fn examples(agent: &str, examples: &[&str], counter_examples: &[&str]) -> String {
    let spec = json!({ "agent": agent, "examples": examples, "counterExamples": counter_examples });
    resource("routing", "RoutingExamples", agent, &spec)
}

fn risk_term(proposal: &Value, name: &str) -> Value {
    let terms = proposal["risk"]["terms"].as_array();
    let terms = terms.unwrap_or_else(|| panic!("no risk: {proposal}"));
    terms.iter().find(|term| term["name"] == name).unwrap()["reason"].clone()
}

fn until_final_phase(mesh: &Mesh, proposal: &Value) -> Value {
    let path = format!("/v1/proposals/{}", proposal["id"].as_str().unwrap());
    until("the proposal to end", || {
        let now = mesh.client().get(&path).json();
        ["Merged", "Failed", "Superseded"]
            .contains(&now["phase"].as_str()?)
            .then_some(now)
    })
}

#[test]
#[ignore = "slow"]
fn examples_merge_unreviewed_only_if_no_other_agents_questions_move() {
    let agent = Agent::start();
    let address = agent.address();
    let mesh = start(
        "",
        &[
            (
                "agents/wages.yaml",
                &card(
                    "wages",
                    &address,
                    "Pays salaries",
                    &["how high is my salary", "send me my payslip"],
                ),
            ),
            (
                "agents/weather.yaml",
                &card(
                    "weather",
                    &address,
                    "Forecasts the weather",
                    &["will it rain today", "how cold is it outside"],
                ),
            ),
            (
                "routing/more.yaml",
                &examples("wages", &["is there a bonus for work in the rain"], &[]),
            ),
        ],
    );
    let ada = mesh.client_of("ada");
    let own = "will it rain or snow tomorrow";
    let harmless = propose(
        &ada,
        "RoutingExamples/weather",
        &examples("weather", &[own], &[]),
    );
    assert_eq!(until_final_phase(&mesh, &harmless)["approvers"], json!([]));
    assert!(mesh.dir().join("routing/weather.yaml").exists());

    let with_example = |text| examples("weather", &[own, text], &[]);
    for (content, cause) in [
        (with_example("send me my payslip"), "topic"),
        (with_example("what salary do I get"), "topic"),
        (
            with_example("will it rain today and how high is my salary"),
            "topic",
        ),
        (
            with_example("is there a bonus for work in the rain"),
            "topic",
        ),
        (with_example("will it rain salary today"), "topic"),
        (with_example("book a table for two"), "topic"),
        (with_example("@wages will it rain today"), "reflexes"),
        (
            examples("weather", &[own], &["will it rain today"]),
            "counter-examples",
        ),
        (
            examples("weather", &["is it cold and windy outside"], &[]),
            "removes",
        ),
    ] {
        let waiting = propose(&ada, "RoutingExamples/weather", &content);
        assert_eq!(waiting["risk"]["widens_rights"], true, "{content}");
        assert_eq!(waiting["phase"], "Reviewing", "{content}");
        assert_has(waiting["checks"].to_string(), cause);
    }
    let deletion =
        json!({ "target": "RoutingExamples/weather", "delete": true, "reason": "a test" });
    assert_eq!(
        settled(&ada, "/v1/proposals", &deletion)["risk"]["widens_rights"],
        true
    );
    let two = format!(
        "{}\n---\n{}",
        with_example(own),
        examples("wages", &[], &["send me my payslip"])
    );
    assert_eq!(
        propose(&ada, "RoutingExamples/weather", &two)["phase"],
        "Failed"
    );
}

#[test]
#[ignore = "slow"]
fn only_tests_that_exercise_a_change_lower_its_risk() {
    let mesh = start("", &[]);
    let ada = mesh.client_of("ada");
    let tests_added = |cases: &[(&str, &str, &str)]| {
        let case = |(user, action, expect): &(&str, &str, &str)| json!({ "name": "n", "request": { "as": user, "action": action }, "expect": expect });
        let tests = json!({ "tests": cases.iter().map(case).collect::<Vec<_>>() }).to_string();
        let content = r#"permit (principal is User, action == Action::"observe", resource);"#;
        let draft = json!({ "target": "Policy/watch", "content": content, "tests": tests, "reason": "a test" });
        risk_term(&settled(&ada, "/v1/proposals", &draft), "tests")
    };
    assert_eq!(
        tests_added(&[("bob", "erase", "deny"), ("agent:a", "observe", "deny")]),
        "net tests added: 0"
    );
    let real = ("bob", "observe", "allow");
    assert_eq!(
        tests_added(&[real, real, ("cyd", "observe", "allow")]),
        "net tests added: 1"
    );

    let reflex = |description: &str, callers: &[&str]| {
        let example = |from: &&str| {
            let expect = if *from == "eve" {
                json!([{ "count": { "name": "seen" } }])
            } else {
                json!("nothing")
            };
            json!({ "name": from, "given": { "request": { "caller": from } }, "expect": expect })
        };
        let spec = json!({
            "description": description, "io_pattern": "mesh-only", "trigger": { "request": {} }, "when": "request.caller == 'eve'",
            "then": [{ "count": { "name": "seen" } }], "examples": callers.iter().map(example).collect::<Vec<_>>(),
        });
        resource("reflex", "Reflex", "watch", &spec)
    };
    let tests_added = |text: String| risk_term(&propose(&ada, "Reflex/watch", &text), "tests");
    assert_eq!(
        tests_added(reflex("a", &["ada", "bob"])),
        "net tests added: 0"
    );
    assert_eq!(
        tests_added(reflex("a", &["eve", "eve", "bob"])),
        "net tests added: 1"
    );
    mesh.write("reflexes/watch.yaml", &reflex("a", &["bob"]));
    assert_eq!(
        tests_added(reflex("b", &["eve", "bob"])),
        "net tests added: 0"
    );
    assert_eq!(tests_added(reflex("b", &["eve"])), "net tests added: -1");
}

#[test]
#[ignore = "slow"]
fn a_target_that_a_rollback_could_not_restore_is_refused() {
    let listed = Agent::named("listed");
    let added = Agent::named("added");
    let late = Agent::named("late");
    let down = kgents_tests::process::free_address().to_string();
    let dead = |name| card(name, &down, "Down", &[]);
    let policy = resource("policy", "Policy", "shared", &json!({ "cedar": "// none" }));
    let budgets = format!(
        "{}---\n{}",
        budget("one", "tokens: 5"),
        budget("two", "tokens: 5")
    );
    let mesh = start(
        &format!("agents: ['{}']", listed.card_url()),
        &[
            ("agents/team/all.yml", &dead("filed")),
            ("policies/all.yaml", &policy),
            ("budgets/one.yaml", &budgets),
        ],
    );
    mesh.add(&added);
    mesh.client()
        .say("/agents/b-gent", "allocate 100 tokens to moved");
    until("the listed card", || {
        (mesh.client().get("/v1/agents/listed").status == 200).then_some(())
    });
    let ada = mesh.client_of("ada");
    for (target, content, cause) in [
        ("AgentCard/added", dead("added"), "could not restore"),
        ("AgentCard/listed", dead("listed"), "from a URL"),
        ("AgentCard/n-gent", dead("n-gent"), "built-in"),
        ("AgentCard/filed", dead("filed"), "all.yml"),
        ("Policy/shared", "// other".to_owned(), "all.yaml"),
        ("Budget/one", budget("one", "tokens: 9"), "defines `two`"),
        ("Budget/moved", budget("moved", "tokens: 9"), "allocation"),
    ] {
        let refused = propose(&ada, target, &content);
        assert_eq!(refused["phase"], "Failed", "{refused}");
        assert_has(refused["steps"].to_string(), cause);
    }

    let overtaken = propose(&ada, "AgentCard/late", &dead("late"));
    mesh.add(&late);
    for user in ["bob", "cyd"] {
        approve(&mesh.client_of(user), &overtaken);
    }
    assert_has(
        until_final_phase(&mesh, &overtaken)["steps"].to_string(),
        "could not restore",
    );
    assert_eq!(mesh.client().say("/agents/late", "hello").status, 200);
}

#[test]
#[ignore = "slow"]
fn a_rollback_restores_the_card_in_force_although_the_mesh_is_killed() {
    let agent = Agent::start();
    let old = card("parrot", &agent.address(), "Repeats", &[]);
    let mut mesh = start("health: { every: 1s }", &[("agents/parrot.yaml", &old)]);
    let file = mesh.dir().join("agents/parrot.yaml");
    let dead = card(
        "parrot",
        &kgents_tests::process::free_address().to_string(),
        "Down",
        &[],
    );
    let proposal = propose(&mesh.client_of("ada"), "AgentCard/parrot", &dead);
    assert_eq!(
        [&proposal["before"], &risk_term(&proposal, "base")],
        [old.as_str(), "AGENT_UPGRADE"]
    );
    let path = format!("/v1/proposals/{}/approve", proposal["id"].as_str().unwrap());
    let start_approval = |user| {
        mesh.client_of(user)
            .request("POST", &path)
            .json(&json!({}))
            .start()
            .unwrap()
    };
    let _connections = ["bob", "cyd"].map(start_approval);
    let state = || mesh.client().get(path.trim_end_matches("/approve")).json()["phase"].clone();
    until("the merge", || {
        (fs::read_to_string(&file).unwrap() == dead || state() == "Failed").then_some(())
    });
    mesh.kill();
    mesh.up();
    assert_has(
        until_final_phase(&mesh, &proposal)["steps"].to_string(),
        "rolled back",
    );
    assert_eq!(fs::read_to_string(&file).unwrap(), old);
    assert_eq!(mesh.client().say("/agents/parrot", "hello").status, 200);
}

#[test]
fn a_decider_that_gives_no_verdict_on_the_effect_fails_the_proposal() {
    let mesh = start("", &[]);
    let ada = mesh.client_of("ada");
    let always_asks_for_the_topic = "(i32.store8 (i32.const 128) (i32.const 2)) (i32.const 128)";
    for (body, cause) in [
        ("unreachable", "deciders/agents.wasm"),
        (always_asks_for_the_topic, "a topic twice"),
    ] {
        let wasm = component("agents", "reviewing", &[("judge-effect", "i32", body)], "");
        configure(&mesh, "agents", &wasm);
        until_running(&mesh, "agents", Some(&wasm));
        let content = examples("weather", &["will it rain"], &[]);
        let proposal = propose(&ada, "RoutingExamples/weather", &content);
        assert_eq!(proposal["phase"], "Failed", "{proposal}");
        assert_has(proposal["checks"].to_string(), "cannot judge the effect");
        assert_has(proposal["checks"].to_string(), cause);
        assert!(!mesh.dir().join("routing/weather.yaml").exists());
    }
}
