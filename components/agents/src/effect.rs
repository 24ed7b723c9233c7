//! Decides from its effect whether a change may merge without an approval.
//!
//! This is an allowlist: added examples within their agent's topic, and more pods for a running
//! Deployment. Every other change may move questions between agents, or change someone's rights.

use kgents_caller::{CallerId, CallerRef};

use crate::bindings::reviewing::{
    Change, Effect, ExampleFile, ExampleSet, ExamplesChange, Proposal, ScaleChange, Topic,
};

const OFF_TOPIC: &str =
    "the examples are not clearly within the topic of a registered agent's card, and of no other";

/// Judges a proposal, or asks for the topic of its new examples.
#[must_use]
pub fn judge(proposal: &Proposal) -> Effect {
    let of_change = match &proposal.change {
        Change::RoutingExamples(change) => examples(change, proposal.namespace.as_deref()),
        Change::Scale(change) => scale(change),
        Change::Image => refuse("it changes the code of an agent"),
        Change::AgentCard | Change::Policy | Change::Budget | Change::Reflex => {
            refuse("it may change rights or routing")
        }
    };
    match of_change.and_then(|()| proposer(proposal)) {
        Ok(()) => Effect::Harmless("it changes no rights, and no other agent's questions".into()),
        Err(effect) => effect,
    }
}

fn refuse<T>(reason: &str) -> Result<T, Effect> {
    Err(Effect::NeedsApproval(reason.to_owned()))
}

fn proposer(proposal: &Proposal) -> Result<(), Effect> {
    if proposal.tenant.is_some() && proposal.tenant != proposal.namespace {
        return refuse("the target is in another namespace than its proposer");
    }
    let is_target = |proposer: CallerRef<'_>| {
        let is_pod = proposal.namespace.as_deref().is_some_and(|namespace| {
            CallerId::pod(proposer.trust_domain(), namespace, &proposal.name)
                .is_ok_and(|pod| pod.name() == proposer.name())
        });
        is_pod || proposer.name() == proposal.name
    };
    if CallerRef::of(&proposal.proposer).is_none_or(is_target) {
        return refuse("it benefits its proposer");
    }
    Ok(())
}

fn scale(change: &ScaleChange) -> Result<(), Effect> {
    match (change.before, change.after) {
        (Some(0), _) => refuse("it starts an agent that has no pods"),
        (Some(before), Some(after)) if after >= before => Ok(()),
        _ => refuse("it takes pods from an agent"),
    }
}

fn examples(change: &ExamplesChange, namespace: Option<&str>) -> Result<(), Effect> {
    if namespace != change.mesh_namespace.as_deref()
        && namespace != change.agent_namespace.as_deref()
    {
        return refuse("the examples are not for an agent of their namespace");
    }
    let added = match (&change.before, &change.after) {
        (_, ExampleFile::Absent) => refuse("it removes examples"),
        (ExampleFile::Unreadable, _) | (_, ExampleFile::Unreadable) => {
            refuse("its examples cannot be compared with the present ones")
        }
        (ExampleFile::Absent, ExampleFile::Parsed(after)) => {
            added(None, after, change.examples_max)
        }
        (ExampleFile::Parsed(before), ExampleFile::Parsed(after)) => {
            added(Some(before), after, change.examples_max)
        }
    }?;
    let may_route = |example: &String| {
        change.has_routing_reflex || (change.routes_mentions && example.contains('@'))
    };
    if added.iter().any(may_route) {
        return refuse("an example takes precedence over the reflexes that route");
    }
    match &change.topic {
        None => Err(Effect::NeedsTopic(added)),
        Some(Topic::Within) => Ok(()),
        Some(Topic::Outside(example)) => refuse(&format!("{OFF_TOPIC}: `{example}`")),
        Some(Topic::Unknown) => refuse(OFF_TOPIC),
    }
}

/// Returns the new examples. Fails if the change does anything other than add examples.
fn added(
    before: Option<&ExampleSet>,
    after: &ExampleSet,
    examples_max: u32,
) -> Result<Vec<String>, Effect> {
    let examples = before.map_or(&[][..], |before| &before.examples);
    let counter_examples = before.map_or(&[][..], |before| &before.counter_examples);
    if before.is_some_and(|before| before.agent != after.agent || before.skill != after.skill) {
        return refuse("it moves examples to another agent or skill");
    }
    if counter_examples != after.counter_examples {
        return refuse("it changes counter-examples, which move questions between agents");
    }
    if after.examples.len() > examples_max as usize
        || examples.iter().any(|old| !after.examples.contains(old))
    {
        return refuse("it removes or displaces examples");
    }
    let is_new = |example: &&String| !examples.contains(example);
    Ok(after.examples.iter().filter(is_new).cloned().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn proposal(change: Change) -> Proposal {
        Proposal {
            change,
            name: "web".into(),
            namespace: Some("a".into()),
            proposer: "spiffe://m/users/ada".into(),
            tenant: None,
        }
    }

    fn scaling(before: Option<u32>, after: Option<u32>) -> Proposal {
        proposal(Change::Scale(ScaleChange { before, after }))
    }

    fn is_harmless(proposal: &Proposal) -> bool {
        matches!(judge(proposal), Effect::Harmless(_))
    }

    fn set(examples: &[&str]) -> ExampleSet {
        ExampleSet {
            agent: "web".into(),
            skill: None,
            examples: examples.iter().map(|text| (*text).to_owned()).collect(),
            counter_examples: vec!["no".into()],
        }
    }

    /// Judges the addition of the example `@two`, after `edit`.
    fn judge_addition(edit: impl FnOnce(&mut ExamplesChange)) -> Effect {
        let mut change = ExamplesChange {
            before: ExampleFile::Parsed(set(&["one"])),
            after: ExampleFile::Parsed(set(&["@two", "one"])),
            examples_max: 2,
            agent_namespace: Some("a".into()),
            mesh_namespace: Some("mesh".into()),
            routes_mentions: false,
            has_routing_reflex: false,
            topic: Some(Topic::Within),
        };
        edit(&mut change);
        judge(&proposal(Change::RoutingExamples(change)))
    }

    #[track_caller]
    fn assert_refused(words: &str, edit: impl FnOnce(&mut ExamplesChange)) {
        let effect = judge_addition(edit);
        assert!(
            matches!(&effect, Effect::NeedsApproval(reason) if reason.contains(words)),
            "{words}: {effect:?}"
        );
    }

    #[test]
    fn only_more_pods_for_a_running_agent_are_harmless() {
        for (before, after, expected) in [
            (Some(1), Some(3), true),
            (Some(3), Some(2), false),
            (Some(0), Some(1), false),
            (None, Some(2), false),
            (Some(1), None, false),
        ] {
            let found = is_harmless(&scaling(before, after));
            assert_eq!(found, expected, "{before:?} {after:?}");
        }
    }

    #[test]
    fn no_change_of_code_or_rights_is_harmless() {
        for change in [
            Change::AgentCard,
            Change::Policy,
            Change::Budget,
            Change::Reflex,
            Change::Image,
        ] {
            assert!(!is_harmless(&proposal(change)));
        }
    }

    #[test]
    fn any_change_of_examples_but_an_addition_is_refused() {
        let refused = |words, edit: fn(&mut ExampleSet)| {
            let mut after = set(&["one"]);
            edit(&mut after);
            assert_refused(words, |change| change.after = ExampleFile::Parsed(after));
        };
        refused("displaces", |after| *after = set(&["two"]));
        refused("displaces", |after| *after = set(&["two", "three", "one"]));
        refused("counter", |after| after.counter_examples.clear());
        refused("counter", |after| {
            after.counter_examples.push("never".into())
        });
        refused("another agent", |after| after.agent = "b".into());
        refused("skill", |after| after.skill = Some("other".into()));
        assert_refused("removes", |change| change.after = ExampleFile::Absent);
        assert_refused("compared", |change| change.after = ExampleFile::Unreadable);
        assert_refused("compared", |change| change.before = ExampleFile::Unreadable);
    }

    #[test]
    fn added_examples_must_be_on_topic_for_an_own_agent_and_override_no_reflex() {
        assert!(matches!(judge_addition(|_| ()), Effect::Harmless(_)));
        assert_eq!(
            judge_addition(|change| change.topic = None),
            Effect::NeedsTopic(vec!["@two".into()])
        );
        assert_refused("topic", |change| change.topic = Some(Topic::Unknown));
        let outside = Some(Topic::Outside("@two".into()));
        assert_refused("`@two`", |change| change.topic = outside);
        assert_refused("namespace", |change| change.agent_namespace = None);
        assert_refused("reflexes", |change| change.routes_mentions = true);
        assert_refused("reflexes", |change| change.has_routing_reflex = true);
    }

    #[test]
    fn a_change_for_oneself_or_in_another_namespace_is_not_harmless() {
        for (proposer, tenant, expected) in [
            ("spiffe://m/agents/ops.a", Some("a"), true),
            ("spiffe://m/users/k8s.ada", None, true),
            ("spiffe://m/agents/web.a", Some("a"), false),
            ("spiffe://m/agents/web", None, false),
            ("spiffe://m/agents/ops.b", Some("b"), false),
            ("ada", None, false),
        ] {
            let proposal = Proposal {
                proposer: proposer.into(),
                tenant: tenant.map(Into::into),
                ..scaling(Some(1), Some(2))
            };
            assert_eq!(is_harmless(&proposal), expected, "{proposer}");
        }
    }
}
