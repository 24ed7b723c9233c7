//! Fails closed for guards (rules that can deny, redact or set) that are not in force.
//!
//! Each is replaced by a placeholder that denies every call within the guard's filters. A
//! placeholder has no component, so sidecars and standbys send those calls to the nucleus. It has
//! its own name, so the guard's memory and version history are untouched.

use super::{Owner, Reflexes, Rule};
use kgents_engine::checksummed::Digest;
use kgents_engine::reflexes::{
    Action, CallKind, CallTrigger, Entry, Error, Fault, Manifest, Mode, Phase, Reaction,
    ReflexAction, SenseThreshold, Stimulus, Trigger, call,
};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Ends a placeholder's name. A tenant's reflex, `NAMESPACE--NAME`, cannot end like this.
const SUFFIX: &str = "---missing";
/// The longest name that leaves room for a digest and [`SUFFIX`] in a label.
const STEM_BYTES_MAX: usize = 44;
const ALL_KINDS: [CallKind; 3] = [CallKind::Messages, CallKind::Tools, CallKind::Models];

/// The calls that a guard sees.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuardedCalls {
    /// Only calls of this agent.
    pub to: Option<String>,
    /// Only calls by this caller.
    pub from: Option<String>,
    /// The trigger's `calls`, if it has that key.
    pub kinds: Option<Vec<CallKind>>,
}

impl GuardedCalls {
    /// Every call, for a rule whose trigger is unknown.
    pub fn all() -> Self {
        Self {
            to: None,
            from: None,
            kinds: Some(ALL_KINDS.to_vec()),
        }
    }

    /// The calls that a rule guards; `None` if it is not a guard.
    pub fn of_manifest(manifest: &Manifest) -> Option<Self> {
        let Trigger::Request { to, from } = &manifest.trigger else {
            return None;
        };
        manifest.is_guard().then(|| Self {
            to: to.clone(),
            from: from.clone(),
            kinds: manifest.calls.as_ref().map(|calls| calls.kinds.clone()),
        })
    }

    /// The calls that an invalid `spec` may be meant to guard; `None` if it is clearly not a guard.
    /// An unknown trigger or action may be a misspelt one.
    pub fn of_spec(spec: &Value) -> Option<Self> {
        const HARMLESS: [&str; 13] = [
            "allow", "annotate", "call", "count", "emit", "event", "limit", "log", "mark",
            "propose", "remember", "route", "scale",
        ];
        let has_only = |value: &Value, keys: &[&str]| {
            let fields = value.as_object().filter(|fields| !fields.is_empty());
            fields.is_some_and(|fields| fields.keys().all(|key| keys.contains(&key.as_str())))
        };
        let trigger = spec.get("trigger").unwrap_or(&Value::Null);
        let steps = spec.get("then").and_then(Value::as_array);
        if spec.get("mode").is_some_and(|mode| mode == "audit")
            || has_only(trigger, &["sense", "schedule", "health"])
            || steps.is_some_and(|steps| steps.iter().all(|step| has_only(step, &HARMLESS)))
        {
            return None;
        }
        let filters = match (trigger.get("request"), trigger.get("response")) {
            (Some(filters), None) | (None, Some(filters)) => filters,
            _ => return Some(Self::all()),
        };
        let text = |key| filters.get(key)?.as_str().map(str::to_owned);
        let kinds = filters.get("calls").cloned().map(serde_json::from_value);
        let kinds: Option<Vec<CallKind>> = kinds.and_then(Result::ok);
        let kinds = kinds.filter(|kinds| !kinds.is_empty());
        Some(Self {
            to: text("to"),
            from: text("from"),
            kinds: kinds.or_else(|| Self::all().kinds),
        })
    }
}

/// The kind of problem that keeps a guard out of force. Callers are told only this, since the
/// details may name files and URLs, and quote the rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MissingCause {
    /// It was just saved, and is being compiled.
    Loading,
    /// rustc is missing, too old, or lacks the WebAssembly target.
    NoCompiler,
    /// Its file is invalid, or one of its examples fails.
    Invalid,
    /// Another file defines a rule of its name.
    NameTaken,
    /// Any other.
    #[default]
    Other,
}

impl MissingCause {
    fn denial(self) -> String {
        let because = match self {
            Self::Loading => ", because it is still being compiled",
            Self::NoCompiler => {
                ", because the mesh needs a current rustc with the target wasm32-unknown-unknown \
                 to compile it"
            }
            Self::Invalid => ", because its file has an error",
            Self::NameTaken => ", because another file uses its name",
            Self::Other => "",
        };
        format!("it guards this call and is not in force{because}; `kgents check` shows why")
    }
}

/// A guard that is not in force.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissingGuard {
    /// The rule's name, or else the file or URL that should define it.
    pub name: String,
    /// The calls to refuse.
    pub calls: GuardedCalls,
    /// The cause, for the operator.
    pub reason: String,
    /// The cause, for callers.
    pub cause: MissingCause,
    /// Whether it is a tenant's, and so does not affect readiness. `calls.to` must then be an agent
    /// of that tenant.
    pub is_of_tenant: bool,
}

/// The missing guards of a mesh.
#[derive(Default)]
pub(super) struct MissingGuards {
    by_source: BTreeMap<String, Vec<MissingGuard>>,
    /// The deployed placeholders, by name.
    placeholders: BTreeMap<String, MissingGuard>,
}

impl Reflexes {
    /// Replaces the missing guards of `source`, such as the mesh folder.
    pub fn set_missing_guards(&self, source: &str, guards: Vec<MissingGuard>) {
        let mut state = self.missing_guards.lock();
        state.by_source.insert(source.to_owned(), guards);
        drop(state);
        self.refresh_missing_guards();
    }

    /// Deploys and withdraws placeholders. Call it after policies or agents have changed, since a
    /// guard may have gained or lost `screen`. Blocks on the policy decider.
    pub fn refresh_missing_guards(&self) {
        let _one_at_a_time = self.placeholder_lock.lock();
        let mut guards = self.unpermitted_guards();
        let state = self.missing_guards.lock();
        guards.extend(state.by_source.values().flatten().cloned());
        let before = state.placeholders.clone();
        drop(state);
        let mut placeholders = BTreeMap::new();
        for guard in guards {
            let name = placeholder_name(&guard.name, |name| placeholders.contains_key(name));
            let is_deployed = before
                .get(&name)
                .is_some_and(|known| known.calls == guard.calls && known.cause == guard.cause);
            if !is_deployed || self.owner(&name).is_none() {
                self.deploy_placeholder(&name, &guard);
            }
            placeholders.insert(name, guard);
        }
        for name in before.keys().filter(|it| !placeholders.contains_key(*it)) {
            self.withdraw(name);
        }
        self.missing_guards.lock().placeholders = placeholders;
    }

    /// One line for each of the operator's guards that is neither in force nor loading. The mesh is
    /// ready only if there is none.
    pub fn missing_guards(&self) -> Vec<String> {
        let state = self.missing_guards.lock();
        let guards = state.placeholders.values();
        let guards =
            guards.filter(|guard| !guard.is_of_tenant && guard.cause != MissingCause::Loading);
        let describe = |guard: &MissingGuard| format!("`{}`: {}", guard.name, guard.reason);
        guards.map(describe).collect()
    }

    /// Returns the guards that placeholders stand for.
    pub(super) fn placeholder_guards(&self) -> Vec<MissingGuard> {
        let state = self.missing_guards.lock();
        state.placeholders.values().cloned().collect()
    }

    /// Returns the guard that the named placeholder stands for.
    pub(super) fn guard_of_placeholder(&self, name: &str) -> Option<MissingGuard> {
        self.missing_guards.lock().placeholders.get(name).cloned()
    }

    fn deploy_placeholder(&self, name: &str, guard: &MissingGuard) {
        let reflex = &guard.name;
        let reason = &guard.reason;
        if guard.cause == MissingCause::Loading {
            tracing::debug!(reflex, "a guard is loading; holding its calls");
        } else {
            tracing::error!(
                reflex,
                reason,
                "a guard is not in force; refusing its calls"
            );
        }
        let rule = Arc::new(Placeholder::new(name, guard));
        // This owner needs no policy to deny.
        if let Err(error) = self.redeploy(rule, Owner::Folder) {
            tracing::error!(reflex, %error, "cannot refuse the calls of a missing guard");
        }
    }
}

/// Derives a free RFC 1123 label from a rule's name, a path or a URL.
fn placeholder_name(guard: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let words = guard.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-');
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut stem = words.join("-").to_ascii_lowercase();
    stem.truncate(STEM_BYTES_MAX);
    let stem = Some(stem.trim_matches('-')).filter(|stem| !stem.is_empty());
    let stem = stem.unwrap_or("rule");
    let mut name = format!("{stem}{SUFFIX}");
    while is_taken(&name) {
        let digest = Digest::of(format!("{guard} {name}").as_bytes()).to_string();
        name = format!("{stem}-{digest:.8}{SUFFIX}");
    }
    name
}

/// A rule that denies every call.
struct Placeholder {
    manifest: Manifest,
    cause: MissingCause,
}

impl Placeholder {
    fn new(name: &str, guard: &MissingGuard) -> Self {
        let GuardedCalls { to, from, kinds } = guard.calls.clone();
        let manifest = Manifest {
            name: name.to_owned(),
            description: format!("Refuses calls until `{}` is in force.", guard.name),
            version: "0".to_owned(),
            trigger: Trigger::Request { to, from },
            memory: Vec::new(),
            may: vec![ReflexAction::Deny],
            counts: Vec::new(),
            least: SenseThreshold::NOTHING,
            pause: None,
            reads_words: false,
            reads_skill: false,
            cost: 1,
            calls: kinds.map(|kinds| CallTrigger::new(Phase::Request, kinds, None)),
            mode: Mode::Enforce,
        };
        let cause = guard.cause;
        Self { manifest, cause }
    }

    fn denial(&self) -> Reaction {
        Reaction {
            fired: true,
            actions: vec![Action::Deny(self.cause.denial())],
            memory: None,
        }
    }
}

impl Rule for Placeholder {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn is_placeholder(&self) -> bool {
        true
    }

    fn react(&self, _: &Stimulus, _: &[Entry]) -> Result<Result<Reaction, Fault>, Error> {
        Ok(Ok(self.denial()))
    }

    fn inspect(&self, _: &call::Call, _: &[Entry]) -> Result<Result<call::Reaction, Fault>, Error> {
        Ok(Ok(self.denial().into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_invalid_spec_is_a_guard_unless_it_clearly_is_not() {
        let deny = json!([{"deny": {}}]);
        let request = json!({"request": {}});
        let all = || Some(GuardedCalls::all());
        let tools_of_notes = GuardedCalls {
            to: Some("notes".into()),
            from: None,
            kinds: Some(vec![CallKind::Tools]),
        };
        let response = json!({"response": {"to": "notes", "calls": ["tools"]}});
        for (spec, expected) in [
            (json!(null), all()),
            (json!({"trigger": request, "then": deny}), all()),
            (json!({"trigger": request, "then": [{"denny": {}}]}), all()),
            (json!({"trigger": {"reqest": {}}, "then": deny}), all()),
            (
                json!({"trigger": response, "then": [{"log": {}}, {"redact": {}}]}),
                Some(tools_of_notes),
            ),
            (json!({"trigger": request, "then": [{"log": {}}]}), None),
            (json!({"trigger": {"health": {}}}), None),
            (json!({"mode": "audit", "then": deny}), None),
        ] {
            assert_eq!(GuardedCalls::of_spec(&spec), expected, "{spec}");
        }
    }

    #[test]
    fn placeholders_have_distinct_valid_names() {
        let mut names = Vec::<String>::new();
        let long = "a".repeat(63);
        for guard in ["guard", "guard", "reflexes/Ä b.yaml#2", "-", &long, &long] {
            let name = placeholder_name(guard, |name| names.iter().any(|it| it == name));
            assert!(kgents_types::is_label(&name), "{name}");
            assert!(!names.contains(&name), "{name}");
            names.push(name);
        }
        assert_eq!(names[0], "guard---missing");
    }
}
