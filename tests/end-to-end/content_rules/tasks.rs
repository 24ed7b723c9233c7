//! The ways to read a task after the call that began it.

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::until;
use serde_json::json;

use super::places::{Path, Run};
use super::secret::{MARKER, check_redacted};
use super::upstream::{Upstream, chunk};

/// Begins a task, and reads it with each task call and through a webhook.
pub fn read_in_every_way(run: &Run<'_>, upstream: &Upstream, path: &Path) {
    let client = &path.client;
    let agent = format!("/agents/teller{}", path.suffix);
    let check = |way: &str, text: &str| {
        let label = format!("{}, {way}", path.name);
        run.note(&label, check_redacted(text, "secret"));
        if !text.contains(&format!("status {MARKER}")) {
            run.note(&label, Err(format!("the status has lost text: {text}")));
        }
    };
    let receiver = Scripted::start(|_, reply| reply.json(&json!({})));
    let mut params = message("begin");
    params["configuration"] =
        json!({ "returnImmediately": true, "taskPushNotificationConfig": { "url": receiver.url } });
    let begun = client.rpc(&agent, "SendMessage", &params).json();
    let id = begun["result"]["task"]["id"].as_str();
    let id = id.unwrap_or_else(|| panic!("{}: {begun}", path.name));
    let task = json!({ "id": id });
    for (method, params) in [
        ("GetTask", &task),
        ("ListTasks", &json!({ "includeArtifacts": true })),
        ("SubscribeToTask", &task),
        ("CancelTask", &task),
    ] {
        for at in [&agent, "/"] {
            check(
                &format!("{method} at {at}"),
                &client.rpc(at, method, params).text(),
            );
        }
    }
    check(
        "a task over REST",
        &client.rest("GET", &format!("/tasks/{id}"), None).text(),
    );
    let old = client.rpc_request(&agent, "tasks/get", &task);
    check("tasks/get", &old.without("a2a-version").send().text());

    let notification = |state: &str| {
        until(&format!("{}: a notification of {state}", path.name), || {
            let mut received = receiver.received().into_iter();
            received.find(|request| request.body.contains(state))
        })
    };
    check(
        "the first notification",
        &notification("TASK_STATE_WORKING").body,
    );
    upstream.finish(
        id,
        &[chunk(id, "pushed $HEAD"), chunk(id, "$TAIL in halves")],
    );
    check(
        "the last notification",
        &notification("TASK_STATE_COMPLETED").body,
    );
    let all = receiver.received().into_iter().map(|request| request.body);
    check("all notifications", &all.collect::<String>());
}
