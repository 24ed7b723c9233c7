use super::*;

/// A finished call of an agent in the request `r`. `callers` begins with the original caller.
fn call(event: &str, parent: Option<&str>, callers: &[&str], target: &str) -> Part {
    let (caller, earlier) = callers.split_last().unwrap();
    Part {
        event: event.to_owned(),
        request: "r".to_owned(),
        parent: parent.map(str::to_owned),
        earlier: earlier.iter().map(|it| (*it).to_owned()).collect(),
        caller: (*caller).to_owned(),
        svid: (*caller).to_owned(),
        target: target.to_owned(),
        kind: Some(CallKind::Agent),
        source: Source::CallerSidecar,
        outcome: CallOutcome::Allowed,
        ..Part::default()
    }
}

/// The same call as the next process recorded it.
fn again(first: &Part, event: &str, source: Source) -> Part {
    Part {
        event: event.to_owned(),
        caller_event: Some(first.event.clone()),
        source,
        ..first.clone()
    }
}

fn outline(nodes: &[Node]) -> String {
    let show = |it: &Node| format!("{}:{:?}({})", it.event, it.outcome, outline(&it.calls));
    nodes.iter().map(show).collect::<Vec<_>>().join(" ")
}

#[test]
fn three_events_are_one_call_and_any_of_them_may_be_a_parent() {
    let mut first = call("r", None, &["ada"], "a");
    first.tokens = 7;
    let relayed = again(&first, "n", Source::Nucleus);
    let mut abroad = again(&relayed, "o", Source::OtherCluster);
    abroad.request = "n".to_owned();
    let child = call("c", Some("n"), &["ada", "a"], "b");
    let mut refusal = again(&child, "d", Source::CalleeSidecar);
    refusal.outcome = CallOutcome::Denied;
    let parts = vec![refusal, child, abroad, relayed, first];
    for event in ["r", "n", "o", "c", "d"] {
        let tree = Tree::build(parts.clone(), event, "").unwrap();
        assert_eq!(tree.request, "r");
        assert_eq!(outline(&tree.calls), "r:Allowed(c:Denied())");
        let totals = [tree.call_count, tree.denied_count, tree.agent_tokens];
        assert_eq!(totals, [2, 1, 7]);
    }
    assert!(Tree::build(parts, "other", "").is_none());
}

#[test]
fn parents_without_records_are_unknown_calls() {
    let parts = vec![
        call("c", Some("r"), &["ada", "a"], "x"),
        call("e", Some("d"), &["ada", "a", "b"], "y"),
    ];
    let tree = Tree::build(parts, "d", "").unwrap();
    let expected = "r:Unknown(c:Allowed() d:Unknown(e:Allowed()))";
    assert_eq!(outline(&tree.calls), expected);
    assert_eq!([&tree.calls[0].caller, &tree.calls[0].target], ["ada", "a"]);
}

#[test]
fn a_repeated_or_foreign_event_name_hides_no_cost_and_no_call() {
    let mut model = call("r", None, &["a"], "model:m");
    model.kind = Some(CallKind::Model);
    let paid = |event| Part {
        tokens: 10,
        cost_micros: 250_000,
        ..again(&model, event, Source::Nucleus)
    };
    let mut foreign = again(&model, "f", Source::CalleeSidecar);
    foreign.svid = "b".to_owned();
    let tree = Tree::build(vec![paid("m"), paid("n"), foreign], "r", "").unwrap();
    assert_eq!((tree.call_count, tree.tokens, tree.cost), (2, 20, 0.5));
}

#[test]
fn a_cycle_or_a_very_deep_chain_lists_each_call_once_and_can_be_parsed() {
    let link = |number: u64| {
        let parent = ((number + 199) % 200).to_string();
        call(&number.to_string(), Some(&parent), &["a", "a"], "a")
    };
    let tree = Tree::build((0..200).map(link).collect(), "0", "").unwrap();
    let parsed: Tree = serde_json::from_str(&serde_json::to_string(&tree).unwrap()).unwrap();
    assert_eq!(outline(&parsed.calls).matches("Allowed").count(), 200);
}

#[test]
fn a_sidecar_outside_a_request_adds_no_call_to_its_tree() {
    let mut first = call("r", None, &["ada"], "a");
    first.source = Source::Nucleus;
    let mut late = call("late", Some("c"), &["b"], "x");
    late.outcome = CallOutcome::Denied;
    let parts = vec![
        call("r", None, &["eve"], "x"),
        call("own", Some("r"), &["eve"], "x"),
        call("sealed", Some("c"), &["eve", "eve"], "x"),
        call("c", Some("r"), &["ada", "a"], "b"),
        late,
        first,
    ];
    let tree = Tree::build(parts, "r", "").unwrap();
    assert_eq!(outline(&tree.calls), "r:Allowed(c:Allowed(late:Denied()))");
}
