//! Layouts and encodings of the mesh folder. No file is ignored silently.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Setup, until};
use serde_json::json;

const NO_ECHO: &str =
    r#"forbid (principal, action == Action::"invoke", resource == Agent::"echo");"#;

fn agent() -> Scripted {
    Scripted::start(|request, reply| {
        let message = json!({"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": "done"}]});
        reply.json(&request.result(&json!({"message": message})));
    })
}

fn card(name: &str, metadata: &str, spec: &str) -> String {
    format!(
        "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {{ name: {name}, {metadata} }}\nspec: {{ description: An agent, {spec} }}\n"
    )
}

fn reflex(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: {name}, namespace: a, labels: {{ b: c }} }}\nspec:\n  {spec}\n"
    )
}

fn with_files(files: &[(&str, &str)]) -> Mesh {
    let files = files
        .iter()
        .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()));
    Mesh::with(Setup {
        files: files.collect(),
        ..Setup::default()
    })
}

#[track_caller]
fn until_exit(mesh: &Mesh, args: &[&str], code: i32) {
    until(&format!("{args:?} to exit with {code}"), || {
        (mesh.cli(args).code == code).then_some(())
    });
}

#[track_caller]
fn until_check_reports(mesh: &Mesh, text: &str) {
    until(&format!("check to say {text}"), || {
        mesh.cli(&["check"]).stdout.contains(text).then_some(())
    });
}

#[test]
fn moving_a_policy_subfolder_in_or_out_reloads_the_policies() {
    let mesh = with_files(&[(
        "policies/other/deny.CEDAR",
        r#"forbid (principal == User::"x", action, resource);"#,
    )]);
    let outside = mesh.scratch().join("team");
    let inside = mesh.dir().join("policies/team.v2");
    std::fs::create_dir(&outside).unwrap();
    std::fs::write(outside.join("deny.CEDAR"), format!("\u{feff}{NO_ECHO}\r\n")).unwrap();
    std::fs::rename(&outside, &inside).unwrap();
    until_exit(&mesh, &["call", "echo", "hi"], 4);
    std::fs::rename(&inside, &outside).unwrap();
    until_exit(&mesh, &["call", "echo", "hi"], 0);
}

#[test]
fn an_edit_behind_a_symbolic_link_is_reloaded() {
    let mut mesh = Mesh::folders(Setup::default());
    let outside = mesh.scratch().join("shared.cedar");
    std::fs::write(&outside, "").unwrap();
    std::os::unix::fs::symlink(&outside, mesh.dir().join("policies/shared.cedar")).unwrap();
    mesh.up();
    mesh.cli(&["call", "echo", "hi"]).ended(0);
    std::fs::write(&outside, NO_ECHO).unwrap();
    until_exit(&mesh, &["call", "echo", "hi"], 4);
}

#[test]
fn check_reports_an_ignored_file_and_a_pending_restart() {
    let mut mesh = Mesh::folders(Setup::default());
    std::fs::rename(mesh.dir().join("mesh.yaml"), mesh.dir().join("mesh.yml")).unwrap();
    mesh.write("policy/no-echo.cedar", NO_ECHO);
    mesh.up();
    until_check_reports(&mesh, "`policy/no-echo.cedar` is not read");
    assert!(mesh.log().contains("policy/no-echo.cedar"));
    let settings = std::fs::read_to_string(mesh.dir().join("mesh.yml")).unwrap();
    mesh.write("mesh.yml", &format!("{settings}\nfallback: echo\n"));
    until_check_reports(&mesh, "restart the mesh");
}

#[test]
fn files_from_kubernetes_load_and_metadata_labels_count_for_policies() {
    let agent = agent();
    let interfaces = format!("interfaces: [{{ url: '{}' }}]", agent.url);
    let cards = [
        card("eu", "labels: { residency: eu }, uid: x", &interfaces),
        card("us", "", &interfaces),
        String::new(),
    ];
    let budget = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: { name: a, namespace: b, annotations: { c: d } }\nspec: { account: sales, tokens: 5 }\n---\n";
    let forbid = r#"forbid (principal, action == Action::"invoke", resource is Agent) when { resource has labels && resource.labels.contains("residency=eu") };"#;
    let mesh = with_files(&[
        (
            "agents/team/all.YML",
            &cards.join("---\n").replace('\n', "\r\n"),
        ),
        ("budgets/sales.yaml", budget),
        ("policies/eu.cedar", forbid),
    ]);
    mesh.cli(&["call", "eu", "hi"]).ended(4);
    mesh.cli(&["call", "us", "hi"]).ended(0);

    mesh.write(
        "agents/z.yaml",
        &[card("us", "", &interfaces), card("echo", "", &interfaces)].join("---\n"),
    );
    until_check_reports(&mesh, "`us` is defined in");
    until_check_reports(&mesh, "agents/z.yaml: the card was skipped");
    mesh.write("agents/z.yaml", budget);
    until_check_reports(&mesh, "move it to budgets/");
}

#[test]
fn a_card_with_capabilities_and_no_endpoint_asks_for_one() {
    let agent = agent();
    let mesh = Mesh::start();
    let spec = "name: Budget Agent, capabilities: [{ name: check_budget, description: \"Checks\\nsigned by   acme\", input_schema: { ... } }], mcp_tools: [a], protocols: [a2a/v1, mcp/1.0]";
    let file = mesh.scratch().join("card.YAML");
    let utf16 = format!("\u{feff}{}", card("budget", "", spec));
    std::fs::write(
        &file,
        utf16
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect::<Vec<_>>(),
    )
    .unwrap();
    let file = file.to_str().unwrap();
    assert!(
        mesh.cli(&["agents", "add", file])
            .ended(1)
            .stderr
            .contains("--url URL")
    );
    mesh.cli(&["agents", "add", file, "--url", &agent.url])
        .ended(0);
    mesh.cli(&["call", "budget", "hi"]).ended(0);
    let shown = mesh.cli(&["agents", "show", "budget"]).ended(0);
    assert!(
        shown
            .stdout
            .contains("check_budget  Checks signed by   acme"),
        "{shown:?}"
    );
    assert!(
        mesh.cli(&["card", "show", file])
            .ended(0)
            .stdout
            .starts_with("budget  An agent")
    );
}

#[test]
fn no_agent_is_registered_when_its_policy_cannot_be_written() {
    let agent = agent();
    let mesh = Mesh::start();
    let file = mesh.scratch().join("card.yaml");
    std::fs::write(
        &file,
        card(
            "late",
            "",
            &format!("interfaces: [{{ url: '{}' }}]", agent.url),
        ),
    )
    .unwrap();
    // Replace the folder with a file, because permissions would not stop root. The loaded
    // policies stay active while the folder is unreadable.
    let policies = mesh.dir().join("policies");
    let moved = mesh.scratch().join("policies");
    let link = mesh.scratch().join("link");
    std::os::unix::fs::symlink(&file, &link).unwrap();
    std::fs::rename(&policies, moved)
        .and_then(|()| std::fs::rename(link, &policies))
        .unwrap();
    let added = mesh
        .cli(&[
            "agents",
            "add",
            file.to_str().unwrap(),
            "--allow",
            "everyone",
        ])
        .ended(1);
    assert!(added.stderr.contains("nothing was registered"), "{added:?}");
    mesh.cli(&["agents", "show", "late"]).ended(1);
}

#[test]
fn deny_reflexes_see_the_routed_skill_and_fail_closed() {
    let agent = agent();
    let skills = "skills: [{ id: translate, description: Translates text }, { id: spell, description: Checks spelling }]";
    let deny = |name, when| {
        reflex(
            name,
            &format!(
                "trigger: {{ request: {{}} }}\n  when: {when}\n  then: [deny: {{ reason: Log in. }}]"
            ),
        )
    };
    let rules = [
        deny(
            "by-skill",
            "has(request.skill) && request.skill == 'translate'",
        ),
        deny(
            "faults",
            "request.text.startsWith('n ') && int(request.text) > 3",
        ),
    ];
    let mesh = with_files(&[
        (
            "agents/words.yaml",
            &card(
                "words",
                "",
                &format!("interfaces: [{{ url: '{}' }}], {skills}", agent.url),
            ),
        ),
        ("reflexes/both.yaml", &rules.join("---\n")),
    ]);
    until_exit(&mesh, &["call", "words", "this translates the text"], 4);
    mesh.cli(&["call", "words", "check my spelling"]).ended(0);
    assert!(
        mesh.cli(&["call", "words", "n spelling"])
            .ended(4)
            .stderr
            .contains("`faults`")
    );
    assert!(!mesh.cli(&["check"]).stdout.contains("has no effect"));
}

#[test]
fn reflex_check_rejects_impossible_comparisons_and_warns_of_optional_fields() {
    let mesh = Mesh::folders(Setup::default());
    let file = mesh.scratch().join("rule.YAML");
    for (trigger, when, code, expected) in [
        (
            "health: {}",
            "health.status == 'down'",
            1,
            "degraded, failed",
        ),
        (
            "request: {}",
            "request.method in ['SendMessage', 'message/send']",
            1,
            "never matches `message/send`",
        ),
        (
            "request: {}",
            "request.text.lowerAscii().contains('DROP')",
            1,
            "lower-case",
        ),
        (
            "request: {}",
            "now.getHours() >= 22 && now.getHours() < 6",
            1,
            "`||`",
        ),
        (
            "request: {}",
            "hash(request.caller) % 100 > 99",
            1,
            "between 0 and 99",
        ),
        (
            "request: {}",
            "now.getHours() >= 6 && now.getHours() <= 6",
            0,
            "ok",
        ),
        (
            "sense: { type: WARNING }",
            "sensed.exists(p, p.intensity > 80.0)",
            1,
            "between 0 and 1",
        ),
        (
            "request: {}",
            "now.getHours('Europe/Berlin') >= 24",
            1,
            "between 0 and 23",
        ),
        (
            "request: {}",
            "now.getHours('Europe/Atlantis') == 1",
            1,
            "invalid time zone",
        ),
        (
            "request: {}",
            "request.skill == 'a'",
            0,
            "has(request.skill)",
        ),
    ] {
        let spec =
            format!("trigger: {{ {trigger} }}\n  when: {when}\n  then: [log: {{ text: a }}]");
        std::fs::write(&file, reflex("rule", &spec)).unwrap();
        let checked = mesh
            .cli(&["reflex", "check", file.to_str().unwrap()])
            .ended(code);
        assert!(checked.stdout.contains(expected), "{checked:?}");
    }
}

#[test]
fn a_compiled_reflex_handles_daylight_saving_time_and_hashes_stably() {
    let mesh = Mesh::folders(Setup::default());
    let example = |now, expect| {
        format!(
            "\n    - {{ name: '{now}', given: {{ now: '{now}', request: {{ caller: ada }} }}, expect: {expect} }}"
        )
    };
    let spec = format!(
        "trigger: {{ request: {{}} }}\n  when: now.getHours('Europe/Berlin') == 14 && hash(request.caller) % 100 == 82\n  then: [allow: {{}}]\n  examples:{}{}",
        example("2026-07-01T12:00:00Z", "[allow: {}]"),
        example("2026-01-01T12:00:00Z", "nothing"),
    );
    let file = mesh.scratch().join("rule.yaml");
    std::fs::write(&file, reflex("rule", &spec)).unwrap();
    mesh.cli(&["reflex", "test", file.to_str().unwrap()])
        .ended(0);
}
