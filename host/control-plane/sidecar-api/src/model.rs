//! Restricts the routing model and the feedback to a subset of the agents.

use bytes::Bytes;
use kgents_classifier::tables::{Examples, Head, Route, Sentences};
use kgents_classifier::{Report, Tables};
use kgents_directory::Agent;
use kgents_peer::items::ModelItem;
use kgents_routing::model::{ExcludedAgents, Overrides, TrainedModel};
use serde::Serialize;
use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, OnceLock};

/// One trained model.
pub(crate) struct Model {
    pub trained: Arc<TrainedModel>,
    /// The encoded fine-tuned embeddings.
    pub embeddings: Option<Bytes>,
    full_item: OnceLock<Option<Bytes>>,
}

impl Model {
    pub fn new(trained: Arc<TrainedModel>) -> Self {
        Self {
            embeddings: binary(&trained.model.tuned),
            trained,
            full_item: OnceLock::new(),
        }
    }

    /// Says how a view with the `visible` agents gets each route. Copies are trained as one agent,
    /// so the routes of a hidden agent go to its visible copy, unless a visible one has its own.
    pub fn routes_of<'a>(
        &self,
        agent: impl Fn(&str) -> Option<&'a Agent>,
        visible: &HashSet<Arc<str>>,
    ) -> Vec<Access<'a>> {
        let routes = &self.trained.model.tables.routes;
        let copies = LazyCell::new(|| {
            let mut all: Vec<&Agent> = visible.iter().filter_map(|name| agent(name)).collect();
            // The last one of each content stays in the map.
            all.sort_by(|a, b| b.rank_among_copies().cmp(&a.rank_among_copies()));
            let mut copies: HashMap<_, _> = all.iter().map(|one| (one.content(), *one)).collect();
            let own = routes
                .iter()
                .filter(|route| visible.contains(&*route.agent));
            for agent in own.filter_map(|route| agent(&route.agent)) {
                copies.remove(agent.content());
            }
            copies
        });
        let access = |route: &Route| {
            if visible.contains(&*route.agent) {
                return Some(Access::Whole);
            }
            let copy = *copies.get(agent(&route.agent)?.content())?;
            let has_skill = copy.card.skills.iter().any(|one| one.name == route.skill);
            has_skill.then_some(Access::OfCopy(copy))
        };
        let all = routes.iter().map(access);
        all.map(|access| access.unwrap_or(Access::Hidden)).collect()
    }

    /// Encodes the model with these routes. Subsets are not cached, since each may take megabytes.
    pub fn item(&self, routes: &[Access<'_>]) -> Option<Bytes> {
        let model = &self.trained.model;
        let encode = || {
            let report = Report {
                by_route: Vec::new(),
                ..model.report.clone()
            };
            let embed = |text: &str| model.vectors(text, None).plain;
            binary(&ModelItem {
                tables: tables(&model.tables, routes, embed),
                report: serde_json::to_string(&report).unwrap_or_default(),
                number: self.trained.number,
                base: self.trained.base.to_string(),
            })
        };
        if routes.iter().all(|access| matches!(access, Access::Whole)) {
            self.full_item.get_or_init(encode).clone()
        } else {
            encode()
        }
    }
}

/// How a view gets a route.
#[derive(Clone, Copy)]
pub(crate) enum Access<'a> {
    Hidden,
    Whole,
    /// Under the name of this copy of its agent, and with only the examples of the copy's card.
    OfCopy(&'a Agent),
}

impl Access<'_> {
    pub const fn is_hidden(&self) -> bool {
        matches!(self, Self::Hidden)
    }
}

impl Hash for Access<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        std::mem::discriminant(self).hash(hasher);
        if let Self::OfCopy(copy) = self {
            copy.name.hash(hasher);
        }
    }
}

/// `embed` is the untuned static encoder.
fn tables(all: &Tables, access: &[Access<'_>], embed: impl Fn(&str) -> Vec<f32>) -> Tables {
    let plain = &all.plain_examples;
    let width = (all.words.dimensions as usize).max(1);
    let mut vectors = plain.steps.chunks(width).zip(&plain.scales);
    let mut routes = Vec::new();
    let mut examples = Vec::new();
    for (route, access) in all.routes.iter().zip(access) {
        let own = vectors.by_ref().take(route.examples as usize);
        match access {
            Access::Hidden => examples.extend(own.map(|_| false)),
            Access::Whole => {
                examples.extend(own.map(|_| true));
                routes.push(route.clone());
            }
            Access::OfCopy(copy) => {
                let texts = copy.card.skills.iter().flat_map(|skill| &skill.examples);
                let texts: Vec<Vec<f32>> = texts.map(|text| embed(text)).collect();
                let on_card = own.map(|example| texts.iter().any(|text| is_same(example, text)));
                let on_card: Vec<bool> = on_card.collect();
                routes.push(Route {
                    agent: copy.name.clone(),
                    cluster: copy.cluster.to_string(),
                    skill: route.skill.clone(),
                    examples: on_card.iter().map(|is_kept| u32::from(*is_kept)).sum(),
                    is_taught: route.is_taught && on_card.iter().filter(|is| **is).count() > 1,
                });
                examples.extend(on_card);
            }
        }
    }
    let kept: Vec<bool> = access.iter().map(|access| !access.is_hidden()).collect();
    let head = |head: &Head| Head {
        dimensions: head.dimensions,
        weights: rows(&head.weights, &kept),
        biases: rows(&head.biases, &kept),
    };
    let vectors = |all: &Examples| Examples {
        steps: rows(&all.steps, &examples),
        scales: rows(&all.scales, &examples),
    };
    Tables {
        routes,
        words: head(&all.words),
        words_examples: vectors(&all.words_examples),
        plain_examples: vectors(&all.plain_examples),
        words_calibration: all.words_calibration.clone(),
        sentences: all.sentences.as_ref().map(|all| Sentences {
            head: head(&all.head),
            examples: vectors(&all.examples),
            calibration: all.calibration.clone(),
            mix: all.mix,
        }),
    }
}

/// Whether an example, as steps and their scale, is the quantized form of the unit vector `text`.
fn is_same((steps, scale): (&[i8], &f32), text: &[f32]) -> bool {
    let mut pairs = steps.iter().zip(text);
    steps.iter().any(|step| *step != 0)
        && pairs.all(|(step, value)| (f32::from(*step) * scale - value).abs() <= *scale)
}

/// Selects the rows of a matrix for which `keep` is true.
fn rows<T: Clone>(matrix: &[T], keep: &[bool]) -> Vec<T> {
    let width = matrix.len().checked_div(keep.len()).unwrap_or(0).max(1);
    let kept = matrix.chunks(width).zip(keep).filter(|(_, keep)| **keep);
    kept.flat_map(|(row, _)| row).cloned().collect()
}

/// Selects the overrides for the accepted agents, and only the feedback of the caller `svid`.
pub(crate) fn overrides(
    all: &Overrides,
    svid: &str,
    has_agent: impl Fn(&str) -> bool,
) -> Overrides {
    let mut subset = all.clone();
    let narrow = |by_text: &mut ExcludedAgents| {
        by_text.retain(|_, agents| {
            agents.retain(|agent| has_agent(agent));
            !agents.is_empty()
        });
    };
    narrow(&mut subset.refuted);
    narrow(&mut subset.by_files);
    subset.settled.retain(|_, agent| has_agent(agent));
    subset.own.retain(|_, feedback| {
        feedback.retain(|own| *own.who == *svid);
        !feedback.is_empty()
    });
    subset
}

/// Encodes a large item with postcard.
pub(crate) fn binary(value: &impl Serialize) -> Option<Bytes> {
    postcard::to_vec(value).ok().map(Bytes::from)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_classifier::tables::{Calibration, Logistic};
    use kgents_routing::model::Own;

    /// Builds tables in which agent `n` has `n` examples, and all its weights equal `n`.
    fn model(agents: &[i8]) -> Tables {
        let each = |times: fn(i8) -> i8| -> Vec<i8> {
            let repeated = |n: &i8| vec![*n; times(*n) as usize];
            agents.iter().flat_map(repeated).collect()
        };
        let floats = |numbers: Vec<i8>| numbers.into_iter().map(f32::from).collect();
        let route = |n: &i8| Route {
            agent: n.to_string(),
            cluster: String::new(),
            skill: String::new(),
            examples: *n as u32,
            is_taught: true,
        };
        let head = Head {
            dimensions: 2,
            weights: floats(each(|_| 2)),
            biases: floats(each(|_| 1)),
        };
        let examples = Examples {
            steps: each(|n| 2 * n),
            scales: floats(each(|n| n)),
        };
        let logistic = Logistic {
            intercept: 0.0,
            weights: Vec::new(),
        };
        let calibration = Calibration {
            in_scope: logistic.clone(),
            right: logistic,
        };
        Tables {
            routes: agents.iter().map(route).collect(),
            words: head.clone(),
            words_examples: examples.clone(),
            plain_examples: examples.clone(),
            words_calibration: calibration.clone(),
            sentences: Some(Sentences {
                head,
                examples,
                calibration,
                mix: 1.0,
            }),
        }
    }

    #[test]
    fn omitting_a_route_removes_its_weights_and_examples() {
        let access = [Access::Whole, Access::Whole, Access::Hidden, Access::Whole];
        let subset = tables(&model(&[1, 0, 2, 3]), &access, |_| Vec::new());
        assert_eq!(subset, model(&[1, 0, 3]));
    }

    #[test]
    fn overrides_name_only_known_agents_and_the_callers_own_feedback() {
        let of = |names: &[&str]| {
            let agents: Vec<Box<str>> = names.iter().map(|name| (*name).into()).collect();
            let by_name = || agents.iter().map(|name| (name.clone(), name.clone()));
            let own = |who: Box<str>| Own {
                who,
                agent: None,
                instead_of: None,
            };
            Overrides {
                refuted: [("text".into(), agents.clone())].into(),
                by_files: by_name().map(|(text, name)| (text, vec![name])).collect(),
                settled: by_name().collect(),
                own: by_name()
                    .map(|(text, name)| (text, vec![own(name)]))
                    .collect(),
                is_hashed: true,
            }
        };
        let subset = overrides(&of(&["a", "b"]), "a", |name| name == "a");
        assert_eq!(subset, of(&["a"]));
    }
}
