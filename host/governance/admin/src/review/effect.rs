//! Gathers the facts about a change, from which the `agents` decider tells whether it is harmless.

use kgents_config::mesh_file::Shipped;
use kgents_config::resources::{Example, ExamplesSpec, RoutingExamples};
use kgents_engine::deciders::agents::reviewing::{
    self, Change, Effect, ExampleFile, ExampleSet, ExamplesChange, ScaleChange, Topic,
};
use kgents_learning::topics::{EXAMPLES_MAX, Topics};
use kgents_proposals::{Kind, Proposal, Review};
use kgents_types::json::clip;
use serde_json::Value;

use crate::review::Handles;
use crate::review::error::Error;

/// The decider's judgement of a change.
pub(crate) struct Verdict {
    pub is_harmless: bool,
    /// The detail of the check `effect`.
    pub detail: String,
}

/// Asks the decider about a change. Blocks.
pub(crate) fn judge(
    handles: &Handles,
    proposal: &Proposal,
    review: &Review,
) -> Result<Verdict, Error> {
    let target = &proposal.target;
    let mut facts = reviewing::Proposal {
        change: change(handles, proposal, review),
        name: target.name.clone(),
        namespace: target.namespace.clone(),
        proposer: proposal.proposer.clone(),
        tenant: proposal.tenant.clone(),
    };
    let ask = |facts: &_| {
        handles
            .risk_decider
            .judge_effect(facts)
            .map_err(Error::Effect)
    };
    let mut effect = ask(&facts)?;
    if let Effect::NeedsTopic(examples) = &effect
        && let Change::RoutingExamples(change) = &mut facts.change
    {
        effect = match topic(handles, &target.name, examples) {
            Ok(topic) => {
                change.topic = Some(topic);
                ask(&facts)?
            }
            Err(error) => {
                tracing::error!(code = error.code(), %error, "cannot judge the topic of proposed examples");
                Effect::NeedsApproval(
                    "the router cannot judge the topic of its examples".to_owned(),
                )
            }
        };
    }
    let is_harmless = matches!(effect, Effect::Harmless(_));
    let detail = match effect {
        Effect::Harmless(reason) => reason,
        Effect::NeedsApproval(reason) => format!("it needs an approval, since {reason}"),
        Effect::NeedsTopic(_) => {
            return Err(Error::Effect(kgents_engine::Error::Contract {
                decider: "agents".to_owned(),
                detail: "it asked for a topic twice, or for a change without examples".to_owned(),
            }));
        }
    };
    tracing::debug!(
        proposal = proposal.id,
        is_harmless,
        "judged the effect of a proposal"
    );
    Ok(Verdict {
        is_harmless,
        detail,
    })
}

fn change(handles: &Handles, proposal: &Proposal, review: &Review) -> Change {
    let pods = |text: Option<&str>| text?.trim().parse().ok();
    match proposal.target.kind {
        Kind::AgentCard => Change::AgentCard,
        Kind::Policy => Change::Policy,
        Kind::Budget => Change::Budget,
        Kind::Reflex => Change::Reflex,
        Kind::Image => Change::Image,
        Kind::Scale => Change::Scale(ScaleChange {
            before: pods(review.before.as_deref()),
            after: pods(review.after.as_deref()),
        }),
        Kind::RoutingExamples => {
            Change::RoutingExamples(examples_change(handles, &proposal.target.name, review))
        }
    }
}

fn examples_change(handles: &Handles, agent: &str, review: &Review) -> ExamplesChange {
    let directory = handles.registry.directory();
    let agent = directory.agent(agent);
    let kubernetes = handles.kubernetes.as_ref();
    let reflexes = handles.reflexes.routing();
    let is_built_in = |reflex: &String| reflex == Shipped::RouteByRule.name();
    ExamplesChange {
        before: example_file(review.before.as_deref()),
        after: example_file(review.after.as_deref()),
        examples_max: EXAMPLES_MAX as u32,
        agent_namespace: agent
            .and_then(|agent| agent.origin.namespace())
            .map(str::to_owned),
        mesh_namespace: kubernetes.map(|settings| settings.namespace.get().to_owned()),
        routes_mentions: reflexes.iter().any(is_built_in),
        has_routing_reflex: !reflexes.iter().all(is_built_in),
        topic: None,
    }
}

fn example_file(text: Option<&str>) -> ExampleFile {
    let texts = |all: &[Example]| all.iter().map(|one| one.get().to_owned()).collect();
    match text.map(spec) {
        None => ExampleFile::Absent,
        Some(None) => ExampleFile::Unreadable,
        Some(Some(spec)) => ExampleFile::Parsed(ExampleSet {
            agent: spec.agent.get().to_owned(),
            examples: texts(&spec.examples),
            counter_examples: texts(&spec.counter_examples),
            skill: spec.skill,
        }),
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

fn topic(
    handles: &Handles,
    agent: &str,
    examples: &[String],
) -> Result<Topic, kgents_engine::Error> {
    let added: Vec<&str> = examples.iter().map(String::as_str).collect();
    let directory = handles.registry.directory();
    let trainer = &handles.trainer;
    let topics = Topics::of(
        agent,
        &directory,
        &trainer.example_files(),
        &trainer.feedback(),
    );
    let Some(topics) = topics else {
        return Ok(Topic::Unknown);
    };
    let outside = topics.first_off_topic(trainer.router(), &added)?;
    Ok(outside.map_or(Topic::Within, |example| Topic::Outside(clip(example, 200))))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_examples_of_a_kubernetes_resource_are_read() {
        let spec =
            json!({ "agent": "a", "skill": "s", "examples": ["one"], "counterExamples": ["no"] });
        let resource = json!({ "labels": null, "spec": spec }).to_string();
        let expected = ExampleSet {
            agent: "a".into(),
            skill: Some("s".into()),
            examples: vec!["one".into()],
            counter_examples: vec!["no".into()],
        };
        assert_eq!(example_file(Some(&resource)), ExampleFile::Parsed(expected));
        assert_eq!(example_file(Some("{")), ExampleFile::Unreadable);
    }
}
