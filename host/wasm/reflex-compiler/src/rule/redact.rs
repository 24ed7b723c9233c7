//! Reads the actions `redact` and `truncate`.

use kgents_engine::reflexes::{CallKind, Skipped};

use super::actions::Values;
use crate::cel::search::control_character;
use crate::cel::value::is_code;
use crate::pattern::nfa::{self, Nfa};
use crate::program::{Action, Redact, Step};
use crate::spec::{self, Detector, Role};

/// The roles that `redact` scans by default. Tool definitions are full of example addresses and
/// numbers, and a changed one could break its schema, so only `secret` scans them.
const DEFAULT_ROLES: [Role; 4] = [Role::System, Role::User, Role::Assistant, Role::Tool];

/// Returns the error for an action that treats a category differently from an `earlier` one. The host
/// restores by category.
pub(super) fn conflict(earlier: &[Step], action: &Action) -> Option<String> {
    let Action::Redact(redact) = action else {
        return None;
    };
    let mut others = earlier.iter().filter_map(|step| match &step.action {
        Action::Redact(other) => Some(other),
        _ => None,
    });
    others.find_map(|other| {
        let differs = other.restores != redact.restores || other.restore_in != redact.restore_in || other.restore_at != redact.restore_at;
        let mut categories = redact.categories().filter(|_| differs);
        let shared = categories.find(|category| other.categories().any(|own| own == *category))?;
        Some(format!(
            "an earlier action redacts `{shared}` with another `restore`, `restore_in` or `restore_at`; \
             move one of them to a rule of its own"
        ))
    })
}

/// Whether a text is a host's name, which may have wildcards, or an IPv6 address in brackets.
fn is_host_pattern(host: &str) -> bool {
    let is_letter = |letter: char| letter.is_alphanumeric() || "*.-_".contains(letter);
    let address = host.strip_prefix('[').and_then(|own| own.strip_suffix(']'));
    address.is_some_and(|own| own.parse::<std::net::Ipv6Addr>().is_ok())
        || (!host.is_empty() && host.chars().all(is_letter))
}

impl Values<'_, '_> {
    pub(super) fn redact(&mut self) -> Option<Redact> {
        if self.scope.calls.is_none() {
            return self.refuse(
                "",
                "`redact` needs a `request` or `response` trigger with `calls`",
            );
        }
        let redact: spec::Redact = self.reader.typed(self.of)?;
        if redact.detect.is_none() && redact.pattern.is_none() {
            return self.refuse("", "`redact` needs `detect`, `pattern` or both");
        }
        if redact.with.as_deref().is_some_and(is_code) {
            return self.refuse(
                "with",
                "the replacement is plain text and cannot have `${…}`",
            );
        }
        self.check_restore(&redact)?;
        let except = redact.except.iter();
        let except = except.filter_map(|pattern| self.pattern("except", pattern));
        let except = except.collect();
        let named = redact.detect.unwrap_or_default();
        let detectors = Detector::ALL
            .into_iter()
            .filter(|detector| named.contains(detector));
        Some(Redact {
            detectors: detectors.collect(),
            pattern: redact
                .pattern
                .and_then(|pattern| self.pattern("pattern", &pattern)),
            scans_definitions: redact.roles.is_none(),
            roles: redact.roles.unwrap_or_else(|| DEFAULT_ROLES.to_vec()),
            with: redact.with.map(|with| with.replace("$${", "${")),
            except,
            restores: redact.restore,
            restore_in: redact.restore_in,
            restore_at: redact
                .restore_at
                .iter()
                .map(|host| host.to_ascii_lowercase())
                .collect(),
            allow_in: redact.allow_in,
            chars_max: None,
        })
    }

    /// Reports the keys that do not fit `restore`, and the triggers that do not fit the action.
    fn check_restore(&mut self, redact: &spec::Redact) -> Option<()> {
        let calls = self.scope.calls?;
        let is_on_prompts = !self.scope.is_response() && calls.kinds == [CallKind::Models];
        if calls.skips == Some(Skipped::EarlierTurns) {
            let message = "with `turn: newest`, the next turn would send the values as history; \
                           remove `turn`";
            self.refuse("", message)
        } else if redact.restore && !is_on_prompts {
            let message = "`restore` masks what a model gets, so it needs \
                           `trigger: { request: { calls: [models] } }`";
            self.refuse("restore", message)
        } else if redact.restore && redact.with.is_some() {
            let message = "`restore` gives each value a placeholder of its own; remove `with`";
            self.refuse("with", message)
        } else if !redact.restore && redact.restore_in.is_some() {
            self.refuse("restore_in", "`restore_in` needs `restore: true`")
        } else if !redact.restore && !redact.restore_at.is_empty() {
            self.refuse("restore_at", "`restore_at` needs `restore: true`")
        } else if !redact.restore_at.iter().all(|host| is_host_pattern(host)) {
            let message = "write a host without a scheme, port or path, such as `localhost` or \
                           `*.example.com`";
            self.refuse("restore_at", message)
        } else {
            Some(())
        }
    }

    pub(super) fn truncate(&mut self) -> Option<Redact> {
        let is_on_tools = self
            .scope
            .calls
            .is_some_and(|calls| calls.kinds == [CallKind::Tools]);
        if !(self.scope.is_response() && is_on_tools) {
            let message = "`truncate` cuts a tool's result, so it needs \
                           `trigger: { response: { calls: [tools] } }`";
            return self.refuse("", message);
        }
        let truncate: spec::Truncate = self.reader.typed(self.of)?;
        Some(Redact {
            roles: DEFAULT_ROLES.to_vec(),
            with: Some(format!("[TRUNCATED at {} characters]", truncate.max_chars)),
            allow_in: truncate.allow_in,
            chars_max: Some(truncate.max_chars),
            ..Redact::default()
        })
    }

    /// Compiles a regular expression of the field `name`.
    fn pattern(&mut self, name: &str, pattern: &str) -> Option<Nfa> {
        if let Some(message) = control_character(pattern) {
            return self.refuse(
                name,
                format!("{message}; write the pattern in single quotes"),
            );
        }
        let is_foreign = |letter: char| letter.is_alphabetic() && !letter.is_ascii();
        let pieces: Vec<&str> = pattern.split(r"\b").collect();
        let mut boundaries = pieces.iter().zip(pieces.iter().skip(1));
        if boundaries
            .any(|(before, after)| before.ends_with(is_foreign) || after.starts_with(is_foreign))
        {
            let message =
                r"`\b` knows only ASCII letters, so this word would not match; remove the `\b`";
            return self.refuse(name, message);
        }
        match nfa::compile(pattern) {
            Ok(nfa) if nfa.matches_empty() => {
                self.refuse(name, "the pattern must not match the empty text")
            }
            Ok(nfa) => Some(nfa),
            Err(error) if pattern.starts_with('*') => self.refuse(
                name,
                format!("{error}; this is a regular expression, so remove the `*`"),
            ),
            Err(error) => self.refuse(name, error.to_string()),
        }
    }
}
