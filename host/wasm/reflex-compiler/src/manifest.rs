//! Derives a checked rule's manifest: its version, its actions and the inputs that it needs.

use kgents_engine::reflexes::{
    CallTrigger, ExpressionInputs, Input, Manifest, Phase, ReflexAction,
};
use sha2::{Digest as _, Sha256};

use crate::assumed;
use crate::program::{self, Action, Change, Field, Program};
use crate::spec::Detector;
use crate::static_analysis::{self, uses};

/// Derives a rule's manifest.
pub(crate) fn of(program: &Program) -> Manifest {
    let mut may = Vec::new();
    let mut counts = Vec::new();
    for step in &program.then {
        let required_action = match &step.action {
            Action::Emit { kind, .. } => match &kind.kind {
                program::Kind::Literal(program::Literal::String(kind)) => {
                    kgents_engine::reflexes::kubernetes::reflex_action(kind)
                        .unwrap_or(ReflexAction::Emit)
                }
                _ => ReflexAction::Emit,
            },
            Action::Call { .. } => ReflexAction::Call,
            Action::Route { .. }
            | Action::Change(Change::RouteModel { .. } | Change::Canary { .. }) => {
                ReflexAction::Route
            }
            Action::Change(Change::SetArgument { .. } | Change::CapOutput { .. }) => {
                ReflexAction::Set
            }
            Action::Redact(_) => ReflexAction::Redact,
            Action::Allow => ReflexAction::Allow,
            Action::Deny { .. } => ReflexAction::Deny,
            Action::Limit { .. } => ReflexAction::Limit,
            Action::Mark { .. } => ReflexAction::Mark,
            Action::Log { .. } => ReflexAction::Log,
            Action::Count { name, .. } => {
                if !counts.contains(name) {
                    counts.push(name.clone());
                }
                ReflexAction::Count
            }
            Action::Remember(_) => continue,
        };
        if !may.contains(&required_action) {
            may.push(required_action);
        }
    }
    let calls = program
        .calls
        .clone()
        .map(|calls| with_inputs(calls, program, &may));
    let reads_text = calls.as_ref().is_some_and(|calls| calls.reads(Input::Text));
    Manifest {
        name: program.name.clone(),
        description: program.description.clone(),
        // Hash the checked rule rather than its text, so that comments, key order and `60s` versus
        // `1m` do not change the version.
        version: version(program),
        trigger: program.trigger.clone(),
        memory: program.memory.clone(),
        may,
        counts,
        least: static_analysis::least(program),
        pause: static_analysis::pause(program),
        reads_words: reads_text || static_analysis::reads_words(program),
        reads_skill: assumed::reads(program, Field::RequestSkill),
        calls,
        mode: program.mode,
        cost: program.cost,
    }
}

/// Derives the inputs that decide whether a rule can run twice on one call.
pub(crate) fn expression_inputs(program: &Program) -> ExpressionInputs {
    let content = [
        Field::RequestText,
        Field::CallTextByRole,
        Field::CallArguments,
    ];
    ExpressionInputs {
        target: uses(program, &[Field::RequestTarget]),
        content: uses(program, &content),
        clock: assumed::any(program, &|kind| matches!(kind, program::Kind::Now)),
    }
}

/// Returns the version for a description of everything that determines a reflex's behavior.
pub(crate) fn version(of: &impl std::fmt::Debug) -> String {
    let mut version = hex::encode(Sha256::digest(format!("{of:?}").as_bytes()));
    version.truncate(32);
    version
}

/// Adds the inputs, categories and canaries that the rule needs to its `calls`.
fn with_inputs(mut calls: CallTrigger, program: &Program, may: &[ReflexAction]) -> CallTrigger {
    let mut sets_argument = false;
    let mut truncates = false;
    let is_secret =
        |kind: &program::Kind| matches!(kind, program::Kind::Detects(_, Detector::Secret));
    let mut reads_names = assumed::any(program, &is_secret);
    for step in &program.then {
        match &step.action {
            Action::Redact(redact) => {
                calls
                    .categories
                    .extend(redact.categories().map(String::from));
                calls.placeholders.extend(redact.placeholders());
                truncates |= redact.chars_max.is_some();
                reads_names |= redact.detectors.contains(&Detector::Secret);
            }
            Action::Change(Change::SetArgument { .. }) => sets_argument = true,
            Action::Change(Change::Canary { agent, .. }) if program.mode.is_enforce() => {
                if let program::Kind::Literal(program::Literal::String(name)) = &agent.kind {
                    calls.canaries.push(name.clone());
                }
            }
            _ => {}
        }
    }
    calls.categories.sort_unstable();
    calls.categories.dedup();
    let redacts = may.contains(&ReflexAction::Redact);
    let withholds = redacts || may.contains(&ReflexAction::Deny);
    let texts: &[Field] = match calls.phase {
        Phase::Request => &[Field::RequestText, Field::CallTextByRole],
        Phase::Response => &[Field::ResponseText],
    };
    let reads_end = uses(program, &[Field::ResponseOutcome, Field::ResponseLatency]);
    let tool = [Field::CallKind, Field::CallTool, Field::CallArguments];
    let inputs = [
        (Input::Text, redacts || uses(program, texts)),
        (
            Input::WholeResponse,
            truncates || uses(program, &[Field::ResponseText]) || (withholds && reads_end),
        ),
        (Input::Tool, sets_argument || uses(program, &tool)),
        (Input::Budget, uses(program, &[Field::CallBudgetLeft])),
        (Input::Names, reads_names),
    ];
    let read = inputs.into_iter().filter(|(_, is_read)| *is_read);
    calls.reads.extend(read.map(|(input, _)| input));
    calls
}
