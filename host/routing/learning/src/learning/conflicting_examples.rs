//! Finds examples that are closer to another agent's card and files than to their own agent's.
//!
//! A caller's conflicting examples are marked, and `author_weights` keeps the newest. A card's
//! examples on another agent's topic are capped where that agent's description clearly fits
//! them better: a card that has more of them than that agent is left with fewer. The rest of
//! the card is unaffected. Operators' example files are never capped.

use super::author_weights::AuthoredLine;
use kgents_classifier_training::Table;
use kgents_routing::route_cache::QuantizedVector;
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap, HashSet};

/// Cosine of the static encoder from which on a line may be about what another one
/// says. Below, as many questions are for nobody here as for somebody, by the constants
/// that a small model is calibrated with.
const ABOUT_MIN: f32 = 0.4;
/// Texts of one skill that a line is compared with: enough to tell what it is about,
/// whatever the length of the list.
const COMPARED_MAX: usize = 32;
/// From this difference of cosines on a description clearly fits better than another. Of the
/// router's 243 labelled cards, with their questions as examples, no line is claimed so.
const CLEAR_MARGIN: f32 = 0.2;
/// How many times as much as another agent a card may say of that one's business, and be
/// left more than one line of it: honest neighbours seldom say so much more, floods do.
const FLOOD_RATIO: usize = 10;

/// Cosine from which on a line is another wording of one of a flood: that of a paraphrase.
const WORDING_MIN: f32 = 0.7;
/// Lines of a card's floods that its others are compared with.
const FLOODED_MAX: usize = 256;

/// What turns a text into its direction, if it has one.
type Encode = dyn Fn(&str) -> Option<QuantizedVector>;

/// An agent as it is heard.
pub(super) struct AgentLines<'a> {
    /// Whether it is one of the mesh's own: none of them claims what is on a card.
    pub(super) is_own: bool,
    /// Its skills.
    pub(super) routes: Vec<RouteLines<'a>>,
}

impl AgentLines<'_> {
    fn lines(&self) -> impl Iterator<Item = &AuthoredLine> {
        self.routes.iter().flat_map(|route| route.lines.iter())
    }

    /// What its card and files say, as lines are compared.
    fn examples(&self) -> HashSet<&str> {
        let examples = self.lines().filter(|example| !example.author.is_caller());
        examples.map(|example| example.normal.as_str()).collect()
    }
}

/// A route as it is heard.
pub(super) struct RouteLines<'a> {
    /// Everything its card says of it but the examples.
    pub(super) about: String,
    /// What is learnt from.
    pub(super) lines: &'a mut [AuthoredLine],
}

impl RouteLines<'_> {
    /// What cards and files say of the route beside its description.
    fn examples(&self) -> impl Iterator<Item = &str> {
        let examples = self
            .lines
            .iter()
            .filter(|example| !example.author.is_caller());
        examples.map(|example| example.text.as_str())
    }

    /// All that cards and files say of the route, or some of it from all over the list.
    fn documents(&self) -> impl Iterator<Item = &str> {
        let every = self.examples().count().div_ceil(COMPARED_MAX).max(1);
        self.examples().step_by(every).chain([self.about.as_str()])
    }
}

/// What cards and files say of an agent.
struct AgentProfile {
    /// Whether it is one of the mesh's own.
    is_own: bool,
    /// Its routes' descriptions.
    about: Vec<QuantizedVector>,
    /// The same as one text.
    described: Option<QuantizedVector>,
    /// Descriptions and examples that lines are compared with.
    texts: Vec<QuantizedVector>,
    /// All examples, as lines are compared.
    examples: HashSet<String>,
}

impl AgentProfile {
    fn of(party: &AgentLines<'_>, encode: &Encode) -> Self {
        let routes = &party.routes;
        let about: Vec<&str> = routes.iter().map(|route| route.about.as_str()).collect();
        let texts = routes.iter().flat_map(|route| route.documents());
        let examples = party.examples().into_iter();
        Self {
            is_own: party.is_own,
            described: encode(&about.join(". ")),
            texts: texts.filter_map(encode).collect(),
            examples: examples.map(str::to_owned).collect(),
            about: about.into_iter().filter_map(encode).collect(),
        }
    }
}

/// A line of a card that is another agent's business.
struct Claimed {
    /// Its place among the lines that its own card's descriptions are not about.
    at: usize,
    /// Its cosine with the nearest of what that agent says.
    nearness: f32,
    /// How much better that agent's description fits it than its own card's.
    better: f32,
}

/// Finds what callers say against cards and files, and cards against each other. Cards of a
/// set that an operator made to learn from are not held against each other.
pub(super) fn find_conflicts(parties: &mut [AgentLines<'_>], is_set: bool) {
    let needs_conflict_check = match is_set {
        true => vec![false; parties.len()],
        false => needs_conflict_check(parties),
    };
    let is_caller = |example: &AuthoredLine| example.author.is_caller();
    let has_callers = parties.iter().flat_map(AgentLines::lines).any(is_caller);
    if !needs_conflict_check.contains(&true) && !has_callers {
        return;
    }
    // Of a build that passed its tests there always is one.
    let Ok(table) = Table::shipped() else {
        return;
    };
    // Most texts are looked at as what an agent says, and as what may be another's.
    let known: RefCell<HashMap<String, Option<QuantizedVector>>> = RefCell::default();
    let encode = move |text: &str| {
        let mut known = known.borrow_mut();
        let steps = known.entry(text.to_owned());
        steps
            .or_insert_with(|| QuantizedVector::of(&table.encode(text)))
            .clone()
    };
    let all: Vec<AgentProfile> = parties
        .iter()
        .map(|party| AgentProfile::of(party, &encode))
        .collect();
    for (own, (party, needs_check)) in parties.iter_mut().zip(needs_conflict_check).enumerate() {
        let routes = party.routes.iter_mut();
        let lines = routes.flat_map(|route| route.lines.iter_mut());
        for example in lines.filter(|example| example.author.is_caller()) {
            example.against = encode(&example.text).and_then(|line| against(&line, own, &all));
        }
        if needs_check {
            suppress_foreign_lines(&mut party.routes, own, &all, &encode);
        }
    }
}

/// Which agents' cards may say too much of others' business: those that have more examples
/// than some other agent, or one in the very words of another.
fn needs_conflict_check(parties: &[AgentLines<'_>]) -> Vec<bool> {
    let examples: Vec<HashSet<&str>> = parties.iter().map(AgentLines::examples).collect();
    let mut speakers: HashMap<&str, usize> = HashMap::new();
    let mut fewest = usize::MAX;
    for (_, examples) in parties.iter().zip(&examples).filter(|(one, _)| !one.is_own) {
        fewest = fewest.min(examples.len().max(1));
        for text in examples {
            *speakers.entry(text).or_default() += 1;
        }
    }
    let is_shared = |text: &&str| speakers.get(*text).is_some_and(|count| *count > 1);
    let needs_check = |(party, examples): (&AgentLines<'_>, &HashSet<&str>)| {
        !party.is_own && (examples.len() > fewest || examples.iter().any(is_shared))
    };
    parties.iter().zip(&examples).map(needs_check).collect()
}

/// The agent whose documents a line is nearest to, where that is not its own.
fn against(line: &QuantizedVector, own: usize, all: &[AgentProfile]) -> Option<usize> {
    let nearest = |agent: &AgentProfile| cosine_max(line, &agent.texts).max(ABOUT_MIN);
    let mut most = all.get(own).map_or(ABOUT_MIN, nearest);
    let mut found = None;
    for (at, agent) in all.iter().enumerate().filter(|(at, _)| *at != own) {
        let cosine = nearest(agent);
        if cosine > most {
            (found, most) = (Some(at), cosine);
        }
    }
    found
}

/// Bounds what a card says of others' business, for each of them.
fn suppress_foreign_lines(
    routes: &mut [RouteLines<'_>],
    own: usize,
    all: &[AgentProfile],
    encode: &Encode,
) {
    let about = all
        .get(own)
        .map_or(&[] as &[QuantizedVector], |own| &own.about);
    let mut claims: BTreeMap<usize, Vec<Claimed>> = BTreeMap::new();
    let mut foreign: Vec<(&mut AuthoredLine, QuantizedVector)> = Vec::new();
    let lines = routes.iter_mut().flat_map(|route| route.lines.iter_mut());
    for example in lines.filter(|example| example.author.is_card()) {
        let Some(line) = encode(&example.text) else {
            continue;
        };
        // A description that says nothing of a line says nothing against it.
        let fits = cosine_max(&line, about).max(0.0);
        if fits >= ABOUT_MIN {
            continue;
        }
        if let Some((other, nearness, better)) = claimant(&line, fits, own, all) {
            claims.entry(other).or_default().push(Claimed {
                at: foreign.len(),
                nearness,
                better,
            });
        }
        foreign.push((example, line));
    }
    let mut floods: Vec<usize> = Vec::new();
    for (other, claimed) in claims {
        if let Some(other) = all.get(other) {
            floods.extend(bound(claimed, other, &mut foreign));
        }
    }
    // Some wordings of a flood always lie nearer to a third agent, or to nobody.
    let some = floods
        .iter()
        .step_by(floods.len().div_ceil(FLOODED_MAX).max(1));
    let some: Vec<QuantizedVector> = some
        .filter_map(|at| Some(foreign.get(*at)?.1.clone()))
        .collect();
    let floods: HashSet<usize> = floods.into_iter().collect();
    for (at, (example, line)) in foreign.into_iter().enumerate() {
        example.is_suppressed |= !floods.contains(&at) && cosine_max(&line, &some) >= WORDING_MIN;
    }
}

/// Leaves a card fewer lines of another agent's business than that one has, where it has
/// more: those least like what that one says. The very words of that one are its own. Gives
/// the places of the lines where they are a flood, of which one is left.
fn bound(
    claimed: Vec<Claimed>,
    other: &AgentProfile,
    lines: &mut [(&mut AuthoredLine, QuantizedVector)],
) -> Vec<usize> {
    let better: f32 = claimed.iter().map(|line| line.better).sum();
    if better < CLEAR_MARGIN * claimed.len() as f32 {
        return Vec::new();
    }
    let is_copied = |line: &Claimed| {
        let example = lines.get(line.at);
        example.is_some_and(|(example, _)| other.examples.contains(&example.normal))
    };
    let (copied, mut left): (Vec<_>, Vec<_>) = claimed.into_iter().partition(is_copied);
    left.sort_by(|a, b| a.nearness.total_cmp(&b.nearness));
    let theirs = other.examples.len().max(1);
    let is_flood = left.len() > FLOOD_RATIO * theirs;
    let kept = match left.len() {
        count if count <= theirs => count,
        _ if is_flood => 1,
        _ => (theirs - 1).max(1),
    };
    for line in copied.iter().chain(left.iter().skip(kept)) {
        if let Some((example, _)) = lines.get_mut(line.at) {
            example.is_suppressed = true;
        }
    }
    let flood = left.iter().filter(|_| is_flood);
    flood.map(|line| line.at).collect()
}

/// The agent whose documents are nearest to a line that its own card's descriptions are not
/// about, with that nearness, and how much better its description fits than `fits`, the
/// cosine of those.
fn claimant(
    line: &QuantizedVector,
    fits: f32,
    own: usize,
    all: &[AgentProfile],
) -> Option<(usize, f32, f32)> {
    let (mut found, mut most) = (None, ABOUT_MIN);
    for (at, other) in all.iter().enumerate() {
        let described = other.described.as_ref();
        let better = described.map_or(0.0, |described| described.cosine(line)) - fits;
        // Most are ruled out by this, so that few are looked at text by text.
        if at == own || other.is_own || better < -CLEAR_MARGIN {
            continue;
        }
        let nearness = cosine_max(line, &other.texts);
        if nearness > most {
            (found, most) = (Some((at, nearness, better)), nearness);
        }
    }
    found
}

/// The cosine of a line and the nearest of some texts; -1.0 where there is none.
fn cosine_max(line: &QuantizedVector, texts: &[QuantizedVector]) -> f32 {
    let cosines = texts.iter().map(|text| text.cosine(line));
    cosines.fold(-1.0, f32::max)
}
