//! A decision with the policies behind it, and its text.

use kgents_config::policy_tests::Expected;
use kgents_ports::PolicyDecision;
use kgents_types::caller::{CallerRef, display_path};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A decision, with the policies behind it.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PolicyExplanation")]
pub struct Explanation {
    /// The SPIFFE ID, or `anonymous`.
    pub principal: String,
    /// The original caller, if the principal calls on behalf of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_behalf_of: Option<String>,
    /// Whether the denial is that of the original caller.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub denies_origin: bool,
    /// The deciding action: the requested one, `list` if the agent is hidden from the principal, or
    /// `act-alone` if the principal is an agent that lacks it.
    pub action: String,
    /// The resource.
    pub resource: String,
    /// The verdict.
    pub allowed: bool,
    /// The deciding policy, `default-deny`, `policy-error` or `invalid-call`.
    pub policy: String,
    /// Every policy whose scope matched.
    pub checked: Vec<String>,
    /// For `default-deny`: the permits that give such access only under a condition, which a grant
    /// would lift.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditional_permits: Vec<String>,
    /// Whether one of `checked` has `@audit`.
    pub audit_required: bool,
    /// The decision with the `@shadow` policies in force, if it differs.
    pub shadow: Option<kgents_audit::Shadow>,
    /// An assumption that was made.
    pub note: Option<String>,
    /// The tool, prompt or resource that was asked about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub item: Option<String>,
    /// The text of the deciding policy's `@approval`, if the call would wait for a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approval: Option<String>,
    /// For `invalid-call`: why the tool's name or the arguments are refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// What the question left open and policies read: `tool` or `arguments`. The verdict is then
    /// that some call is allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub depends_on: Option<String>,
    /// The groups that the principal was taken to be in.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    /// Where the groups came from, if the question did not give them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub group_notes: Vec<String>,
}

impl Explanation {
    pub(crate) fn set_decision(&mut self, decision: &PolicyDecision) {
        self.allowed = decision.allowed;
        self.denies_origin = decision.denies_origin;
        self.policy = decision.policy.to_string();
        self.checked = decision.checked.iter().map(ToString::to_string).collect();
        let permits = decision.conditional_permits.iter();
        self.conditional_permits = permits.map(ToString::to_string).collect();
        self.audit_required = decision.audit_required;
        self.shadow = decision.shadow.as_deref().cloned();
    }

    pub(crate) const fn verdict(&self) -> Expected {
        match (self.allowed, &self.approval) {
            (false, _) => Expected::Deny,
            (true, Some(_)) => Expected::Approval,
            (true, None) => Expected::Allow,
        }
    }
}

impl std::fmt::Display for Explanation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self {
            principal,
            action,
            resource,
            policy,
            ..
        } = self;
        let why = match (self.allowed, policy.as_str()) {
            // A `forbid` can have `@approval` too.
            (true, _) if self.approval.is_some() => format!("`{policy}` requires approval"),
            (true, _) => format!("`{policy}` permits it"),
            (false, "default-deny") if !self.conditional_permits.is_empty() => format!(
                "`{}` gives access only under a condition, and does not cover this request",
                self.conditional_permits.join("` or `")
            ),
            (false, "default-deny") if self.checked.is_empty() => {
                "no policy's scope matches".to_owned()
            }
            (false, "default-deny") => {
                "the conditions of the checked policies do not permit it".to_owned()
            }
            (false, "policy-error") => {
                "a policy failed, or the request does not fit the schema".to_owned()
            }
            (false, _) => format!("`{policy}` forbids it"),
        };
        let why = self.refusal.as_ref().unwrap_or(&why);
        let item = self.item.as_ref().map(|item| format!(", {item}"));
        let item = item.unwrap_or_default();
        let principal = display_path(principal);
        let origin = self.on_behalf_of.as_deref().map(display_path);
        let principal = match (origin, self.denies_origin) {
            (None, _) => principal.into_owned(),
            (Some(origin), true) => format!("{origin}, on whose behalf {principal} calls,"),
            (Some(origin), false) => format!("{principal}, on behalf of {origin},"),
        };
        let (verdict, may) = if self.approval.is_some() && self.depends_on.is_none() {
            ("needs approval", "may")
        } else if self.allowed {
            ("allowed", "may")
        } else {
            ("denied", "may not")
        };
        write!(
            f,
            "{verdict}: {principal} {may} {}{item}: {why}",
            format!("{action} {resource}").trim_end()
        )?;
        write!(
            f,
            "\nchecked: {}",
            if self.checked.is_empty() {
                "none".to_owned()
            } else {
                self.checked.join(", ")
            }
        )?;
        if let Some(reason) = &self.approval {
            let waits = match self.depends_on {
                Some(_) => "some calls wait",
                None => "the call waits",
            };
            let colon = if reason.is_empty() { "" } else { ": " };
            write!(f, "\napproval: {waits} for a person{colon}{reason}")?;
        }
        if let Some(open) = &self.depends_on {
            write!(
                f,
                "\nnote: the result depends on the {open}, which the request does not give"
            )?;
        }
        if let Some(shadow) = &self.shadow {
            write!(
                f,
                "\nwith the shadow policies: {} by `{}`",
                if shadow.allowed { "allowed" } else { "denied" },
                shadow.policy
            )?;
        }
        let callers = std::iter::once(&self.principal).chain(&self.on_behalf_of);
        for caller in callers.filter_map(|id| CallerRef::of(id)) {
            let known = caller.display_name();
            if known != caller.name() {
                write!(f, "\nnote: policies write {known} as `{}`", caller.name())?;
            }
        }
        self.audit_required
            .then_some("an `@audit` policy applies")
            .into_iter()
            .chain(self.note.as_deref())
            .chain(self.group_notes.iter().map(String::as_str))
            .try_for_each(|note| write!(f, "\nnote: {note}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_has_the_address_and_the_name_in_policies() {
        let explanation = Explanation {
            principal: "spiffe://m/users/ada_40acme.example".into(),
            action: "ask".into(),
            policy: "default-deny".into(),
            ..Explanation::default()
        };
        let text = explanation.to_string();
        assert!(
            text.starts_with("denied: spiffe://m/users/ada@acme.example may not ask"),
            "{text}"
        );
        assert!(text.ends_with("as `ada_40acme.example`"), "{text}");
    }
}
