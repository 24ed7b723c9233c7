//! Finds examples that are closer to another agent's card and files than to their own agent's.
//!
//! The router gives the bounds of the comparison. It weighs a caller's conflicting examples, and caps
//! a card's examples on another agent's topic. Operators' example files are never capped.

use super::author_weights::AuthoredLine;
use kgents_classifier_training::Table;
use kgents_engine::deciders::router::{Bounds, Intrusion};
use kgents_engine::{Error, Router};
use kgents_routing::route_cache::QuantizedVector;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Maximum number of a skill's examples to compare a line with; enough to represent its topic.
const COMPARED_MAX: usize = 32;
/// Maximum number of a card's flooding lines that its other lines are compared with.
const FLOODED_MAX: usize = 256;

/// Encodes a text; `None` if it has no known word.
type Encode = dyn Fn(&str) -> Option<QuantizedVector>;

/// An agent's training lines.
pub(super) struct AgentLines<'a> {
    /// Whether it is built in. Built-in agents never suppress another card's lines.
    pub(super) is_builtin: bool,
    /// Its skills.
    pub(super) routes: Vec<RouteLines<'a>>,
}

impl AgentLines<'_> {
    fn lines(&self) -> impl Iterator<Item = &AuthoredLine> {
        self.routes.iter().flat_map(|route| route.lines.iter())
    }

    /// Returns the normalised examples from its card and files.
    fn examples(&self) -> HashSet<&str> {
        let examples = self.lines().filter(|example| !example.author.is_caller());
        examples.map(|example| example.normal.as_str()).collect()
    }
}

/// A route's training lines.
pub(super) struct RouteLines<'a> {
    /// The skill's name, description and tags.
    pub(super) about: String,
    /// The examples.
    pub(super) lines: &'a mut [AuthoredLine],
}

impl RouteLines<'_> {
    /// Yields the examples from cards and files.
    fn examples(&self) -> impl Iterator<Item = &str> {
        let examples = self
            .lines
            .iter()
            .filter(|example| !example.author.is_caller());
        examples.map(|example| example.text.as_str())
    }

    /// Yields an even sample of those examples, and the description.
    fn documents(&self) -> impl Iterator<Item = &str> {
        let every = self.examples().count().div_ceil(COMPARED_MAX).max(1);
        self.examples().step_by(every).chain([self.about.as_str()])
    }
}

/// The vectors of an agent's card and files.
struct AgentProfile {
    /// Whether it is built in.
    is_builtin: bool,
    /// Its routes' descriptions.
    about: Vec<QuantizedVector>,
    /// All its descriptions as one text.
    described: Option<QuantizedVector>,
    /// Descriptions and examples that lines are compared with.
    texts: Vec<QuantizedVector>,
    /// All its examples, normalised.
    examples: HashSet<String>,
}

impl AgentProfile {
    fn of(agent: &AgentLines<'_>, encode: &Encode) -> Self {
        let routes = &agent.routes;
        let about: Vec<&str> = routes.iter().map(|route| route.about.as_str()).collect();
        let texts = routes.iter().flat_map(|route| route.documents());
        let examples = agent.examples().into_iter();
        Self {
            is_builtin: agent.is_builtin,
            described: encode(&about.join(". ")),
            texts: texts.filter_map(encode).collect(),
            examples: examples.map(str::to_owned).collect(),
            about: about.into_iter().filter_map(encode).collect(),
        }
    }
}

/// Marks callers' lines that conflict with another agent, and suppresses cards' excess lines on other
/// agents' topics. `is_data_set` exempts the cards, for a training set that an operator supplies.
pub(super) fn find_conflicts(
    router: &Router,
    agents: &mut [AgentLines<'_>],
    is_data_set: bool,
) -> Result<(), Error> {
    let needs_conflict_check = if is_data_set {
        vec![false; agents.len()]
    } else {
        needs_conflict_check(agents)
    };
    let is_caller = |example: &AuthoredLine| example.author.is_caller();
    let has_callers = agents.iter().flat_map(AgentLines::lines).any(is_caller);
    if !needs_conflict_check.contains(&true) && !has_callers {
        return Ok(());
    }
    // The built-in table always loads in a build that passed its tests.
    let Ok(table) = Table::shipped() else {
        return Ok(());
    };
    let bounds = router.topic_bounds()?;
    // Most texts are encoded twice: for their agent's profile, and as a possible conflict.
    let known: RefCell<HashMap<String, Option<QuantizedVector>>> = RefCell::default();
    let encode = move |text: &str| {
        let mut known = known.borrow_mut();
        let steps = known.entry(text.to_owned());
        steps
            .or_insert_with(|| QuantizedVector::of(&table.encode(text)))
            .clone()
    };
    let all: Vec<AgentProfile> = agents
        .iter()
        .map(|agent| AgentProfile::of(agent, &encode))
        .collect();
    for (own_index, (agent, needs_check)) in agents.iter_mut().zip(needs_conflict_check).enumerate()
    {
        let routes = agent.routes.iter_mut();
        let lines = routes.flat_map(|route| route.lines.iter_mut());
        for example in lines.filter(|example| example.author.is_caller()) {
            example.against =
                encode(&example.text).and_then(|line| against(&line, own_index, &all, bounds));
        }
        if needs_check {
            suppress_foreign_lines(router, &mut agent.routes, own_index, &all, &encode, bounds)?;
        }
    }
    Ok(())
}

/// Returns for each agent whether its card needs checking: it has more examples than some other
/// agent, or shares one with another agent.
fn needs_conflict_check(agents: &[AgentLines<'_>]) -> Vec<bool> {
    let examples: Vec<HashSet<&str>> = agents.iter().map(AgentLines::examples).collect();
    let mut owners: HashMap<&str, usize> = HashMap::new();
    let mut fewest = usize::MAX;
    for (_, examples) in agents
        .iter()
        .zip(&examples)
        .filter(|(one, _)| !one.is_builtin)
    {
        fewest = fewest.min(examples.len().max(1));
        for text in examples {
            *owners.entry(text).or_default() += 1;
        }
    }
    let is_shared = |text: &&str| owners.get(*text).is_some_and(|count| *count > 1);
    let needs_check = |(agent, examples): (&AgentLines<'_>, &HashSet<&str>)| {
        !agent.is_builtin && (examples.len() > fewest || examples.iter().any(is_shared))
    };
    agents.iter().zip(&examples).map(needs_check).collect()
}

/// Returns the agent whose card and files are nearest to a line, unless that is its own agent.
fn against(
    line: &QuantizedVector,
    own_index: usize,
    all: &[AgentProfile],
    bounds: Bounds,
) -> Option<usize> {
    let nearest = |agent: &AgentProfile| cosine_max(line, &agent.texts).max(bounds.same_topic_min);
    let mut best_cosine = all.get(own_index).map_or(bounds.same_topic_min, nearest);
    let mut found = None;
    for (at, agent) in all.iter().enumerate().filter(|(at, _)| *at != own_index) {
        let cosine = nearest(agent);
        if cosine > best_cosine {
            found = Some(at);
            best_cosine = cosine;
        }
    }
    found
}

/// Limits a card's lines on each other agent's topic.
fn suppress_foreign_lines(
    router: &Router,
    routes: &mut [RouteLines<'_>],
    own_index: usize,
    all: &[AgentProfile],
    encode: &Encode,
    bounds: Bounds,
) -> Result<(), Error> {
    let about = all
        .get(own_index)
        .map_or(&[] as &[QuantizedVector], |profile| &profile.about);
    // For each other agent, the lines on its topic with their indexes in `foreign`.
    let mut claims: BTreeMap<usize, (Vec<usize>, Vec<Intrusion>)> = BTreeMap::new();
    let mut foreign: Vec<(&mut AuthoredLine, QuantizedVector)> = Vec::new();
    let lines = routes.iter_mut().flat_map(|route| route.lines.iter_mut());
    for example in lines.filter(|example| example.author.is_card()) {
        let Some(line) = encode(&example.text) else {
            continue;
        };
        // A negative cosine counts as unrelated, not as evidence against the line.
        let fits = cosine_max(&line, about).max(0.0);
        if fits >= bounds.same_topic_min {
            continue;
        }
        if let Some((other, intrusion)) = claimant(example, &line, fits, own_index, all, bounds) {
            let (indexes, intrusions) = claims.entry(other).or_default();
            indexes.push(foreign.len());
            intrusions.push(intrusion);
        }
        foreign.push((example, line));
    }
    let mut floods: Vec<usize> = Vec::new();
    for (other, (indexes, intrusions)) in claims {
        let examples = all.get(other).map_or(0, |other| other.examples.len());
        let rulings =
            router.cap_intrusions(&intrusions, u32::try_from(examples).unwrap_or(u32::MAX))?;
        let mut flood = Vec::new();
        for ((at, intrusion), ruling) in indexes.into_iter().zip(intrusions).zip(rulings) {
            if let Some((example, _)) = foreign.get_mut(at) {
                example.is_suppressed |= ruling.is_dropped;
            }
            if ruling.is_flood {
                flood.push((at, intrusion.cosine));
            }
        }
        // The sample below then spans the flood's cosines.
        flood.sort_by(|(_, one), (_, other)| one.total_cmp(other));
        floods.extend(flood.into_iter().map(|(at, _)| at));
    }
    // Some paraphrases of flooding lines are closer to a third agent, or to none, and so were
    // missed above.
    let sample = floods
        .iter()
        .step_by(floods.len().div_ceil(FLOODED_MAX).max(1));
    let sample: Vec<QuantizedVector> = sample
        .filter_map(|at| Some(foreign.get(*at)?.1.clone()))
        .collect();
    let floods: HashSet<usize> = floods.into_iter().collect();
    for (at, (example, line)) in foreign.into_iter().enumerate() {
        example.is_suppressed |=
            !floods.contains(&at) && cosine_max(&line, &sample) >= bounds.paraphrase_min;
    }
    Ok(())
}

/// Finds the other agent whose card and files are nearest to an example, whose vector is `line`.
/// `fits` is its cosine with its own card's descriptions.
fn claimant(
    example: &AuthoredLine,
    line: &QuantizedVector,
    fits: f32,
    own_index: usize,
    all: &[AgentProfile],
    bounds: Bounds,
) -> Option<(usize, Intrusion)> {
    let mut found = None;
    let mut best_cosine = bounds.same_topic_min;
    for (at, other) in all.iter().enumerate() {
        let described = other.described.as_ref();
        let margin = described.map_or(0.0, |described| described.cosine(line)) - fits;
        // This cheap test rules out most agents before the comparison text by text.
        if at == own_index || other.is_builtin || margin < bounds.margin_min {
            continue;
        }
        let cosine = cosine_max(line, &other.texts);
        if cosine > best_cosine {
            let is_copy = other.examples.contains(&example.normal);
            found = Some((
                at,
                Intrusion {
                    cosine,
                    margin,
                    is_copy,
                },
            ));
            best_cosine = cosine;
        }
    }
    found
}

/// Returns a line's highest cosine with any of `texts`; -1.0 if there are none.
fn cosine_max(line: &QuantizedVector, texts: &[QuantizedVector]) -> f32 {
    let cosines = texts.iter().map(|text| text.cosine(line));
    cosines.fold(-1.0, f32::max)
}
