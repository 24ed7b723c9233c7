//! Explains a decision: what each stage would decide alone, and what would change the result.
//! The router itself answers each of these queries, so an explanation cannot contradict the
//! decision.

use super::eligibility::SkippedAgent;
use super::history_record::scored;
use super::method::method_name;
use super::state::STAGES;
use super::{Routing, RoutingState, router_failed, undecided};
use kgents_engine::deciders::router::{Decision, Evidence, Method, Question, Rung, Step};
use kgents_ports::rounded;
use kgents_types::Failure;
use kgents_types::audit::RoutingMethod;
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
    /// Name of the stage, as in a decision's `method`; or `steering`, which chooses among
    /// equivalent agents and is listed only if the chosen one has failures or pheromones.
    rung: &'static str,
    /// Whether this stage would have decided.
    decided: bool,
    /// A one-sentence summary.
    says: String,
    /// The stage's evidence; null if it has none. For debugging only: the fields differ by
    /// stage and may change with the router.
    evidence: Value,
}

impl Explanation {
    /// The summary and the evidence of each stage.
    pub(super) fn stages_mut(&mut self) -> impl Iterator<Item = (&mut String, &mut Value)> {
        let stages = self.rungs.iter_mut();
        stages.map(|stage| (&mut stage.says, &mut stage.evidence))
    }

    /// Appends the step that follows the stages. `replaced` is the agent that they chose, if another
    /// takes over.
    pub(super) fn add_steering(&mut self, says: &str, replaced: Option<&str>) {
        if let Some(agent) = replaced {
            self.otherwise = vec![format!(
                "without failures and pheromones: routed to `{agent}`"
            )];
        }
        self.rungs.push(StageReport {
            rung: "steering",
            decided: replaced.is_some(),
            says: says.to_owned(),
            evidence: Value::Null,
        });
    }

    /// Inserts the federated stage before the fallback. `joint` is the decision among all clusters.
    pub(super) fn with_federated(mut self, decided: bool, says: &str, joint: &Decision) -> Self {
        if decided {
            self.rungs
                .iter_mut()
                .for_each(|stage| stage.decided = false);
            self.otherwise = vec![
                "with a local agent that does the same work: routed within this cluster".to_owned(),
            ];
        }
        let mut evidence = json!(joint);
        round(&mut evidence);
        let stage = StageReport {
            rung: RoutingMethod::Federated.label(),
            decided,
            says: says.to_owned(),
            evidence,
        };
        self.rungs.insert(self.rungs.len().saturating_sub(1), stage);
        self
    }
}

impl Routing {
    /// Explains a decision. The evidence of every stage must be present. `skipped` is an agent that
    /// the request names but cannot use.
    pub(super) fn explain(
        &self,
        state: &RoutingState,
        decision: &Decision,
        skipped: Option<&SkippedAgent>,
    ) -> Result<Explanation, Failure> {
        let question = self.question(state);
        let rungs = STAGES.map(|rung| self.stage_report(&question, state, rung));
        let mut rungs = rungs.into_iter().collect::<Result<Vec<StageReport>, _>>()?;
        // An earlier stage that would have decided alone was overruled, as by a conversation.
        let deciding_stage = method_name(decision);
        for before in rungs
            .iter_mut()
            .take_while(|report| report.rung != deciding_stage)
        {
            before.decided = false;
        }
        let has_no_exact_match = no_evidence_reason(&state.evidence, Rung::Exact).is_some();
        if let Some((exact, skipped)) = rungs
            .first_mut()
            .zip(skipped.filter(|_| has_no_exact_match))
        {
            exact.says.clone_from(&skipped.why);
        }
        Ok(Explanation {
            accept: rounded(state.input.accept),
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
        // Every stage needs to know which agents share the request as a name.
        evidence.exact.clone_from(&all.exact);
        match rung {
            Rung::Exact => {}
            Rung::Rule => evidence.rule.clone_from(&all.rule),
            // Whether a conversation continues depends on all later stages.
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
        let turn = state.turn.as_ref().filter(|_| rung == Rung::Conversation);
        let outcome = self
            .parts
            .router
            .decide_turn(question, &evidence, &state.context, turn);
        let decision = decision_of(outcome.map_err(router_failed)?.step)?;
        let by_name = decision.method == Method::Exact;
        let is_this_stage = (rung == Rung::Exact) == by_name;
        let mut decided = match rung {
            Rung::Fallback => decision.agent.is_some() && is_this_stage,
            Rung::Conversation => decision.method == Method::Conversation,
            _ => !decision.fallback && is_this_stage,
        };
        let mut overruled = "";
        if rung == Rung::Search && decided {
            // The search cannot overrule the classifier for an agent trained on examples.
            evidence.classifier.clone_from(&all.classifier);
            decided = !self.decision(question, &evidence, state)?.fallback;
            if !decided {
                overruled =
                    "; overruled by the classifier, which was trained on this agent's examples";
            }
        }
        let says = match no_evidence_reason(all, rung).filter(|_| !decided) {
            Some(_) if rung == Rung::Classifier && state.trained.is_none() => {
                "the classifier is not trained yet".to_owned()
            }
            Some(_) if rung == Rung::Classifier && state.input.is_model_stale => {
                "the classifier is being trained on a new or changed card".to_owned()
            }
            Some(reason) => reason.to_owned(),
            None if by_name && rung != Rung::Exact => "skipped: an exact match decided".to_owned(),
            None if rung == Rung::Similar && !decided => dissimilar_reason(all),
            None => format!("{}{overruled}", decision.reason),
        };
        Ok(StageReport {
            rung: stage_name(rung),
            decided,
            says,
            evidence: evidence_json(all, rung),
        })
    }

    /// Lists the changes that would lead to a different decision.
    fn otherwise(
        &self,
        question: &Question,
        state: &RoutingState,
        decision: &Decision,
    ) -> Result<Vec<String>, Failure> {
        // Report the successor, if the chosen agent has one.
        let chosen = state.chosen(decision);
        let (decision, _) = self.responder(decision.clone(), state)?;
        let mut otherwise = Vec::new();
        let is_from_context = matches!(
            decision.method,
            Method::Rule | Method::Cache | Method::Similar | Method::Conversation
        );
        if is_from_context {
            let fresh = Evidence {
                rule: Some(None),
                conversation: Some(None),
                cache: Some(None),
                similar: Some(None),
                ..state.evidence.clone()
            };
            let without = match decision.method {
                Method::Rule => "without the rule",
                _ => "as a new request",
            };
            let (fresh, _) = self.responder(self.decision(question, &fresh, state)?, state)?;
            otherwise.push(format!("{without}: {}", describe(&fresh)));
        }
        match (&decision.agent, decision.method) {
            (Some(_), Method::Exact) => {
                otherwise
                    .push("with any other text: routed by meaning, not by exact match".to_owned());
            }
            (Some(agent), _) if !decision.fallback => {
                if !matches!(decision.method, Method::Rule | Method::Conversation) {
                    let confidence = rounded(self.highest_threshold(question, state, &decision)?);
                    otherwise.push(format!(
                        "with `thresholds.accept` above {confidence}: not routed to `{agent}`"
                    ));
                }
                if let Some(old) = chosen.filter(|chosen| chosen != agent) {
                    otherwise.push(format!(
                        "without `{agent}`: routed to the deprecated `{old}`"
                    ));
                } else if let Some(next) = decision.alternatives.first() {
                    let next_confidence = rounded(next.confidence);
                    otherwise.push(format!(
                        "without `{agent}`: the next best is `{}` at {next_confidence}",
                        next.agent
                    ));
                }
            }
            _ => {
                if let Some(near) = decision.alternatives.first() {
                    let near_confidence = rounded(near.confidence);
                    otherwise.push(format!(
                        "with `thresholds.accept` at {near_confidence} or below: routed to `{}`",
                        near.agent
                    ));
                }
                otherwise.push(
                    "with this text as an example: add it to the right agent's card, or run \
                     `kgents router feedback ID --wrong --should-be AGENT`"
                        .to_owned(),
                );
            }
        }
        Ok(otherwise)
    }

    /// Returns the highest threshold at which the same agent answers. A later stage may be more
    /// confident than the one that decided.
    fn highest_threshold(
        &self,
        question: &Question,
        state: &RoutingState,
        first: &Decision,
    ) -> Result<f32, Failure> {
        let mut question = question.clone();
        let mut confidence = first.confidence;
        for _ in STAGES {
            question.accept = confidence.next_up();
            let (next, _) = self.responder(
                decision_of(self.step_in_conversation(&question, state)?)?,
                state,
            )?;
            if next.agent != first.agent || next.confidence <= confidence {
                break;
            }
            confidence = next.confidence;
        }
        Ok(confidence)
    }

    fn decision(
        &self,
        question: &Question,
        evidence: &Evidence,
        state: &RoutingState,
    ) -> Result<Decision, Failure> {
        decision_of(self.step(question, evidence, &state.context)?)
    }
}

fn decision_of(step: Step) -> Result<Decision, Failure> {
    match step {
        Step::Decided(decision) => Ok(decision),
        Step::Need(_) => Err(undecided()),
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

/// Returns the message for a stage that found nothing; `None` if it has evidence.
fn no_evidence_reason(all: &Evidence, rung: Rung) -> Option<&'static str> {
    let if_empty = |is_empty: bool, reason| is_empty.then_some(reason);
    match rung {
        Rung::Exact => if_empty(
            all.exact.as_ref().is_none_or(Vec::is_empty),
            "the request matches no agent name, alias, skill id or operator's example",
        ),
        Rung::Rule => if_empty(
            all.rule.as_ref().is_none_or(Option::is_none),
            "no rule routes this request to an agent that you may use",
        ),
        Rung::Conversation => if_empty(
            all.conversation.as_ref().is_none_or(Option::is_none),
            "no active conversation",
        ),
        Rung::Cache => if_empty(
            all.cache.as_ref().is_none_or(Option::is_none),
            "no cached decision",
        ),
        Rung::Similar => if_empty(
            all.similar.as_ref().is_none_or(Option::is_none),
            "no cached decision for a similar request",
        ),
        Rung::Classifier => if_empty(
            all.classifier.as_ref().is_none_or(Option::is_none),
            "the classifier has no candidate",
        ),
        Rung::Search => if_empty(
            all.search.iter().flat_map(scored).next().is_none(),
            "no skill matches by keyword or by meaning",
        ),
        Rung::Fallback => if_empty(
            all.fallback.as_ref().is_none_or(Option::is_none),
            "no fallback is configured for this caller",
        ),
    }
}

/// Explains why the most similar cached text did not decide.
fn dissimilar_reason(all: &Evidence) -> String {
    let Some(near) = all.similar.iter().flatten().next() else {
        return String::new();
    };
    format!(
        "the most similar cached request went to `{}`: cosine {:.2} (minimum {:.2}), \
         probability {:.2} (minimum {:.2}) that this one belongs there too",
        near.agent, near.cosine, near.cosine_min, near.probability, near.probability_min
    )
}

fn describe(decision: &Decision) -> String {
    let confidence = rounded(decision.confidence);
    match &decision.agent {
        Some(agent) => format!(
            "routed to `{agent}` by {} at {confidence}",
            method_name(decision)
        ),
        None => "no agent matches".to_owned(),
    }
}

/// Serializes a stage's evidence, with numbers rounded to four decimals.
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
    // Use the WIT spelling rather than the Rust variant's.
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

fn stage_name(rung: Rung) -> &'static str {
    let method = match rung {
        Rung::Exact => RoutingMethod::Exact,
        Rung::Rule => RoutingMethod::Rule,
        Rung::Conversation => RoutingMethod::Conversation,
        Rung::Cache => RoutingMethod::Cache,
        Rung::Similar => RoutingMethod::Similar,
        Rung::Classifier => RoutingMethod::Classifier,
        Rung::Search => RoutingMethod::Search,
        Rung::Fallback => RoutingMethod::Fallback,
    };
    method.label()
}
