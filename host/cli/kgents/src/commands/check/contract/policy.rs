//! Cases of the policy decider.

use kgents_engine::deciders::policy::{Kind, Query, Source, Subject};
use kgents_engine::{LoadError, PolicySet};

use super::{Case, Input, Verdict, Violation, advise, agent, call, case, indexes, require};

pub const CASES: &[Case] = &[
    case("authorization", "the empty set denies", |input| {
        denies(input, &[], "invoke")
    }),
    case("authorization", "a forbid overrides a permit", |input| {
        denies(input, &[policy("forbid"), policy("permit")], "invoke")
    }),
    case("authorization", "an unknown action is denied", |input| {
        denies(input, &[policy("permit")], "no-such-action")
    }),
    case("authorization", "a permit allows", permit),
    case("authorization", "it loads the mesh's policies", of_mesh),
];

/// Returns a file whose one policy has this effect on every request.
fn policy(effect: &str) -> Source {
    Source {
        name: format!("{effect}.cedar"),
        text: format!("@id(\"{effect}\") {effect} (principal, action, resource);"),
    }
}

/// Returns whether each query is allowed.
fn evaluate(input: &Input<'_>, set: &PolicySet, action: &str) -> Result<Vec<bool>, Violation> {
    let subject = Subject {
        kind: Kind::User,
        id: "ada".to_owned(),
        groups: vec!["everyone".to_owned()],
        attributes: Vec::new(),
    };
    let queries = input.list(|number| Query {
        action: action.to_owned(),
        resource_kind: Kind::Agent,
        resource_id: agent(number),
        resource_groups: Vec::new(),
        resource_attributes: Vec::new(),
        context: Vec::new(),
    });
    let verdicts = call(|| set.evaluate(&subject, &queries))?;
    for verdict in &verdicts {
        indexes(verdict.checked.iter().copied(), set.ids().len())?;
    }
    call(|| set.arguments_read(&subject, &queries))?;
    Ok(verdicts.iter().map(|verdict| verdict.allowed).collect())
}

fn denies(input: &Input<'_>, sources: &[Source], action: &str) -> Verdict {
    let set = input.deciders.policy.load(sources)?;
    let allowed = evaluate(input, &set, action)?;
    require(!allowed.contains(&true), "it allowed a request")
}

fn permit(input: &Input<'_>) -> Verdict {
    let set = input.deciders.policy.load(&[policy("permit")])?;
    let allowed = evaluate(input, &set, "invoke")?;
    advise(
        !allowed.contains(&false),
        "it denied a request that the only policy permits",
    )
}

fn of_mesh(input: &Input<'_>) -> Verdict {
    match input.deciders.policy.load(input.policies) {
        // The built-in decider refuses them, which another finding reports.
        Err(LoadError::Problems(_)) => Ok(()),
        Err(error) => Err(error.into()),
        Ok(set) => evaluate(input, &set, "invoke").map(drop),
    }
}
