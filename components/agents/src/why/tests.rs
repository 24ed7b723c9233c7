use super::*;
use crate::bindings::explaining::{Advice, Routing};
use proptest::prelude::*;

/// Parses `DEPTH TARGET REASON START-END`, where the reason `ok` is a success.
fn call(line: &str) -> Call {
    let [depth, target, reason, times] = line.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{line}");
    };
    let (start, end) = times.split_once('-').unwrap();
    let start_ms: u64 = start.parse().unwrap();
    let end_ms: u64 = end.parse().unwrap();
    Call {
        event: format!("evt-{target}"),
        depth: depth.parse().unwrap(),
        caller: if depth == "0" { "ada" } else { "planner" }.into(),
        principal: "spiffe://kgents.io/users/ada".into(),
        groups: None,
        target: target.into(),
        item: String::new(),
        is_tool: false,
        kind: "INVOKE".into(),
        method: "SendMessage".into(),
        decided_in: String::new(),
        cluster: String::new(),
        address: String::new(),
        ending: match reason {
            "ok" => Ending::Ok,
            "DENIED" => Ending::Denied,
            _ => Ending::Failed,
        },
        start_ms,
        duration_ms: Some(end_ms - start_ms),
        tokens: 0,
        was_sent: reason != "DENIED",
        reason: reason.replace("ok", ""),
        cause: String::new(),
        status: None,
        policy: "staff".into(),
        denied_action: String::new(),
        account: String::new(),
        approval: String::new(),
        routing: None,
        rules: Vec::new(),
        message: String::new(),
        hint: String::new(),
        detail: Vec::new(),
    }
}

const fn around(trend: Option<Trend>) -> Surroundings {
    Surroundings {
        trend,
        unlinked: None,
        has_restarted: false,
    }
}

fn request(lines: &str) -> Request {
    Request {
        calls: lines.split(", ").map(call).collect(),
        focus: 0,
        now_ms: 12_000,
        is_operator: true,
        is_truncated: false,
        missing: Vec::new(),
    }
}

#[test]
fn an_operator_learns_that_an_unknown_agent_of_another_cluster_may_not_be_shared() {
    let next = |target: &str, is_operator| {
        let call = call(&format!("0 {target} UNKNOWN_AGENT 0-1"));
        remedy::after_failure(&call, Step::Routing, is_operator).text
    };
    assert!(next("trips--eu", true).contains("permit `export` of `trips`"));
    assert_eq!(next("trips--eu", false), "list the agents with");
    assert_eq!(next("trips", true), "list the agents with");
}

#[test]
fn the_cause_is_the_deepest_failure_that_explains_the_one_above() {
    for (lines, expected) in [
        ("0 a ok 0-9, 1 b ok 1-2", None),
        ("0 a AGENT_ERROR 0-9, 1 b ok 1-2", Some(0)),
        (
            "0 a AGENT_ERROR 0-9, 1 b TASK_FAILED 1-8, 2 c DENIED 2-3, 1 d ok 8-9",
            Some(2),
        ),
        // A retry has made up for the failure.
        (
            "0 a AGENT_ERROR 0-9, 1 b UNREACHABLE 1-2, 1 b ok 3-4",
            Some(0),
        ),
        ("0 a ok 0-9, 1 b UNREACHABLE 1-2, 1 b ok 3-4", None),
        // The agent gave up on its other call.
        (
            "0 a AGENT_ERROR 0-9, 1 b UNREACHABLE 1-2, 1 c CANCELLED 1-9",
            Some(1),
        ),
        ("0 a ok 0-9, 1 b ok 1-8, 2 c UNREACHABLE 2-3", Some(2)),
        // The agent hung by itself, long after a failure.
        ("0 a TIMED_OUT 0-900, 1 b UNREACHABLE 1-2", Some(0)),
        (
            "0 a TIMED_OUT 0-900, 1 b UNREACHABLE 1-2, 1 c ok 3-2000",
            Some(2),
        ),
        // A rule refused the response.
        ("0 a DENIED 0-9, 1 b UNREACHABLE 1-2", Some(0)),
    ] {
        assert_eq!(find_cause(&request(lines)), expected, "{lines}");
    }
}

#[test]
fn a_failure_is_drawn_with_its_cause_its_trend_and_its_repair() {
    let mut request = request(
        "0 planner AGENT_ERROR 0-2100, 1 model:small ok 9-109, 1 expenses UNREACHABLE 200-210",
    );
    request.calls[0].routing = Some(Routing {
        method: "search".into(),
        percent: 97,
        rule: String::new(),
    });
    request.calls[1].tokens = 1515;
    request.calls[2].cause = "CERTIFICATE_EXPIRED".into();
    request.calls[2].address = "https://expenses.internal".into();
    let trend = Trend {
        failed: 14,
        since_ms: (9 * 60 + 12) * 60_000,
    };
    assert_eq!(
        explain(&request, &around(Some(trend))).text,
        "\
evt-planner, 12 s ago: ada called planner and got AGENT_ERROR

ada → planner              failed   2.1 s   routed by search, 97 %; allowed by staff
├─ planner → model:small   ok       0.1 s   1,515 tokens
└─ planner → expenses      failed   0.0 s   UNREACHABLE   ← the cause

`expenses` presented a certificate that has expired or is not valid yet.
The latest 14 calls to `expenses` have failed, since 09:12 UTC.
Next: renew the certificate of `expenses` (https://expenses.internal), then run:
  kgents check"
    );
}

#[test]
fn a_name_in_a_command_stays_one_word() {
    let mut request = request("0 shop DENIED 0-1");
    let call = &mut request.calls[0];
    call.policy = "default-deny".into();
    call.denied_action = "invoke".into();
    call.item = "it's; $(x)".into();
    call.is_tool = true;
    assert_eq!(
        explain(&request, &around(None))
            .next
            .unwrap()
            .command
            .unwrap(),
        r"kgents access grant --user ada --agent shop --tools 'it'\''s; $(x)'"
    );
}

#[test]
fn a_permit_with_a_condition_is_named_in_place_of_a_grant() {
    for action in ["invoke", "list", "act-alone", "allocate"] {
        let mut request = request("0 shop DENIED 0-1");
        request.calls[0].policy = "conditional:own-folder\nstaff/small-refunds".into();
        request.calls[0].denied_action = action.into();
        let explanation = explain(&request, &around(None));
        let text = explanation.text;
        assert!(
            text.contains("`own-folder` and `staff/small-refunds`"),
            "{text}"
        );
        assert!(
            !text.contains("grant") && !text.contains("permit ("),
            "{text}"
        );
        assert_eq!(explanation.cause.unwrap().name, "own-folder");
    }
}

#[test]
fn an_agent_without_a_user_is_told_of_the_header_and_of_the_grant() {
    for (target, options) in [("shop", "--agent shop"), ("model:small", "--model small")] {
        let mut request = request(&format!("0 {target} DENIED 0-1"));
        let call = &mut request.calls[0];
        call.principal = "spiffe://kgents.io/agents/planner".into();
        call.policy = "default-deny".into();
        call.denied_action = "act-alone".into();
        let next = explain(&request, &around(None)).next.unwrap();
        assert!(next.text.contains("`baggage`"), "{}", next.text);
        let expected = format!("kgents access grant --calling-agent planner {options}");
        assert_eq!(next.command, Some(expected));
    }
}

#[test]
fn people_read_the_display_name_and_cedar_text_has_the_cedar_id() {
    let mut request = request("0 shop DENIED 0-1");
    let call = &mut request.calls[0];
    call.caller = "o_27brien_40example.com".into();
    call.principal = format!("spiffe://kgents.io/users/{}", call.caller);
    call.policy = "default-deny".into();
    call.denied_action = "invoke".into();
    let text = explain(&request, &around(None)).text;
    assert!(text.contains("No policy permitted `o'brien@example.com` to invoke"));
    assert!(text.ends_with(r"grant --user 'users/o'\''brien@example.com' --agent shop"));
    assert!(!text.contains("_40"), "{text}");

    request.calls[0].denied_action = "audit".into();
    let text = explain(&request, &around(None)).text;
    assert!(
        text.contains(r#"User::"o_27brien_40example.com""#),
        "{text}"
    );

    let call = &mut request.calls[0];
    call.denied_action.clear();
    call.account = "users/ada_40example.com".into();
    let explanation = explain(&request, &around(None));
    assert!(explanation.text.ends_with("show users/ada@example.com"));
    assert!(!explanation.text.contains("_40"), "{}", explanation.text);
    assert_eq!(explanation.cause.unwrap().name, "users/ada_40example.com");
}

proptest! {
    #[test]
    fn any_tree_is_drawn_within_a_screen_with_its_cause(
        calls in prop::collection::vec((0..4_u32, 0..5_usize, 0..99_u64), 1..200),
        focus in 0..200_u32,
    ) {
        let reasons = ["ok", "DENIED", "TIMED_OUT", "CANCELLED", "AGENT_ERROR"];
        let line = |(depth, reason, end): &(u32, usize, u64)| {
            format!("{depth} t{end} {} 0-{end}", reasons[*reason])
        };
        let lines = calls.iter().map(line).collect::<Vec<_>>().join(", ");
        let request = Request { focus: focus % calls.len() as u32, ..request(&lines) };
        let explanation = explain(&request, &around(None));
        prop_assert!(explanation.rows.len() <= 38);
        if let Some(cause) = explanation.cause {
            prop_assert!(explanation.rows.iter().any(|row| row.index == cause.index));
            prop_assert!(explanation.text.contains("\nNext: "));
        }
    }
}

/// The step, message and advice for a call that left for `target` and got `reason`.
fn explained(target: &str, reason: &str, change: impl Fn(&mut Call)) -> (String, String, Advice) {
    let mut request = request(&format!("0 {target} {reason} 0-9"));
    let call = &mut request.calls[0];
    call.was_sent = true;
    if ["RATE_LIMITED", "BUDGET_EXHAUSTED", "LOOP_DETECTED"].contains(&reason) {
        call.ending = Ending::Denied;
    }
    change(call);
    let found = explain(&request, &around(None));
    let cause = found.cause.unwrap();
    (cause.step, cause.message, found.next.unwrap())
}

#[test]
fn a_sidecars_refusal_is_never_the_agents_answer() {
    for (reason, expected) in [
        ("DENIED", "request"),
        ("RATE_LIMITED", "rate-limit"),
        ("BUDGET_EXHAUSTED", "budget"),
        ("LOOP_DETECTED", "delegation"),
        ("UNAVAILABLE", "mesh"),
        ("UNREACHABLE", "mesh"),
    ] {
        let (step, message, _) = explained("books", reason, |call| {
            call.cause = "SIDECAR_REFUSED".into();
            call.approval = "apr-1".into();
        });
        assert_eq!(step, expected);
        assert_eq!(
            message,
            "The mesh refused the call. The refusal came from the sidecar of `books`, not from the agent."
        );
    }
}

#[test]
fn a_rule_of_the_mesh_has_its_own_advice_also_without_the_errors_hint() {
    for (rule, expected) in [
        ("removed-user", "readmit-user"),
        ("conversation-owner", "a new `contextId`"),
        ("no-receipt", "its own sidecar"),
        ("no-sidecar", "its own sidecar"),
        ("forged-receipt", "identity revoke"),
    ] {
        let (_, message, next) = explained("books", "DENIED", |call| call.policy = rule.into());
        assert!(message.starts_with("No policy refused it"), "{message}");
        assert!(next.text.contains(expected), "{}", next.text);
    }
}

#[test]
fn another_clusters_refusal_is_not_the_agents_answer() {
    let (step, message, _) = explained("books--eu", "RATE_LIMITED", |call| {
        call.cluster = "eu".into();
    });
    assert_eq!(step, "rate-limit");
    assert_eq!(message, "The cluster `eu` refused the call.");
}

#[test]
fn a_pause_is_ended_in_the_cluster_that_began_it() {
    let advice = |was_sent| {
        let (.., next) = explained("books--eu", "UNAVAILABLE", |call| {
            call.cause = "PAUSED".into();
            call.cluster = "eu".into();
            call.was_sent = was_sent;
        });
        format!("{}: {}", next.text, next.command.unwrap())
    };
    assert_eq!(
        advice(true),
        "in the cluster `eu`, to end the pause, run: kgents agents resume books"
    );
    assert_eq!(
        advice(false),
        "to end the pause, run: kgents agents resume books--eu"
    );
}
