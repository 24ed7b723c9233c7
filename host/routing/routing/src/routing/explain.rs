//! Explains a decision: what each stage would decide alone, and what would change the result.
//! The router itself answers each of these queries, so an explanation cannot contradict the
//! decision.

use super::eligibility::SkippedAgent;
use super::pipeline::RUNGS;
use super::routed::method_name;
use super::{Routing, RoutingState, undecided};
use kgents_engine::deciders::router::{
    Candidate, Decision, Evidence, Method, Question, Rung, Step,
};
use kgents_exchange::ports::rounded;
use kgents_types::Failure;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Value, json};

/// The result of each routing stage, and what would change the decision.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct Explanation {
    /// The confidence threshold for choosing an agent, 0.0 to 1.0.
    accept: f64,
    /// All routing stages, in order.
    rungs: Vec<StageReport>,
    /// Changes that would lead to a different decision, one phrase each.
    otherwise: Vec<String>,
}

/// The result of one routing stage, evaluated alone.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[schemars(rename = "Rung")]
struct StageReport {
    /// Name of the stage, as in a decision's `method`.
    rung: &'static str,
    /// Whether this stage would have decided.
    decided: bool,
    /// A one-sentence summary.
    says: String,
    /// The stage's evidence; null if it has none. For debugging only: the fields differ by
    /// stage and may change with the router.
    evidence: Value,
}

/// The stage that weighs the agents of other clusters.
pub(super) const FEDERATED: &str = "federated";

impl Explanation {
    /// With that stage, before the fallback.
    pub(super) fn with_federated(mut self, decided: bool, says: &str, remote: &Decision) -> Self {
        if decided {
            self.rungs
                .iter_mut()
                .for_each(|stage| stage.decided = false);
            self.otherwise = vec!["a local match above `thresholds.prefer_local`, or above the remote score times `thresholds.locality_penalty`: it would stay in this cluster".to_owned()];
        }
        let mut evidence = json!(remote);
        round(&mut evidence);
        let stage = StageReport {
            rung: FEDERATED,
            decided,
            says: says.to_owned(),
            evidence,
        };
        self.rungs.insert(self.rungs.len().saturating_sub(1), stage);
        self
    }
}

impl Routing {
    /// Explains a decision for which every rung's evidence was gathered; `passed` is whom
    /// the words name in vain.
    pub(super) fn explain(
        &self,
        state: &RoutingState,
        decision: &Decision,
        passed: Option<&SkippedAgent>,
    ) -> Result<Explanation, Failure> {
        let question = self.question(state);
        let rungs = RUNGS.map(|rung| self.stage_report(&question, state, rung));
        let mut rungs = rungs.into_iter().collect::<Result<Vec<StageReport>, _>>()?;
        // Not sure enough to leave a conversation is overruled by a rung further on.
        let by = method_name(decision);
        for before in rungs.iter_mut().take_while(|report| report.rung != by) {
            before.decided = false;
        }
        let is_nobody = no_evidence_reason(&state.evidence, Rung::Exact).is_some();
        if let Some((exact, passed)) = rungs.first_mut().zip(passed.filter(|_| is_nobody)) {
            exact.says.clone_from(&passed.why);
        }
        Ok(Explanation {
            accept: rounded(state.asked.accept),
            rungs,
            otherwise: self.otherwise(&question, state, decision)?,
        })
    }

    fn stage_report(
        &self,
        question: &Question,
        state: &RoutingState,
        rung: Rung,
    ) -> Result<StageReport, Failure> {
        let all = &state.evidence;
        let mut evidence = empty_evidence();
        // Which agents share the words as a name counts for every rung.
        evidence.exact.clone_from(&all.exact);
        match rung {
            Rung::Exact => {}
            Rung::Rule => evidence.rule.clone_from(&all.rule),
            // Whoever has it keeps it, unless those below are sure of somebody else.
            Rung::Conversation => {
                evidence = Evidence {
                    rule: Some(None),
                    ..all.clone()
                }
            }
            Rung::Cache => evidence.cache.clone_from(&all.cache),
            Rung::Similar => evidence.similar.clone_from(&all.similar),
            Rung::Classifier => evidence.classifier.clone_from(&all.classifier),
            Rung::Search => evidence.search.clone_from(&all.search),
            Rung::Fallback => evidence.fallback.clone_from(&all.fallback),
        }
        let decision = self.decision(question, &evidence)?;
        let by_name = decision.method == Method::Exact;
        let is_its_own = (rung == Rung::Exact) == by_name;
        let mut decided = match rung {
            Rung::Fallback => decision.agent.is_some() && is_its_own,
            Rung::Conversation => decision.method == Method::Conversation,
            _ => !decision.fallback && is_its_own,
        };
        let mut overruled = "";
        if rung == Rung::Search && decided {
            // The search does not overrule the classifier on whom that was taught.
            evidence.classifier.clone_from(&all.classifier);
            decided = !self.decision(question, &evidence)?.fallback;
            if !decided {
                overruled = "; the classifier, which knows it by examples, is not sure";
            }
        }
        let says = match no_evidence_reason(all, rung).filter(|_| !decided) {
            Some(_) if rung == Rung::Classifier && state.learnt.is_none() => {
                "nothing is learnt from the cards yet".to_owned()
            }
            Some(_) if rung == Rung::Classifier && state.asked.is_model_stale => {
                "the classifier is being trained on a new or changed card".to_owned()
            }
            Some(silent) => silent.to_owned(),
            None if by_name && rung != Rung::Exact => "the name had decided".to_owned(),
            None if rung == Rung::Similar && !decided => unlike(all),
            None => format!("{}{overruled}", decision.reason),
        };
        Ok(StageReport {
            rung: rung_name(rung),
            decided,
            says,
            evidence: evidence_json(all, rung),
        })
    }

    /// What would have changed the answer.
    fn otherwise(
        &self,
        question: &Question,
        state: &RoutingState,
        decision: &Decision,
    ) -> Result<Vec<String>, Failure> {
        // Whoever was chosen, its successor answers.
        let chosen = state.chosen(decision);
        let (decision, _) = self.responder(decision.clone(), state)?;
        let mut otherwise = Vec::new();
        let remembered = matches!(
            decision.method,
            Method::Rule | Method::Cache | Method::Similar | Method::Conversation
        );
        if remembered {
            let anew = Evidence {
                rule: Some(None),
                conversation: Some(None),
                cache: Some(None),
                similar: Some(None),
                ..state.evidence.clone()
            };
            let without = match decision.method {
                Method::Rule => "without the rule",
                _ => "decided anew",
            };
            let (anew, _) = self.responder(self.decision(question, &anew)?, state)?;
            otherwise.push(format!("{without}, it would be {}", by_whom(&anew)));
        }
        match (&decision.agent, decision.method) {
            (Some(_), Method::Exact) => {
                otherwise.push("other words: then what they mean decides".to_owned());
            }
            (Some(agent), _) if !decision.fallback => {
                if !matches!(decision.method, Method::Rule | Method::Conversation) {
                    let sure = rounded(self.surest(question, state, &decision)?);
                    otherwise.push(format!(
                        "`thresholds.accept` above {sure}: it would refuse `{agent}`"
                    ));
                }
                if let Some(old) = chosen.filter(|chosen| chosen != agent) {
                    otherwise.push(format!(
                        "without `{agent}`, it is for the deprecated `{old}`"
                    ));
                } else if let Some(next) = decision.alternatives.first() {
                    let next_sure = rounded(next.confidence);
                    otherwise.push(format!(
                        "without `{agent}`, `{}` came next at {next_sure}",
                        next.agent
                    ));
                }
            }
            _ => {
                if let Some(near) = decision.alternatives.first() {
                    let near_sure = rounded(near.confidence);
                    otherwise.push(format!(
                        "`thresholds.accept` at {near_sure} or below: it would take `{}`",
                        near.agent
                    ));
                }
                otherwise.push(
                    "an example in these words: on the card of whoever should answer, or by \
                     `kgents router feedback ID --wrong --should-be AGENT`"
                        .to_owned(),
                );
            }
        }
        Ok(otherwise)
    }

    /// The highest threshold at which the same agent answers: a rung further on may be surer
    /// than the first that decides.
    fn surest(
        &self,
        question: &Question,
        state: &RoutingState,
        first: &Decision,
    ) -> Result<f32, Failure> {
        let (mut question, mut sure) = (question.clone(), first.confidence);
        for _ in RUNGS {
            question.accept = sure.next_up();
            let (next, _) = self.responder(self.decision(&question, &state.evidence)?, state)?;
            if next.agent != first.agent || next.confidence <= sure {
                break;
            }
            sure = next.confidence;
        }
        Ok(sure)
    }

    fn decision(&self, question: &Question, evidence: &Evidence) -> Result<Decision, Failure> {
        match self.step(question, evidence)? {
            Step::Decided(decision) => Ok(decision),
            Step::Need(_) => Err(undecided()),
        }
    }
}

/// Evidence in which every stage found nothing.
pub(super) fn empty_evidence() -> Evidence {
    Evidence {
        exact: Some(Vec::new()),
        rule: Some(None),
        conversation: Some(None),
        cache: Some(None),
        similar: Some(None),
        classifier: Some(None),
        search: Some(kgents_engine::deciders::router::Found {
            candidates: Vec::new(),
            encoder: None,
        }),
        fallback: Some(None),
    }
}

/// Whether a candidate has no score at all, as `l-gent` has where the search missed it.
fn is_unscored(candidate: &Candidate) -> bool {
    candidate.lexical == 0.0 && candidate.vector.is_none_or(|cosine| cosine == 0.0)
}

/// What is to be said of a rung that has nothing to say.
fn no_evidence_reason(all: &Evidence, rung: Rung) -> Option<&'static str> {
    let is_silent = |is_empty: bool, says| is_empty.then_some(says);
    match rung {
        Rung::Exact => is_silent(
            all.exact.as_ref().is_none_or(Vec::is_empty),
            "no agent, alias or skill is called that, and no operator's example settles it",
        ),
        Rung::Rule => is_silent(
            all.rule.as_ref().is_none_or(Option::is_none),
            "no rule leads it anywhere that this caller may go",
        ),
        Rung::Conversation => is_silent(
            all.conversation.as_ref().is_none_or(Option::is_none),
            "no conversation, or nobody who has it",
        ),
        Rung::Cache => is_silent(
            all.cache.as_ref().is_none_or(Option::is_none),
            "not decided before",
        ),
        Rung::Similar => is_silent(
            all.similar.as_ref().is_none_or(Option::is_none),
            "no paraphrase of what was decided before",
        ),
        Rung::Classifier => is_silent(
            all.classifier.as_ref().is_none_or(Option::is_none),
            "nothing that was learnt from the cards comes near",
        ),
        Rung::Search => is_silent(
            all.search
                .as_ref()
                .is_none_or(|found| found.candidates.iter().all(is_unscored)),
            "no skill has a word or a meaning in common with it",
        ),
        Rung::Fallback => is_silent(
            all.fallback.as_ref().is_none_or(Option::is_none),
            "no fallback is configured for this caller",
        ),
    }
}

/// Why the nearest decided text did not decide.
fn unlike(all: &Evidence) -> String {
    let Some(near) = all.similar.iter().flatten().next() else {
        return String::new();
    };
    format!(
        "the nearest question before went to `{}`: cosine {:.2} of {:.2}, and {:.2} of {:.2} \
         that this one goes there too",
        near.agent, near.cosine, near.cosine_min, near.probability, near.probability_min
    )
}

fn by_whom(decision: &Decision) -> String {
    let sure = rounded(decision.confidence);
    match &decision.agent {
        Some(agent) => format!("`{agent}` by {} at {sure}", method_name(decision)),
        None => "nobody".to_owned(),
    }
}

/// A rung's evidence as JSON, numbers to four digits.
fn evidence_json(all: &Evidence, rung: Rung) -> Value {
    let evidence = match rung {
        Rung::Exact => serde_json::to_value(&all.exact),
        Rung::Rule => serde_json::to_value(&all.rule),
        Rung::Conversation => serde_json::to_value(&all.conversation),
        Rung::Cache => serde_json::to_value(&all.cache),
        Rung::Similar => serde_json::to_value(&all.similar),
        Rung::Classifier => serde_json::to_value(&all.classifier),
        Rung::Search => serde_json::to_value(&all.search),
        Rung::Fallback => serde_json::to_value(&all.fallback),
    };
    let mut evidence = evidence.unwrap_or_default();
    round(&mut evidence);
    // A name of the contract, where Rust's is capitalised.
    if let Some(Value::String(tier)) = evidence.get_mut("tier") {
        tier.make_ascii_lowercase();
    }
    evidence
}

fn round(value: &mut Value) {
    match value {
        Value::Number(number) => {
            let digits = number.as_f64().filter(|_| number.is_f64());
            if let Some(digits) = digits {
                *value = json!((digits * 10_000.0).round() / 10_000.0);
            }
        }
        Value::Array(values) => values.iter_mut().for_each(round),
        Value::Object(members) => members.values_mut().for_each(round),
        Value::Null | Value::Bool(_) | Value::String(_) => {}
    }
}

const fn rung_name(rung: Rung) -> &'static str {
    match rung {
        Rung::Exact => "exact",
        Rung::Rule => "rule",
        Rung::Conversation => "conversation",
        Rung::Cache => "cache",
        Rung::Similar => "similar",
        Rung::Classifier => "classifier",
        Rung::Search => "search",
        Rung::Fallback => "fallback",
    }
}
