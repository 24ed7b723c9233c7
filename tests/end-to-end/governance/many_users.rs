//! `budget list` and `show` with more default budgets than one response holds.

use std::time::UNIX_EPOCH;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh};
use serde_json::{Value, json};

use super::inference::{chat, generate, serving};
use crate::login::hosted::Hosted;

const USERS: usize = 510;

#[test]
#[ignore = "slow"]
fn budget_list_and_show_reach_every_user_of_the_default() {
    let provider = Scripted::start(generate);
    let spec = "tokens: 1000000, window: total, perUser: {tokens: 5000}";
    let mut setup = serving(&[&provider], spec);
    let issuer = Hosted::start();
    let oauth = json!({
        "issuer": issuer.http.url, "keys": "keys.json", "audience": "mesh", "prefix": "corp.",
    });
    let keys = issuer.state().key_set().to_string();
    setup.files.push(("keys.json".into(), keys));
    setup.yaml.push_str(&format!("oauth: {oauth}\n"));
    let mesh = Mesh::with(setup);
    let admin = mesh.client();
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
    for number in 0..USERS {
        let claims = json!({
            "iss": issuer.http.url, "aud": "mesh", "sub": format!("user{number:03}@example.com"),
            "iat": now, "exp": now + 3600,
        });
        let client = Client::new(mesh.url(), Some(&issuer.state().sign(&claims)));
        let got = client.post("/v1/chat/completions", &chat("m-1", false));
        assert_eq!(got.status, 200, "{}", got.text());
    }
    assert_eq!(
        admin.get("/v1/budgets").json()["unlisted_users"],
        USERS - 500
    );
    let list = mesh.json(&["budget", "list"]);
    assert_eq!(list["budgets"].as_array().unwrap().len(), USERS + 1);
    assert_eq!(list["unlisted_users"], 0);

    // A remote client has no mesh folder, from which it could learn the prefix.
    let token = mesh.token(&[]);
    let account = list["budgets"][USERS]["account"].as_str().unwrap();
    for name in [account, "user509@example.com"] {
        let mut command = mesh.command();
        command.env("KGENTS_TOKEN", &token);
        command.args([
            "--server",
            mesh.url(),
            "budget",
            "show",
            name,
            "--output",
            "json",
        ]);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
        let shown: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!(shown["account"], account);
        assert_eq!(shown["used"], 110);
    }
}
