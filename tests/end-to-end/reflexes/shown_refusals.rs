//! What the views say about calls that a broken rule blocks.

use kgents_tests::until;

use super::loading::{for_echo, until_failed};
use super::{FILE, mesh_with};
use crate::governance::assert_has;

#[test]
fn each_view_of_a_blocked_agent_leads_to_the_rule_by_its_own_name() {
    let mesh = mesh_with(&[], false);
    mesh.write(FILE, &for_echo("'gossip'").replace("deny:", "denny:"));
    until_failed(&mesh, "denny");
    let refused = mesh.client().say("/agents/echo", "hello");
    assert_has(refused.text(), "the rule `no-gossip` denied");
    let event = refused.header("kgents-event").unwrap();

    let shown = until("the denial to show", || {
        let shown = mesh.cli(&["agents", "show", "echo"]).stdout;
        shown.contains(event).then_some(shown)
    });
    assert_has(&shown, "denied      1 in the last five minutes");

    let explained = mesh.cli(&["reflex", "explain", "no-gossip"]).stderr;
    assert_has(&explained, "denny");
    assert_has(&explained, "kgents check");
    assert!(!explained.contains("A2A"), "{explained}");

    let why = mesh.json(&["why"]);
    assert_eq!(why["event"], event);
    assert_eq!(why["cause"]["name"], "no-gossip---missing");
    assert_eq!(why["next"]["command"], "kgents reflex list");
    let text = why["text"].as_str().unwrap();
    assert!(!text.contains("---missing"), "{text}");
}
