//! Decides which rules can run at both ends of a direct call.
//!
//! Neither sidecar can rely on the other, so both run a rule without `to`. The second run gets the
//! call as the first has left it. A rule whose result would differ then runs only in the nucleus.

use super::second_run::{is_hidden, replacements};
use super::{Rule, moment};
use kgents_engine::reflexes::call::{self, Change};
use kgents_engine::reflexes::{
    Action, CallKind, ExpressionInputs, Input, Manifest, Phase, ReflexAction, Trigger,
};

/// The category of the redactions of `truncate`.
const LENGTH: &str = "length";

/// Why a rule cannot run at both ends of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unrepeatable {
    /// The callee's sidecar sees other calls than the caller's.
    #[error("it decides from its memory")]
    Memory,
    /// Every call names its agent at the callee.
    #[error("it decides from `request.target`, which routing changes")]
    Target,
    /// The callee would look for the skill again, in a changed text.
    #[error("it depends on `request.skill`, which routing chooses")]
    Skill,
    /// The second run would compute another value.
    #[error("its `set` can depend on the request's content or the time")]
    ComputedSet,
    /// The second run of the earlier rule would take the value for the caller's.
    #[error("it sets an argument that an earlier rule reads")]
    SetAfterCheck,
    /// Only the caller's run has effects, and the callee's has removed their cause.
    #[error("it logs, counts or limits by a response that a rule can change or withhold")]
    LostEffects,
    /// A second run cannot always leave placeholders out, and sidecars of earlier releases never do.
    #[error("it matches the placeholder of a rule")]
    MatchesPlaceholder,
}

/// A rule without `to` that sidecars can run.
#[derive(Clone, Copy)]
pub struct Candidate<'a> {
    /// The rule.
    pub rule: &'a dyn Rule,
    /// The inputs that the rule's expressions read, if its component declares them.
    pub inputs: Option<ExpressionInputs>,
}

/// Whether the callee's sidecar must run this rule too, because a caller gains by skipping it, or
/// because it exempts calls from such rules.
pub fn is_repeated(manifest: &Manifest) -> bool {
    matches!(manifest.trigger, Trigger::Request { to: None, .. })
        && (decides(manifest) || enforces(manifest, ReflexAction::Limit))
}

pub(super) fn phase(manifest: &Manifest) -> Phase {
    let calls = manifest.calls.as_ref();
    calls.map_or(Phase::Request, |calls| calls.phase)
}

/// The only caller that the rule sees, if it has `from`.
pub(super) fn caller(manifest: &Manifest) -> Option<&str> {
    match &manifest.trigger {
        Trigger::Request { from, .. } => from.as_deref(),
        _ => None,
    }
}

fn enforces(manifest: &Manifest, action: ReflexAction) -> bool {
    manifest.mode.is_enforce() && manifest.may.contains(&action)
}

fn decides(manifest: &Manifest) -> bool {
    manifest.is_guard() || enforces(manifest, ReflexAction::Allow)
}

fn reads(manifest: &Manifest, input: Input) -> bool {
    let calls = manifest.calls.as_ref();
    calls.is_some_and(|calls| calls.reads(input))
}

pub(super) fn sees(manifest: &Manifest, kind: CallKind) -> bool {
    let calls = manifest.calls.as_ref();
    calls.is_none_or(|calls| calls.kinds.contains(&kind))
}

impl Candidate<'_> {
    /// Checks that the rule decides alike in a second run. `all` has the candidates for which
    /// [`is_repeated`] holds. May run the rule.
    ///
    /// # Errors
    /// Why only the nucleus can run it.
    pub fn check_repeatable(self, all: &[Self]) -> Result<(), Unrepeatable> {
        let manifest = self.rule.manifest();
        if decides(manifest) && !manifest.memory.is_empty() {
            return Err(Unrepeatable::Memory);
        }
        match phase(manifest) {
            Phase::Request => self.check_request_rule(all)?,
            Phase::Response => self.check_response_rule(all)?,
        }
        if manifest.is_guard() && reads(manifest, Input::Text) && self.matches_placeholder(all) {
            return Err(Unrepeatable::MatchesPlaceholder);
        }
        Ok(())
    }

    fn check_request_rule(self, all: &[Self]) -> Result<(), Unrepeatable> {
        let manifest = self.rule.manifest();
        let inputs = self.inputs.unwrap_or_default();
        if decides(manifest) && inputs.target && sees(manifest, CallKind::Messages) {
            return Err(Unrepeatable::Target);
        }
        if is_repeated(manifest) && manifest.reads_skill && sees(manifest, CallKind::Messages) {
            return Err(Unrepeatable::Skill);
        }
        if !enforces(manifest, ReflexAction::Set) || !sees(manifest, CallKind::Tools) {
            return Ok(());
        }
        if self.reads_content() || inputs.clock {
            return Err(Unrepeatable::ComputedSet);
        }
        let checks_arguments = |other: &Self| {
            let earlier = other.rule.manifest();
            earlier.name < manifest.name && earlier.calls.is_some() && other.reads_content()
        };
        if self.beside(all).any(checks_arguments) {
            return Err(Unrepeatable::SetAfterCheck);
        }
        Ok(())
    }

    fn check_response_rule(self, all: &[Self]) -> Result<(), Unrepeatable> {
        let manifest = self.rule.manifest();
        let is_audit = !manifest.mode.is_enforce();
        let effects = [ReflexAction::Log, ReflexAction::Count, ReflexAction::Limit];
        if !is_audit && !effects.iter().any(|effect| manifest.may.contains(effect)) {
            return Ok(());
        }
        let depends_on_text =
            reads(manifest, Input::Text) && (is_audit || reads(manifest, Input::WholeResponse));
        let is_later_guard = |other: &Self| {
            let later = other.rule.manifest();
            later.name >= manifest.name && later.is_guard()
        };
        if enforces(manifest, ReflexAction::Deny)
            || (depends_on_text && self.beside(all).any(is_later_guard))
        {
            return Err(Unrepeatable::LostEffects);
        }
        Ok(())
    }

    fn reads_content(self) -> bool {
        let manifest = self.rule.manifest();
        let may_read = || reads(manifest, Input::Text) || reads(manifest, Input::Tool);
        self.inputs.map_or_else(may_read, |inputs| inputs.content)
    }

    /// The rules of the same phase that can see a call together with this one.
    fn beside(self, all: &[Self]) -> impl Iterator<Item = &Self> {
        let manifest = self.rule.manifest();
        all.iter().filter(move |other| {
            let other = other.rule.manifest();
            let callers = caller(manifest).zip(caller(other));
            phase(other) == phase(manifest) && callers.is_none_or(|(own, other)| own == other)
        })
    }

    /// Tries the rule on the placeholders that a second run can meet. The second run on a response
    /// is the caller's, whose sidecar may be of a release that hides none.
    fn matches_placeholder(self, all: &[Self]) -> bool {
        let manifest = self.rule.manifest();
        let others = self.beside(all).map(|other| other.rule.manifest());
        let later = others.filter(|other| other.name >= manifest.name);
        let mut texts: Vec<String> = later.flat_map(replacements).collect();
        texts.retain(|text| phase(manifest) == Phase::Response || !is_hidden(text));
        texts.sort_unstable();
        texts.dedup();
        texts.iter().any(|text| self.acts_on(text)) && !self.acts_on("")
    }

    /// Whether the rule denies a call with this text, or changes such a response other than by cutting it.
    fn acts_on(self, text: &str) -> bool {
        let manifest = self.rule.manifest();
        let is_response = phase(manifest) == Phase::Response;
        let (kind, role) = match (sees(manifest, CallKind::Messages), is_response) {
            (true, true) => (call::Kind::Message, call::Role::Assistant),
            (true, false) => (call::Kind::Message, call::Role::User),
            (false, _) => (call::Kind::Tool, call::Role::Tool),
        };
        let call = call::Call {
            text: text.to_owned(),
            parts: vec![call::Part {
                role,
                start: 0,
                scan_from: 0,
                end: text.len() as u32,
                is_open: false,
            }],
            response: is_response.then_some(call::Response {
                is_last: true,
                outcome: call::Outcome::Ok,
                latency: 0,
            }),
            ..call::Call::empty(kind, moment(0))
        };
        let Ok(Ok(reaction)) = self.rule.inspect(&call, &[]) else {
            return false;
        };
        let changes_text = |change: &Change| {
            matches!(change, Change::Redact(redaction) if redaction.category != LENGTH
                && text.get(redaction.start as usize..redaction.end as usize)
                    != Some(&redaction.replacement))
        };
        let denies = |action: &Action| matches!(action, Action::Deny(_));
        reaction.actions.iter().any(denies)
            || (is_response && reaction.changes.iter().any(changes_text))
    }
}
