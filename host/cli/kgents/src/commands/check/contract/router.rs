//! Cases of the router's decisions.

use kgents_engine::Error;
use kgents_engine::deciders::router::{
    Affinity, Alternative, Candidate, Classed, Classified, Contender, Context, Decision, Ejection,
    Evidence, Features, Found, Holder, Locality, Memory, Method, Named, Overlap, Question,
    Remembered, Ruled, Rung, Similar, Step, Tier, Turn,
};

use super::{
    Case, Input, Verdict, Violation, agent, at_most, call, case, fraction, indexes, require,
};

pub const CASES: &[Case] = &[
    case("routing", "decide ends with a listed agent", |input| {
        decides(input, &|question, evidence| {
            input.deciders.router.decide(question, evidence)
        })
    }),
    case("routing", "an unknown target has no agent", unknown_target),
    case(
        "contextual",
        "decide-in-context ends with a listed agent",
        in_context,
    ),
    case(
        "contextual",
        "choose-excerpt returns one of the excerpts",
        excerpts,
    ),
    case(
        "contextual",
        "localize keeps to the decision's agents",
        localize,
    ),
    case("steering", "steer returns one of the contenders", steer),
    case("conversing", "decide-turn ends with a listed agent", turns),
    case("conversing", "the memory is small and finite", remember),
];

pub const CLUSTER: &str = "home";
const NO_EVIDENCE: Evidence = Evidence {
    exact: None,
    rule: None,
    conversation: None,
    cache: None,
    similar: None,
    classifier: None,
    search: None,
    fallback: None,
};

type Decide<'a> = &'a dyn Fn(&Question, &Evidence) -> Result<Step, Error>;

/// The host's side of one request.
struct Scene {
    evidence: Evidence,
    /// The agents that the evidence lists.
    agents: Vec<String>,
}

fn question(input: &Input<'_>) -> Question {
    Question {
        text: input.text(),
        target: None,
        accept: 0.5,
    }
}

/// Returns `size` candidates, of which the first is far ahead.
fn found(input: &Input<'_>) -> Found {
    let candidate = |number: u32| {
        let score = 0.9 / (number + 1) as f32;
        Candidate {
            agent: agent(number),
            cluster: CLUSTER.to_owned(),
            skill: "trains".to_owned(),
            lexical: 10.0 * score,
            coverage: score,
            vector: None,
            is_taught: false,
        }
    };
    Found {
        candidates: input.list(candidate),
        encoder: None,
    }
}

/// Returns a request for which only the search and `stage` find an agent.
fn scene(input: &Input<'_>, stage: Rung) -> Scene {
    let name = || "other".to_owned();
    let cluster = || CLUSTER.to_owned();
    let named = Named {
        agent: name(),
        cluster: cluster(),
        via: "name".to_owned(),
    };
    let classed = Classed {
        agent: name(),
        cluster: cluster(),
        skill: "trains".to_owned(),
        confidence: 0.95,
        is_taught: true,
    };
    let evidence = Evidence {
        exact: Some(Vec::from_iter((stage == Rung::Exact).then_some(named))),
        rule: Some((stage == Rung::Rule).then(|| Ruled {
            agent: name(),
            cluster: cluster(),
            rule: "night-shift".to_owned(),
        })),
        conversation: Some((stage == Rung::Conversation).then(|| Holder {
            agent: name(),
            cluster: cluster(),
        })),
        cache: Some((stage == Rung::Cache).then(|| Remembered {
            agent: name(),
            cluster: cluster(),
            confidence: 0.9,
            alternatives: Vec::new(),
            instead_of: None,
        })),
        similar: Some((stage == Rung::Similar).then(|| Similar {
            agent: name(),
            cluster: cluster(),
            confidence: 0.9,
            cosine: 0.95,
            probability: 0.95,
            probability_min: 0.9,
            cosine_min: 0.9,
            alternatives: None,
        })),
        classifier: Some((stage == Rung::Classifier).then(|| Classified {
            tier: Tier::Words,
            in_scope: 0.97,
            features: Features {
                energy: 5.0,
                words_mean: 0.8,
                words_best: 0.9,
                plain_mean: 0.8,
                plain_best: 0.9,
                sentence_mean: 0.0,
                share: 3.0,
            },
            agents: vec![classed],
        })),
        search: Some(found(input)),
        fallback: Some((stage == Rung::Fallback).then(name)),
    };
    let mut agents = input.list(agent);
    agents.extend((stage != Rung::Search).then(name));
    Scene { evidence, agents }
}

/// Supplies each stage that the router asks for, until it decides.
fn route(question: &Question, scene: &Scene, decide: Decide<'_>) -> Result<Decision, Violation> {
    fn supply<T: Clone>(given: &mut Option<T>, available: &Option<T>) -> bool {
        std::mem::replace(given, available.clone()).is_none()
    }
    let available = &scene.evidence;
    let mut given = NO_EVIDENCE;
    loop {
        let stage = match call(|| decide(question, &given))? {
            Step::Decided(decision) => return Ok(decision),
            Step::Need(stage) => stage,
        };
        let is_new = match stage {
            Rung::Exact => supply(&mut given.exact, &available.exact),
            Rung::Rule => supply(&mut given.rule, &available.rule),
            Rung::Conversation => supply(&mut given.conversation, &available.conversation),
            Rung::Cache => supply(&mut given.cache, &available.cache),
            Rung::Similar => supply(&mut given.similar, &available.similar),
            Rung::Classifier => supply(&mut given.classifier, &available.classifier),
            Rung::Search => supply(&mut given.search, &available.search),
            Rung::Fallback => supply(&mut given.fallback, &available.fallback),
        };
        require(is_new, "it asked for a stage whose evidence it has")?;
    }
}

fn validate(decision: &Decision, listed: &[String]) -> Verdict {
    let alternatives = decision.alternatives.iter().map(|other| &other.agent);
    for agent in decision.agent.iter().chain(alternatives) {
        require(
            listed.contains(agent),
            format!("it named `{agent}`, which no evidence lists"),
        )?;
    }
    fraction("confidence", decision.confidence)?;
    fraction("in-scope", decision.in_scope)?;
    at_most("alternatives", &decision.alternatives, 5)?;
    let mut alternatives = decision.alternatives.iter();
    alternatives.try_for_each(|other| fraction("alternative.confidence", other.confidence))
}

/// Routes one request for each stage, with the usual threshold and with one that few agents reach.
pub(super) fn decides(input: &Input<'_>, decide: Decide<'_>) -> Verdict {
    for stage in [
        Rung::Exact,
        Rung::Rule,
        Rung::Conversation,
        Rung::Cache,
        Rung::Similar,
        Rung::Classifier,
        Rung::Search,
        Rung::Fallback,
    ] {
        let scene = scene(input, stage);
        for accept in [0.5, 1.0] {
            let question = Question {
                accept,
                ..question(input)
            };
            validate(&route(&question, &scene, decide)?, &scene.agents)?;
        }
    }
    Ok(())
}

fn unknown_target(input: &Input<'_>) -> Verdict {
    let question = Question {
        target: Some("nobody".to_owned()),
        ..question(input)
    };
    let scene = scene(input, Rung::Fallback);
    let decision = route(&question, &scene, &|question, evidence| {
        input.deciders.router.decide(question, evidence)
    })?;
    require(decision.agent.is_none(), "it chose another agent")
}

fn context(input: &Input<'_>) -> Context {
    let overlap = |number| Overlap {
        agent: agent(0),
        other: agent(number),
        cosine: 0.8,
    };
    Context {
        has_asked: false,
        is_unreadable: false,
        overlaps: (1..input.size.min(5)).map(overlap).collect(),
    }
}

fn in_context(input: &Input<'_>) -> Verdict {
    let router = &input.deciders.router;
    let context = context(input);
    decides(input, &|question, evidence| {
        Ok(router.decide_in_context(question, evidence, &context)?.step)
    })
}

/// Returns a decision for a remote agent, with a local alternative.
fn decision() -> Decision {
    Decision {
        agent: Some(agent(0)),
        cluster: Some("abroad".to_owned()),
        method: Method::Search,
        confidence: 0.9,
        in_scope: 0.9,
        fallback: false,
        reason: "it has the skill".to_owned(),
        alternatives: vec![Alternative {
            agent: agent(1),
            cluster: CLUSTER.to_owned(),
            confidence: 0.85,
        }],
    }
}

fn excerpts(input: &Input<'_>) -> Verdict {
    let router = &input.deciders.router;
    let text = input.text();
    let excerpts = call(|| router.excerpts(&text))?;
    at_most("excerpts", &excerpts, 5)?;
    if excerpts.is_empty() {
        return Ok(());
    }
    let decisions = vec![decision(); excerpts.len()];
    let chosen = call(|| router.choose_excerpt(&text, &decision(), &decisions))?;
    indexes(chosen, excerpts.len())
}

fn localize(input: &Input<'_>) -> Verdict {
    let router = &input.deciders.router;
    let locality = Locality {
        prefer_local: 0.8,
        penalty: 0.9,
    };
    let located = call(|| router.localize(&question(input), &decision(), CLUSTER, locality))?;
    located.map_or(Ok(()), |located| {
        validate(&located.decision, &[agent(0), agent(1)])
    })
}

fn steer(input: &Input<'_>) -> Verdict {
    for ejection in [Ejection::None, Ejection::Ejected, Ejection::TrialDue] {
        let contender = |number| Contender {
            agent: agent(number),
            confidence: 0.9,
            ejection,
            has_just_failed: number == 1,
            warning: 1.0 / (number + 1) as f32,
            scarcity: 0.0,
        };
        let contenders: Vec<Contender> = (0..=input.size).map(contender).collect();
        let steered = call(|| input.deciders.router.steer(&contenders, 0.5))?;
        indexes(steered.map(|steered| steered.index), contenders.len())?;
    }
    Ok(())
}

fn turn(input: &Input<'_>) -> Turn {
    // The caller may no longer use an agent that the memory has.
    let memory = Memory {
        agents: vec![Affinity {
            agent: "forbidden".to_owned(),
            score: 0.9,
        }],
        weight: 2.0,
    };
    Turn {
        new_request: -1.0,
        memory: (input.size > 0).then_some(memory),
        cluster: CLUSTER.to_owned(),
    }
}

fn turns(input: &Input<'_>) -> Verdict {
    let router = &input.deciders.router;
    let context = context(input);
    let turn = turn(input);
    decides(input, &|question, evidence| {
        let outcome = router.decide_turn(question, evidence, &context, Some(&turn));
        Ok(outcome?.step)
    })
}

fn remember(input: &Input<'_>) -> Verdict {
    let router = &input.deciders.router;
    let log_odds = call(|| router.new_request(&input.text()))?;
    require(
        log_odds.is_none_or(|log_odds| log_odds.abs() <= 8.0),
        "`new-request` must be -8.0 to 8.0",
    )?;
    let memory = call(|| router.remember(&turn(input), Some("other"), &found(input)))?;
    memory.map_or(Ok(()), |memory| {
        at_most("memory.agents", &memory.agents, 16)?;
        let scores = memory.agents.iter().map(|affinity| affinity.score);
        require(
            scores.chain([memory.weight]).all(f32::is_finite),
            "the memory has a number that is not finite",
        )
    })
}
