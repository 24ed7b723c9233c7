//! The further models and the ids that a request names.

use kgents_tests::Client;
use kgents_tests::scripted::Scripted;
use serde_json::{Value, json};

use super::estimates::{cost_micros, scripted, settings};
use super::{CHAT, DEFAULT_LIMIT, MESSAGES, RESPONSES, chat, merged, settled, start};
use crate::governance::assert_has;

#[test]
fn every_model_that_a_request_names_is_authorized_and_priced() {
    let server = Scripted::start(scripted);
    let ways = |model: &str| {
        let tool = json!({ "type": "advisor_20260301", "name": "advisor", "model": model });
        [
            (MESSAGES, json!({ "tools": [tool] })),
            (MESSAGES, json!({ "fallbacks": [{ "model": model }] })),
            (CHAT, json!({ "next_month": { "judge_model": model } })),
            (
                RESPONSES,
                json!({ "input": [{ "type": "additional_tools", "tools": [tool] }] }),
            ),
        ]
    };
    let round = |model: &str, input: u64| json!({ "model": model, "input_tokens": input, "output_tokens": 100 });
    let own = json!({ "input_tokens": 1000, "output_tokens": 100 });
    let rounds =
        |second| json!({ "usage": merged(own.clone(), &json!({ "iterations": [own, second] })) });
    // The provider's answer, and its cost in millionths.
    let answers = [
        (rounds(round("large", 10_000)), 1500 + 52_500),
        (rounds(round("large-20260301", 10_000)), 1500 + 52_500),
        (rounds(round("m-20260301", 10_000)), 1500 + 10_500),
        (json!({ "model": "large", "usage": own }), 7500),
        (json!({ "model": "m", "usage": own }), 1500),
    ];
    for mode in ["worst-case", "estimate"] {
        let mesh = start(&settings(&server, mode), "tokens: 10000000, cost: 100");
        let ada = mesh.client_of("ada");
        let bob = mesh.client_of("bob");
        let before = server.received().len();
        for (path, fields) in ways("large") {
            assert_eq!(bob.post(path, &chat("m", &fields)).status, 403, "{fields}");
        }
        for (path, fields) in ways("free") {
            assert_has(
                ada.post(path, &chat("m", &fields)).text(),
                "`free` has no price",
            );
        }
        let unnamed = chat("m", &json!({ "fallbacks": "default" }));
        assert_has(bob.post(MESSAGES, &unnamed).text(), "cannot authorize");
        assert_eq!(server.received().len(), before);
        for (answer, micros) in &answers {
            let fields = json!({ "max_tokens": 100, "fallbacks": [{ "model": "large" }], "metadata": answer });
            let got = ada.post(MESSAGES, &chat("m", &fields));
            assert_eq!(cost_micros(&mesh, &got), *micros, "{mode} {answer}");
        }
        assert_eq!(settled(&mesh)["used"], 3 * 11_200 + 2 * 1100);
    }
}

/// Fields that name `id`, though not in a way that is known to give access.
pub fn labelled(id: &str) -> [Value; 3] {
    let item = json!({ "role": "user", "content": "hi", "extra": { "parent_id": id } });
    [
        json!({ "input": [item] }),
        json!({ "session_id": id }),
        json!({ "resume": { "from": [id] } }),
    ]
}

/// Has the provider issue `id` to a client.
pub fn issue(client: &Client, path: &str, id: &str) {
    let answer = json!({ "id": id, "usage": { "input_tokens": 10 } });
    let body = chat("m", &json!({ "metadata": answer }));
    assert_eq!(client.post(path, &body).json()["id"], id);
}

#[test]
fn a_label_passes_unless_it_is_another_callers_id_also_after_a_kill() {
    let server = Scripted::start(scripted);
    let mut mesh = start(&settings(&server, "estimate"), DEFAULT_LIMIT);
    let statuses = |client: &Client| {
        labelled("resp_1").map(|fields| client.post(RESPONSES, &chat("m", &fields)).status)
    };
    assert_eq!(statuses(&mesh.client_of("bob")), [200; 3]);
    issue(&mesh.client_of("ada"), RESPONSES, "resp_1");
    issue(&mesh.client_of("ada"), MESSAGES, "msg_01");
    let compared = chat(
        "m",
        &json!({ "diagnostics": { "previous_message_id": "msg_01" } }),
    );
    // The second start reads the audit log, and the third the store.
    for restart in [Some(true), Some(false), None] {
        for (user, status) in [("ada", 200), ("bob", 400)] {
            let client = mesh.client_of(user);
            assert_eq!(statuses(&client), [status; 3], "{user}");
            assert_eq!(client.post(MESSAGES, &compared).status, status, "{user}");
        }
        match restart {
            Some(true) => mesh.kill(),
            Some(false) => mesh.stop(),
            None => break,
        }
        mesh.up();
    }
}
