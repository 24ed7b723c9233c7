//! Token IDs do not pass a rule that guards the text.

use serde_json::json;

use super::{World, rule};
use crate::governance::assert_has;

#[test]
#[ignore = "slow"]
fn token_ids_are_refused_only_where_a_rule_can_deny_or_redact_by_the_text() {
    let secret = "detects(request.text, 'secret')";
    let deny = json!({ "deny": { "reason": "no" } });
    let rules = [
        ("ada", "enforce", secret, &deny),
        (
            "bob",
            "enforce",
            "true",
            &json!({ "redact": { "detect": ["secret"] } }),
        ),
        ("eve", "audit", secret, &deny),
        ("kim", "enforce", "request.model == 'large'", &deny),
        (
            "lee",
            "enforce",
            secret,
            &json!({ "log": { "text": "found" } }),
        ),
    ];
    let files = rules.map(|(user, mode, when, action)| {
        let trigger = json!({ "request": { "calls": ["models"], "from": user } });
        rule(
            user,
            &json!({ "mode": mode, "trigger": trigger, "when": when, "then": [action] }),
        )
    });
    let world = World::start(&files);
    world
        .upstream
        .answer_with(&json!({ "body": { "data": [] } }));
    for (user, ..) in rules {
        let client = world.mesh.client_of(user);
        let embed = |input| {
            client.post(
                "/v1/embeddings",
                &json!({ "model": "small", "input": input }),
            )
        };
        world.passed(|| embed(json!(["Hello world"])));
        let ids = || embed(json!([[9906, 1917]]));
        if matches!(user, "ada" | "bob") {
            let answer = world.stopped(ids);
            assert_eq!(answer.status, 403);
            assert_has(answer.text(), "`check_embedding_ctx_length=False`");
        } else {
            world.passed(ids);
        }
    }
}
