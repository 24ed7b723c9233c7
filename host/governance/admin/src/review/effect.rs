//! Decides from its effect whether a change may merge without an approval.
//!
//! This is an allowlist: added examples within their agent's topic, and more pods for a running
//! Deployment. Every other change may move questions between agents, or change someone's rights.

use kgents_config::mesh_file::Shipped;
use kgents_config::resources::{Example, ExamplesSpec, RoutingExamples};
use kgents_learning::topics::{EXAMPLES_MAX, Topics};
use kgents_proposals::{Kind, Proposal, Review, Target};
use kgents_types::caller::{CallerId, CallerRef};
use kgents_types::json::clip;
use serde_json::Value;

use crate::review::Handles;

const OFF_TOPIC: &str =
    "the examples are not clearly within the topic of a registered agent's card, and of no other";

/// Why a change needs an approval. It names no other agent, since the proposer may not be allowed
/// to list it.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Concern {
    #[error("it changes the code of an agent")]
    ChangesCode,
    #[error("it may change rights or routing")]
    MayChangeRights,
    #[error("the target is in another namespace than its proposer")]
    OtherNamespace,
    #[error("it benefits its proposer")]
    BenefitsProposer,
    #[error("the examples are not for an agent of their namespace")]
    ForeignAgent,
    #[error("it starts an agent that has no pods")]
    StartsAgent,
    #[error("it takes pods from an agent")]
    TakesPods,
    #[error("its examples cannot be compared with the present ones")]
    Incomparable,
    #[error("it removes examples")]
    RemovesExamples,
    #[error("an example takes precedence over the reflexes that route")]
    OverridesReflexes,
    #[error("it moves examples to another agent or skill")]
    MovesExamples,
    #[error("it changes counter-examples, which move questions between agents")]
    ChangesCounterExamples,
    #[error("it removes or displaces examples")]
    DisplacesExamples,
    #[error("{OFF_TOPIC}")]
    UnknownTopic,
    #[error("{OFF_TOPIC}: `{0}`")]
    OffTopic(String),
    #[error("the router cannot judge the topic of its examples")]
    Unjudged(#[source] kgents_engine::Error),
}

/// Fails with the reason why the change needs an approval.
pub(crate) fn require_harmless(
    handles: &Handles,
    proposal: &Proposal,
    review: &Review,
) -> Result<(), Concern> {
    let texts = [&review.before, &review.after].map(Option::as_deref);
    let target = &proposal.target;
    match target.kind {
        Kind::RoutingExamples => {
            own_agent(handles, target)?;
            examples(handles, &target.name, texts)?;
        }
        Kind::Scale => scale(texts)?,
        Kind::Image => return Err(Concern::ChangesCode),
        Kind::AgentCard | Kind::Policy | Kind::Budget | Kind::Reflex => {
            return Err(Concern::MayChangeRights);
        }
    }
    proposer(proposal)
}

fn proposer(proposal: &Proposal) -> Result<(), Concern> {
    let target = &proposal.target;
    if proposal.tenant.is_some() && proposal.tenant != target.namespace {
        return Err(Concern::OtherNamespace);
    }
    let proposer = CallerRef::of(&proposal.proposer).ok_or(Concern::BenefitsProposer)?;
    let is_pod = target.namespace.as_deref().is_some_and(|namespace| {
        CallerId::pod(proposer.trust_domain(), namespace, &target.name)
            .is_ok_and(|pod| pod.name() == proposer.name())
    });
    if is_pod || proposer.name() == target.name {
        return Err(Concern::BenefitsProposer);
    }
    Ok(())
}

/// In Kubernetes, requires that the agent is in the namespace that the examples are written to.
fn own_agent(handles: &Handles, target: &Target) -> Result<(), Concern> {
    let directory = handles.registry.directory();
    let owner = directory
        .agent(&target.name)
        .and_then(|agent| agent.origin.namespace());
    let operator = handles
        .kubernetes
        .as_ref()
        .map(|value| value.namespace.get());
    match target.namespace.as_deref() {
        namespace if namespace == operator || namespace == owner => Ok(()),
        _ => Err(Concern::ForeignAgent),
    }
}

fn scale(texts: [Option<&str>; 2]) -> Result<(), Concern> {
    match texts.map(|text| text?.trim().parse::<u32>().ok()) {
        [Some(0), _] => Err(Concern::StartsAgent),
        [Some(before), Some(after)] if after >= before => Ok(()),
        _ => Err(Concern::TakesPods),
    }
}

fn examples(
    handles: &Handles,
    agent: &str,
    [before, after]: [Option<&str>; 2],
) -> Result<(), Concern> {
    let parsed = |text| spec(text).ok_or(Concern::Incomparable);
    let after = parsed(after.ok_or(Concern::RemovesExamples)?)?;
    let added = added(before.map(parsed).transpose()?.as_ref(), &after)?;

    // The built-in reflex routes only queries that start with `@NAME`.
    let may_route = |reflex: &String| {
        let is_built_in = reflex == Shipped::RouteByRule.name();
        added
            .iter()
            .any(|example| !is_built_in || example.contains('@'))
    };
    if handles.reflexes.routing().iter().any(may_route) {
        return Err(Concern::OverridesReflexes);
    }
    let directory = handles.registry.directory();
    let trainer = &handles.trainer;
    let topics = Topics::of(
        agent,
        &directory,
        &trainer.example_files(),
        &trainer.feedback(),
    );

    let topics = topics.ok_or(Concern::UnknownTopic)?;
    match topics.first_off_topic(trainer.router(), &added) {
        Ok(None) => Ok(()),
        Ok(Some(example)) => Err(Concern::OffTopic(clip(example, 200))),
        Err(error) => {
            tracing::error!(code = error.code(), %error, "cannot judge the topic of proposed examples");
            Err(Concern::Unjudged(error))
        }
    }
}

/// The spec of a file, or of the text of a Kubernetes resource.
fn spec(text: &str) -> Option<ExamplesSpec> {
    let file = kgents_config::read::parse::<RoutingExamples>(text);
    file.map(|file| file.spec).ok().or_else(|| {
        let mut resource: Value = serde_json::from_str(text).ok()?;
        serde_json::from_value(resource.get_mut("spec")?.take()).ok()
    })
}

/// Returns the new examples. Fails if the change does anything other than add examples.
fn added<'a>(
    before: Option<&ExamplesSpec>,
    after: &'a ExamplesSpec,
) -> Result<Vec<&'a str>, Concern> {
    let (examples, counter_examples) = before.map_or((&[][..], &[][..]), |before| {
        (
            before.examples.as_slice(),
            before.counter_examples.as_slice(),
        )
    });
    if before.is_some_and(|before| (&before.agent, &before.skill) != (&after.agent, &after.skill)) {
        return Err(Concern::MovesExamples);
    }
    if counter_examples != after.counter_examples {
        return Err(Concern::ChangesCounterExamples);
    }
    if after.examples.len() > EXAMPLES_MAX
        || examples.iter().any(|old| !after.examples.contains(old))
    {
        return Err(Concern::DisplacesExamples);
    }
    let new = after
        .examples
        .iter()
        .filter(|example| !examples.contains(example));
    Ok(new.map(Example::get).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_more_pods_for_a_running_agent_are_harmless() {
        for (before, after, is_harmless) in [
            ("1\n", "3\n", true),
            ("3\n", "2\n", false),
            ("0\n", "1\n", false),
            ("null\n", "2\n", false),
        ] {
            assert_eq!(
                scale([Some(before), Some(after)]).is_ok(),
                is_harmless,
                "{before} {after}"
            );
        }
    }

    #[test]
    fn any_change_of_examples_but_an_addition_is_refused() {
        let of =
            |fields: Value| spec(&json!({ "labels": null, "spec": fields }).to_string()).unwrap();
        let before = of(json!({ "agent": "a", "examples": ["one"], "counterExamples": ["no"] }));
        let flood: Vec<String> = (0..EXAMPLES_MAX)
            .map(|n| format!("n {n}"))
            .chain(["one".to_owned()])
            .collect();
        for (field, value, expected) in [
            ("examples", json!(["two", "one"]), Some(vec!["two"])),
            ("examples", json!(["two"]), None),
            ("examples", json!(flood), None),
            ("counterExamples", json!([]), None),
            ("counterExamples", json!(["no", "never"]), None),
            ("agent", json!("b"), None),
            ("skill", json!("other"), None),
        ] {
            let mut after = json!(before);
            after[field] = value;
            assert_eq!(added(Some(&before), &of(after)).ok(), expected, "{field}");
        }
    }

    #[test]
    fn a_change_for_oneself_or_in_another_namespace_is_not_harmless() {
        for (path, tenant, is_harmless) in [
            ("agents/ops.a", Some("a"), true),
            ("users/k8s.ada", None, true),
            ("agents/web.a", Some("a"), false),
            ("agents/web", None, false),
            ("agents/ops.b", Some("b"), false),
        ] {
            let proposal = json!({
                "id": "p", "target": "Scale/a/web", "reason": "r", "proposer": format!("spiffe://m/{path}"), "tenant": tenant,
                "created_ms": 0, "phase": "Pending", "diff": "", "checks": [], "approvers": [], "steps": [],
            });
            let found = proposer(&serde_json::from_value(proposal).unwrap());
            assert_eq!(found.is_ok(), is_harmless, "{path}");
        }
    }
}
