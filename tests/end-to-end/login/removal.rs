//! `kgents access remove-user` and `readmit-user`.

use std::time::{SystemTime, UNIX_EPOCH};

use kgents_tests::http::message;
use kgents_tests::mesh::leads;
use kgents_tests::process::free_address;
use kgents_tests::relay::outcome;
use kgents_tests::{Agent, Postgres, Setup};

use super::*;
use crate::delegation::sidecars::pods;

const ADA: &str = "ada@acme.example";
const REMOVE: [&str; 3] = ["access", "remove-user", ADA];
const READMIT: [&str; 3] = ["access", "readmit-user", ADA];

fn trusting(issuer: &Hosted, args: Vec<String>) -> Setup {
    let oauth = json!({"issuer": issuer.http.url, "keys": "keys.json", "audience": "mesh", "subject": "email"});
    let yaml = format!("oauth: {oauth}\nnotifications: {{allow: [loopback]}}");
    let mut setup = setup(&yaml, "");
    let keys = issuer.state().key_set().to_string();
    setup.files.push(("keys.json".into(), keys));
    Setup {
        args,
        listen: Some(free_address()),
        ..setup
    }
}

/// One new credential of each kind. The issuer writes her address in another case.
fn credentials(mesh: &Mesh, issuer: &Hosted) -> [(&'static str, String); 3] {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap()
        .as_secs();
    let claims = json!({"iss": issuer.http.url, "aud": "mesh", "sub": "7", "email": "Ada@acme.example", "iat": now, "exp": now + 3600});
    let key = mesh.json(&["keys", "create", "--user", ADA]);
    [
        ("API key", key["key"].as_str().unwrap().to_owned()),
        ("token", mesh.token(&["--user", ADA])),
        ("single sign-on", issuer.state().sign(&claims)),
    ]
}

/// Tries each credential at each URL, in each protocol.
#[track_caller]
fn assert_status(urls: &[String], credentials: &[(&str, String)], expected: u16) {
    for (url, (kind, secret)) in urls
        .iter()
        .flat_map(|url| credentials.iter().map(move |it| (url, it)))
    {
        let client = Client::new(url, Some(secret));
        let echo = json!({"name": "echo", "arguments": {"message": "hello"}});
        for (protocol, answer) in [
            ("A2A", client.say("/agents/echo", "hello")),
            ("MCP", client.mcp("/mcp", "tools/call", &echo).send()),
            ("models", client.get("/v1/models")),
            ("REST", client.get("/v1/me")),
        ] {
            let text = answer.text();
            assert_eq!(answer.status, expected, "{kind}, {protocol}, {url}: {text}");
        }
    }
}

/// Removes a user of `meshes`, which are replicas, and tries all that she had at each of `urls`.
fn assert_no_credential_works(meshes: &mut [Mesh], issuer: &Hosted, urls: &[String]) {
    let agent = Agent::start();
    let mesh = &meshes[0];
    mesh.add(&agent);
    let [(planner, _a), (helper, _b), (_last, _c)] = pods(mesh, ["planner", "helper", "last"]);
    let old = credentials(mesh, issuer);
    let bob = [("bob", mesh.token(&["--user", "bob"]))];
    assert_status(urls, &old, 200);
    // The nucleus knows the planner's chains. Only sidecars know the helper's.
    let mut acting = Vec::new();
    let mut streams = Vec::new();
    for (index, (_, secret)) in old.iter().chain(&bob).enumerate() {
        let user = Client::new(&urls[0], Some(secret));
        user.say("/agents/planner", "task");
        user.say("/agents/planner", "call helper task");
        acting.push(planner.client(&planner.baggage(2 * index)));
        acting.push(helper.client(&helper.baggage(index)));
    }
    let served = || {
        Vec::from_iter(
            acting
                .iter()
                .map(|it| outcome(&it.say("/agents/last", "hi")) == "hi"),
        )
    };
    assert_eq!(served(), [true; 8]);
    let filter = json!({"notifications": {"toolsListChanged": true}});
    for (url, (_, secret)) in urls
        .iter()
        .flat_map(|url| old.iter().map(move |it| (url, it)))
    {
        let user = Client::new(url, Some(secret));
        let task = user.rpc_request("/agents/parrot", "SendStreamingMessage", &message("stream"));
        streams.extend([
            task.open(),
            user.mcp("/mcp", "subscriptions/listen", &filter).open(),
        ]);
    }
    for stream in &mut streams {
        stream.event().unwrap();
    }

    meshes[meshes.len() - 1].json(&REMOVE);
    assert_status(urls, &old, 401);
    for mut stream in streams {
        let last = std::iter::from_fn(|| stream.event()).last().unwrap();
        // A standby may learn of the request's stop before it checks the token again.
        let last = last.to_string();
        assert!(
            last.contains("was removed") || last.contains("STOPPED"),
            "{last}"
        );
    }
    let only_bobs = [false, false, false, false, false, false, true, true];
    until("the sidecars' refusal", || {
        (served() == only_bobs).then_some(())
    });
    assert_status(urls, &bob, 200);

    meshes.iter_mut().for_each(Mesh::kill);
    meshes.iter_mut().for_each(Mesh::up);
    until("a leader", || {
        (meshes[0].client().get("/v1/me").status == 200).then_some(())
    });
    assert_status(urls, &old, 401);
    assert_eq!(served()[..6], [false; 6]);
    assert_status(
        urls,
        &[("new token", meshes[0].token(&["--user", ADA]))],
        401,
    );

    meshes[0].json(&READMIT);
    assert_status(urls, &old, 401);
    assert_status(urls, &credentials(&meshes[0], issuer), 200);
}

#[test]
#[ignore = "slow"]
fn no_credential_of_a_removed_user_works_at_the_nucleus_or_a_sidecar() {
    let issuer = Hosted::start();
    let mesh = Mesh::with(trusting(&issuer, Vec::new()));
    let urls = [mesh.url().to_owned()];
    assert_no_credential_works(&mut [mesh], &issuer, &urls);
}

#[test]
#[ignore = "slow"]
fn no_credential_of_a_removed_user_works_at_the_gateway() {
    let issuer = Hosted::start();
    let mesh = Mesh::with(trusting(&issuer, vec!["--spin".to_owned()]));
    let urls = [mesh.url().to_owned()];
    assert_no_credential_works(&mut [mesh], &issuer, &urls);
}

#[test]
#[ignore = "slow"]
fn no_credential_of_a_removed_user_works_at_a_standby() {
    let (issuer, Some(database)) = (Hosted::start(), Postgres::start()) else {
        return;
    };
    let start = |()| Mesh::with(trusting(&issuer, database.arguments(&database.url())));
    let mut meshes = [(); 2].map(start);
    assert!(leads(&meshes[0]));
    let urls = meshes.each_ref().map(|mesh| mesh.url().to_owned());
    assert_no_credential_works(&mut meshes, &issuer, &urls);
}

#[test]
fn a_removal_lists_and_revokes_all_that_she_has_in_one_event() {
    let issuer = Hosted::start();
    let hosted = Hosted::start();
    let agent = Agent::start();
    let mut setup = trusting(&issuer, Vec::new());
    let by_hand =
        r#"@id("hers") permit (principal == User::"ada_40acme.example", action, resource);"#;
    setup
        .files
        .push(("policies/hers.cedar".into(), by_hand.into()));
    let mesh = Mesh::with(setup);
    mesh.add(&agent);
    add(&mesh, &hosted.url(), &[]);
    let [(_, key), (_, token), (_, sign_on)] = credentials(&mesh, &issuer);
    let client = |secret: &str| Client::new(mesh.url(), Some(secret));
    connect(&client(&sign_on), &hosted, "ada");
    let for_bob = client(&token)
        .post("/v1/keys", &json!({"user": "bob"}))
        .json();
    let task = client(&token).say("/agents/parrot", "begin").json()["result"]["task"]["id"].take();
    let webhook = json!({"taskId": task, "url": format!("http://{}/hook", agent.address())});
    client(&key).rpc(
        "/agents/parrot",
        "CreateTaskPushNotificationConfig",
        &webhook,
    );
    let grant = |user| {
        mesh.json(&[
            "access",
            "grant",
            "--user",
            user,
            "--agent",
            "parrot",
            "--approval",
        ])["id"]
            .take()
    };
    let grants = [grant("ada_40acme.example"), grant("bob")];
    client(&token).say("/agents/parrot", "wait for a reviewer");

    let listed = mesh.json(&[&REMOVE[..], &["--dry-run"]].concat());
    for kind in [
        "keys",
        "grants",
        "connections",
        "approvals",
        "requests",
        "webhooks",
    ] {
        assert_eq!(
            listed[kind].as_array().unwrap().len(),
            1,
            "{kind}: {listed}"
        );
    }
    assert_eq!(listed["grants"][0], grants[0]);
    for part in ["hers.cedar", for_bob["id"].as_str().unwrap()] {
        assert_has(listed["notes"].to_string(), part);
    }
    assert_eq!(client(&key).get("/v1/me").status, 200);
    assert_eq!(mesh.json(&REMOVE), listed);

    assert_has(
        client(&sign_on).get("/v1/me").text(),
        "was removed from this mesh",
    );
    assert!(hosted.state().grants[0].is_revoked);
    let shown = mesh.json(&["access", "show"]);
    assert_eq!(shown["removed_users"], listed["users"]);
    assert_eq!(shown["grants"].as_array().unwrap().len(), 1);
    assert_eq!(
        mesh.json(&[
            "approvals",
            "show",
            listed["approvals"][0].as_str().unwrap()
        ])["status"],
        "cancelled"
    );
    assert_has(
        mesh.cli(&["keys", "create", "--user", ADA]).stderr,
        "readmit-user",
    );
    let types = Vec::from_iter(
        mesh.trail()
            .into_iter()
            .map(|mut it| it["spec"]["action"].take()),
    );
    let count = |kind: &str| types.iter().filter(|it| it["type"] == kind).count();
    assert_eq!(
        ["REMOVE_USER", "REVOKE_KEY", "REVOKE_GRANT"].map(count),
        [1, 0, 0]
    );
    let event = types.iter().find(|it| it["type"] == "REMOVE_USER").unwrap();
    assert_has(
        event["operation"].to_string(),
        listed["keys"][0].as_str().unwrap(),
    );

    assert_has(mesh.json(&READMIT)["notes"].to_string(), "hers.cedar");
    let left = mesh
        .cli(&[&REMOVE[..], &["--dry-run"]].concat())
        .ended(0)
        .stdout;
    assert_eq!(left.matches(": none").count(), 6, "{left}");
}

#[test]
fn any_spelling_of_an_address_removes_her_and_finds_the_event() {
    let mesh = Mesh::with(setup("", ""));
    for (holder, typed) in [
        ("rené@acme.example", "RENÉ@acme.example"),
        ("Émile@acme.example", "émile@acme.example"),
        (ADA, "user:ada@acme.example"),
    ] {
        let key = mesh.json(&["keys", "create", "--user", holder]);
        let client = Client::new(mesh.url(), key["key"].as_str());
        let removed = mesh.json(&["access", "remove-user", typed]);
        assert_eq!(removed["keys"], json!([key["id"]]), "{typed}");
        assert_eq!(client.get("/v1/me").status, 401, "{typed}");
        until("the event of the removal", || {
            let found = mesh.json(&["audit", "search", "--target", typed]);
            found.to_string().contains("REMOVE_USER").then_some(())
        });
        mesh.json(&["access", "readmit-user", typed]);
        assert_eq!(mesh.client_of(holder).get("/v1/me").status, 200, "{typed}");
    }
}

#[test]
fn a_grant_that_cannot_be_revoked_does_not_keep_her_in() {
    let mesh = Mesh::with(setup("", ""));
    let grant = mesh.json(&["access", "grant", "--user", ADA, "--agent", "echo"]);
    let file = format!("policies/{}.cedar", grant["id"].as_str().unwrap());
    let text = std::fs::read_to_string(mesh.dir().join(&file)).unwrap();
    let ada = mesh.client_of(ADA);
    mesh.write(&file, "permit (");
    assert_has(mesh.cli(&REMOVE).ended(1).stderr, "was edited");
    assert_eq!(ada.get("/v1/me").status, 401);
    // Another file's mistake is no obstacle.
    mesh.write(&file, &text);
    mesh.write("policies/broken.cedar", "forbid (");
    assert_eq!(mesh.json(&REMOVE)["grants"].as_array().unwrap().len(), 1);
    assert_eq!(mesh.json(&["access", "show"])["grants"], json!([]));
}

#[test]
fn only_an_administrator_removes_others_and_a_key_readmits_nobody() {
    let admins = r#"@id("admins") permit (principal in Group::"admins", action, resource);"#;
    let mesh = Mesh::with(setup("", admins));
    let key = mesh.json(&["keys", "create", "--user", "eve", "--group", "admins"]);
    let with_key = Client::new(mesh.url(), key["key"].as_str());
    let bob = mesh.client_of("bob");
    for (client, verb, user, status) in [
        (&bob, "remove", "ada", 403),
        (&with_key, "remove", "eve", 422),
        (&with_key, "remove", "anonymous", 422),
        (&with_key, "remove", "ada lovelace", 400),
        (&with_key, "remove", "", 400),
        (&with_key, "remove", "spiffe://mesh.local/users/ada", 200),
        (&with_key, "readmit", "ada", 403),
        (&bob, "readmit", "ada", 403),
        (&mesh.client(), "readmit", "bob", 422),
        (&mesh.client(), "readmit", "ada", 200),
    ] {
        let answer = client.post(&format!("/v1/access/{verb}-user"), &json!({"user": user}));
        assert_eq!(answer.status, status, "{verb} {user}: {}", answer.text());
    }
}

#[test]
fn a_restore_does_not_readmit_a_user() {
    let _folder = kgents_tests::keep_state_in_folder();
    let issuer = Hosted::start();
    let mut mesh = Mesh::with(trusting(&issuer, Vec::new()));
    let old = credentials(&mesh, &issuer);
    let urls = [mesh.url().to_owned()];
    mesh.json(&["backup", "mesh.tar"]);
    mesh.json(&REMOVE);
    mesh.kill();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    mesh.up();
    assert_status(&urls, &old, 401);
}

#[test]
fn an_address_locks_out_a_user_whom_the_issuer_names_by_a_number() {
    let issuer = Hosted::start();
    let mut setup = trusting(&issuer, Vec::new());
    setup.yaml = setup.yaml.replace(r#""email""#, r#""sub""#);
    let mesh = Mesh::with(setup);
    let old = credentials(&mesh, &issuer);
    let urls = [mesh.url().to_owned()];
    assert_has(mesh.json(&REMOVE)["notes"].to_string(), "claim `sub`");
    assert_status(&urls, &old, 401);
    // The mesh has now seen her id beside her address.
    mesh.json(&["access", "grant", "--user", "oauth.7", "--agent", "echo"]);
    let removed = mesh.json(&REMOVE);
    assert_has(removed["users"].to_string(), "oauth.7");
    assert_eq!(removed["grants"].as_array().unwrap().len(), 1);
    mesh.json(&READMIT);
    assert_status(&urls, &credentials(&mesh, &issuer), 200);
}
