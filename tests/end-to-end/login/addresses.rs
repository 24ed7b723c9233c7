//! The link from an email address to a login.

use std::time::{SystemTime, UNIX_EPOCH};

use kgents_tests::mesh::leads;
use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::process::free_address;
use kgents_tests::{Postgres, Setup};

use super::*;
use crate::governance::is_stored;

const ADA: &str = "ada@acme.example";
const TEACH: &str =
    r#"@id("teach") permit (principal is User, action == Action::"teach", resource);"#;

/// A mesh whose issuer names users by this claim.
fn trusting(issuer: &Hosted, subject: &str, args: Vec<String>) -> Mesh {
    let oauth = json!({"issuer": issuer.http.url, "keys": "keys.json", "audience": "mesh", "subject": subject});
    let mut setup = setup(&format!("oauth: {oauth}"), TEACH);
    let keys = issuer.state().key_set().to_string();
    setup.files.push(("keys.json".into(), keys));
    Mesh::with(Setup {
        args,
        listen: Some(free_address()),
        ..setup
    })
}

fn user(mesh: &Mesh, issuer: &Hosted, sub: &str, email: &str) -> Client {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let now = now.as_secs();
    let claims = json!({"iss": issuer.http.url, "aud": "mesh", "sub": sub, "email": email, "iat": now, "exp": now + 3600});
    Client::new(mesh.url(), Some(&issuer.state().sign(&claims)))
}

/// Whether a removal of the address would cover the login `oauth.SUB`.
fn finds(mesh: &Mesh, address: &str, sub: &str) -> bool {
    let found = mesh.json(&["access", "remove-user", address, "--dry-run"]);
    found["users"]
        .to_string()
        .contains(&format!("oauth.{sub}\""))
}

fn has_address(mesh: &Mesh, address: &str) -> bool {
    let folder = mesh.data().join("identity/logins");
    folder.is_dir() && is_stored(&folder, address)
}

/// Whether a finished write has the address. Temporary files have no extension.
fn has_saved(mesh: &Mesh, address: &str) -> bool {
    let files = std::fs::read_dir(mesh.data().join("identity/logins"));
    let paths = files.into_iter().flatten().map(|file| file.unwrap().path());
    let mut saved = paths.filter(|path| path.extension().is_some());
    saved.any(|path| std::fs::read_to_string(path).is_ok_and(|text| text.contains(address)))
}

fn log_in(mesh: &Mesh, issuer: &Hosted, sub: &str, email: &str) -> Client {
    let client = user(mesh, issuer, sub, email);
    assert_eq!(client.get("/v1/me").status, 200);
    until("the address to be stored", || {
        has_saved(mesh, &email.to_lowercase()).then_some(())
    });
    client
}

fn teach(client: &Client, text: &str) {
    let draft = json!({ "decision": "d", "verdict": "right", "agent": "echo", "text": text });
    let given = client.post("/v1/router/feedback", &draft);
    assert_eq!(given.status, 200, "{}", given.text());
}

#[test]
fn an_address_finds_a_login_after_a_kill_also_if_she_has_changed_it() {
    let _folder = keep_state_in_folder();
    let issuer = Hosted::start();
    let mut mesh = trusting(&issuer, "sub", Vec::new());
    teach(
        &log_in(&mesh, &issuer, "7", "Ada@acme.example"),
        "repeat after ada",
    );
    teach(
        &log_in(&mesh, &issuer, "8", "bob@acme.example"),
        "repeat after bob",
    );
    log_in(&mesh, &issuer, "7", "lovelace@acme.example");
    mesh.kill();
    let forgotten = mesh.json(&["router", "forget", "bob@acme.example"]);
    assert_eq!(forgotten["feedback"], 1, "{forgotten}");
    mesh.up();

    assert!(finds(&mesh, ADA, "7") && finds(&mesh, "lovelace@acme.example", "7"));
    assert!(!finds(&mesh, ADA, "8"));
    assert_eq!(mesh.json(&["router", "forget", ADA])["feedback"], 1);
    mesh.json(&["access", "remove-user", ADA]);
    let without_address = user(&mesh, &issuer, "7", "");
    assert_eq!(without_address.get("/v1/me").status, 401);
}

#[test]
fn an_erasure_follows_no_address_that_two_logins_have_had() {
    let _folder = keep_state_in_folder();
    let issuer = Hosted::start();
    let mesh = trusting(&issuer, "sub", Vec::new());
    for sub in ["7", "8"] {
        teach(&log_in(&mesh, &issuer, sub, ADA), "repeat after me");
    }
    let both = json!(["oauth.7", "oauth.8"]);
    until("both links to be stored", || {
        let folder = mesh.data().join("identity/logins");
        (is_stored(&folder, "oauth.7") && is_stored(&folder, "oauth.8")).then_some(())
    });
    let forgotten = mesh.json(&["router", "forget", ADA]);
    assert_eq!(forgotten["feedback"], 0, "{forgotten}");
    assert_eq!(forgotten["skipped_logins"], both);

    let erased = mesh
        .cli(&["compliance", "erase", "--subject", ADA])
        .ended(0);
    for login in ["oauth.7", "oauth.8"] {
        assert_has(&erased.stdout, &format!("erase --subject {login}"));
    }
    for (subject, feedback) in [("oauth.7", 1), (ADA, 0), ("oauth.8", 1)] {
        let erased = mesh.json(&["compliance", "erase", "--subject", subject]);
        assert_eq!(erased["clusters"][0]["feedback"], feedback, "{erased}");
    }
}

#[test]
fn a_readmission_of_an_address_covers_only_the_logins_that_its_removal_removed() {
    let _folder = keep_state_in_folder();
    let issuer = Hosted::start();
    let mut mesh = trusting(&issuer, "sub", Vec::new());
    let status = |mesh: &Mesh, sub| user(mesh, &issuer, sub, ADA).get("/v1/me").status;
    for sub in ["7", "before", "after"] {
        assert_eq!(status(&mesh, sub), 200);
    }
    for name in ["oauth.before", "oauth.666", ADA, "oauth.after", ADA] {
        mesh.json(&["access", "remove-user", name]);
    }
    mesh.restart();
    assert_eq!(status(&mesh, "666"), 401);
    let readmitted = mesh.json(&["access", "readmit-user", ADA]);
    assert_has(readmitted["notes"].to_string(), "readmit-user oauth.666");
    let statuses = ["7", "before", "after", "666"].map(|sub| status(&mesh, sub));
    assert_eq!(statuses, [200, 401, 401, 401]);
}

#[test]
fn a_grant_takes_the_case_of_the_logins_address_after_a_restart() {
    let _folder = keep_state_in_folder();
    let issuer = Hosted::start();
    let mut mesh = trusting(&issuer, "email", Vec::new());
    log_in(&mesh, &issuer, "7", "Ada@Acme.example");
    mesh.restart();
    let grant = mesh.json(&["access", "grant", "--user", ADA, "--agent", "echo"]);
    let file = format!("policies/{}.cedar", grant["id"].as_str().unwrap());
    let policy = std::fs::read_to_string(mesh.dir().join(file)).unwrap();
    assert_has(policy, "oauth.Ada_40Acme.example");
}

#[test]
#[ignore = "slow"]
fn an_erasure_deletes_the_link_to_a_login_and_a_restore_does_not_bring_it_back() {
    let _folder = keep_state_in_folder();
    let issuer = Hosted::start();
    let mut mesh = trusting(&issuer, "sub", Vec::new());
    teach(&log_in(&mesh, &issuer, "7", ADA), "repeat after ada");
    log_in(&mesh, &issuer, "8", "bob@acme.example");
    log_in(&mesh, &issuer, "9", "cy@acme.example");
    mesh.json(&["backup", "mesh.tar"]);
    for (subject, feedback) in [(ADA, 1), ("oauth.8", 0)] {
        let erased = mesh.json(&["compliance", "erase", "--subject", subject]);
        let counts = &erased["clusters"][0];
        assert_eq!(counts["logins"], 1, "{erased}");
        assert_eq!(counts["feedback"], feedback, "{erased}");
    }
    let stored = |mesh: &Mesh| {
        [ADA, "bob@acme.example", "cy@acme.example"].map(|address| has_address(mesh, address))
    };
    assert_eq!(stored(&mesh), [false, false, true]);

    mesh.kill();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    assert!(!mesh.data().join("replaced/data/identity/logins").exists());
    mesh.up();
    until("the erasures to apply again", || {
        let found = [
            finds(&mesh, ADA, "7"),
            finds(&mesh, "bob@acme.example", "8"),
        ];
        (found == [false; 2]).then_some(())
    });
    mesh.stop();
    assert_eq!(stored(&mesh), [false, false, true]);

    // She may return, and an earlier erasure does not apply to that.
    mesh.up();
    log_in(&mesh, &issuer, "7", ADA);
    mesh.restart();
    assert!(finds(&mesh, ADA, "7") && finds(&mesh, "cy@acme.example", "9"));
}

#[test]
#[ignore = "slow"]
fn an_address_finds_a_login_at_a_standby_after_a_failover() {
    let issuer = Hosted::start();
    let Some(database) = Postgres::start() else {
        return;
    };
    let start = |()| trusting(&issuer, "sub", database.arguments(&database.url()));
    let [mut leader, standby] = [(); 2].map(start);
    assert!(leads(&leader));
    let agent = kgents_tests::Agent::start();
    leader.add(&agent);
    let ada = user(&standby, &issuer, "7", ADA);
    until("her call through the standby", || {
        (ada.say("/agents/parrot", "hi").status == 200).then_some(())
    });
    assert!(finds(&leader, ADA, "7"));
    leader.kill();
    until("the failover", || leads(&standby).then_some(()));
    let removed = standby.json(&["access", "remove-user", ADA]);
    assert_has(removed["users"].to_string(), "oauth.7");
    let without_address = user(&standby, &issuer, "7", "");
    assert_eq!(without_address.get("/v1/me").status, 401);
}
