//! Converts a grant to its Cedar text, and back.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt;

use kgents_types::caller::display_name;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Permit;
use crate::review::sources::Listed;

/// With two names of this length, an id is still a Kubernetes label.
const ID_NAME_BYTES_MAX: usize = 20;
const ID_HASH_DIGITS: usize = 12;
/// Begins the loaded text of a suspended grant. Its own text follows, as a JSON string.
const SUSPENDED: &str = "// suspended: ";

/// A user, group, agent or reflex, by its name in policies.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AccessCaller")]
pub enum Caller {
    /// Any member of a group.
    Group(String),
    /// A user.
    User(String),
    /// An agent.
    CallingAgent(String),
    /// A reflex.
    Reflex(String),
}

impl Caller {
    /// Its type in Cedar, and its name.
    pub(super) fn entity(&self) -> (&'static str, &str) {
        match self {
            Self::Group(name) => ("Group", name),
            Self::User(name) => ("User", name),
            Self::CallingAgent(name) => ("Agent", name),
            Self::Reflex(name) => ("Reflex", name),
        }
    }

    /// The name that people know.
    pub(super) fn display_name(&self) -> Cow<'_, str> {
        match self {
            Self::User(name) => display_name(name),
            _ => self.entity().1.into(),
        }
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} {}",
            self.entity().0.to_lowercase(),
            self.display_name()
        )
    }
}

/// A policy that opens an agent, some of its tools, or models to one caller, or that permits the
/// actions of a reflex.
// INVARIANT: the id is a hash of this JSON, and a stored grant must equal `Grant::cedar`. So a
// change to either turns the grants of earlier releases into ordinary policies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AccessGrant")]
pub struct Grant {
    /// The name of its policy, and of its file or resource. Equal grants have the same id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The caller that gets access.
    pub caller: Caller,
    /// The agent; absent for models and for a reflex.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The agent's tools; absent for the whole agent.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub tools: BTreeSet<String>,
    /// The models.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub models: BTreeSet<String>,
    /// The actions of a reflex.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub permits: BTreeSet<Permit>,
    /// Whether each call waits for a person.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub approval: bool,
    /// Whether the calling agent may also use the target for no user, as in a background job.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub act_alone: bool,
    /// In Kubernetes, the namespace of its Policy resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Whether a restore suspended it, so that it gives no access.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspended: bool,
}

impl Grant {
    /// The JSON without the id and the suspension. It is one line, since JSON escapes line breaks.
    fn definition(&self) -> String {
        let mut plain = self.clone();
        plain.id.clear();
        plain.suspended = false;
        serde_json::to_string(&plain).unwrap_or_default()
    }

    /// Derives the id from the other fields.
    pub(super) fn with_id(self) -> Self {
        let short = |name: &str| {
            let slug = kgents_types::slug(name).unwrap_or_default();
            slug.chars().take(ID_NAME_BYTES_MAX).collect::<String>()
        };
        let caller = short(self.caller.entity().1);
        let target = match self.caller {
            Caller::Reflex(_) => "reflex".to_owned(),
            _ => short(self.agent.as_deref().unwrap_or("models")),
        };
        let hash = hex::encode(Sha256::digest(self.definition()));
        let id = format!("grant-{caller}-{target}-{hash:.ID_HASH_DIGITS$}");
        Self { id, ..self }
    }

    /// The text of its file. A comment holds the definition, from which [`Self::parse`] reads it.
    pub(super) fn cedar(&self) -> String {
        format!(
            "// To undo this grant: kgents access revoke {}\n// {}\n{}",
            self.id,
            self.definition(),
            self.policies()
        )
    }

    fn policies(&self) -> String {
        let id = &self.id;
        let (kind, name) = self.caller.entity();
        let operator = if kind == "Group" { "in" } else { "==" };
        let permit = |id: &str, annotation: &str, action: &str, resource: &str| {
            format!(
                "@id({})\n@grant\n{annotation}permit (\n  principal {operator} {kind}::{},\n  \
                 action {action},\n  resource{resource}\n)",
                string(id),
                string(name)
            )
        };
        if let Caller::Reflex(_) = self.caller {
            let policies = self.permits.iter().enumerate().map(|(index, allowed)| {
                // The store waits for the policy that has the grant's own id.
                let id = match index {
                    0 => id.clone(),
                    _ => format!("{id}-{index}"),
                };
                let action = format!("== Action::{}", string(&allowed.action));
                let (resource, condition) = allowed.cedar();
                format!("{}{condition};\n", permit(&id, "", &action, &resource))
            });
            return policies.collect::<Vec<_>>().join("\n");
        }
        let alone = |resource: &str| {
            if !self.act_alone {
                return String::new();
            }
            let action = "== Action::\"act-alone\"";
            format!(
                "\n{};\n",
                permit(&format!("{id}-alone"), "", action, resource)
            )
        };
        let Some(agent) = &self.agent else {
            let alone = alone(" is Mesh");
            let scope = permit(id, "", "== Action::\"infer\"", "");
            let models = set(&self.models);
            return format!("{scope}\nwhen {{ {models}.contains(context.model) }};\n{alone}");
        };
        let approval = if self.approval {
            "@approval(\"this access was granted on condition of approval\")\n"
        } else {
            ""
        };
        let resource = format!(" == Agent::{}", string(agent));
        let alone = alone(&resource);
        let scope = permit(id, approval, "in Action::\"use\"", &resource);
        if self.tools.is_empty() {
            // A question is routed only to agents that its caller may use, so `ask` opens no other.
            let ask = permit(&format!("{id}-ask"), "", "== Action::\"ask\"", "");
            return format!("{scope};\n\n{ask};\n{alone}");
        }
        format!(
            "{scope}\nwhen\n{{\n  action != Action::\"invoke\" ||\n  \
             (context has tool && {}.contains(context.tool))\n}};\n{alone}",
            set(&self.tools)
        )
    }

    /// Reads the text of a file. Returns `None` if more than its layout and comments was edited,
    /// since the definition would then misstate what the policy permits.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut comments = text.lines().filter_map(|line| line.strip_prefix("// "));
        let grant: Self = comments.find_map(|line| serde_json::from_str(line).ok())?;
        let grant = grant.with_id();
        (code(text) == code(&grant.policies())).then_some(grant)
    }

    /// The text to load instead of its own `text` while it is suspended. A need for approval stays,
    /// since it also holds the calls that other policies permit.
    pub(super) fn suspended_text(&self, text: &str) -> String {
        let policies = self.policies();
        let hold = policies.split("\n\n").next().filter(|_| self.approval);
        let hold = hold.unwrap_or_default().replace("\npermit (", "\nforbid (");
        format!("{SUSPENDED}{}\n{hold}", Value::from(text))
    }

    /// Reverses [`Self::suspended_text`]; `None` for any other text.
    pub(in crate::review) fn text_before_suspension(loaded: &str) -> Option<String> {
        let json = loaded.strip_prefix(SUSPENDED)?.lines().next()?;
        let text: String = serde_json::from_str(json).ok()?;
        (Self::parse(&text)?.suspended_text(&text) == loaded).then_some(text)
    }

    /// The grant that a file or resource holds. A copy in another namespace is none, so a tenant
    /// cannot take the id of the operator's grant.
    pub(super) fn in_source(source: &Listed) -> Option<Self> {
        let mut grant = Self::parse(source.text.as_deref()?)?;
        grant.suspended = source.is_suspended;
        (source.namespace.is_none() || source.namespace == grant.namespace).then_some(grant)
    }

    /// The grant as a Policy resource.
    pub(super) fn resource(&self) -> Value {
        let metadata = match &self.namespace {
            Some(namespace) => json!({ "name": self.id, "namespace": namespace }),
            None => json!({ "name": self.id }),
        };
        json!({
            "apiVersion": "policy.kgents.io/v1", "kind": "Policy", "metadata": metadata,
            "spec": { "cedar": self.cedar() },
        })
    }
}

/// A policy's text without its layout and comments.
pub(super) fn code(text: &str) -> String {
    let lines = text.split(['\n', '\r']);
    let lines = lines.filter(|line| !line.trim_start().starts_with("//"));
    lines.flat_map(str::split_whitespace).collect()
}

impl Grant {
    /// The description in audit events, with the caller's name in policies.
    pub(super) fn audit_text(&self) -> String {
        let (kind, name) = self.caller.entity();
        self.describe(&format!("{} {name}", kind.to_lowercase()))
    }

    fn describe(&self, caller: &str) -> String {
        let list = |names: &BTreeSet<String>| Vec::from_iter(names.clone()).join(", ");
        let suspended = if self.suspended { "suspended: " } else { "" };
        if let Caller::Reflex(_) = self.caller {
            let permits = self.permits.iter().map(Permit::to_string).collect();
            return format!("{suspended}{caller} may {}", list(&permits));
        }
        let resources = match &self.agent {
            None => format!("the models {}", list(&self.models)),
            Some(agent) if self.tools.is_empty() => format!("all of {agent}"),
            Some(agent) => format!("the tools {} of {agent}", list(&self.tools)),
        };
        let approval = if self.approval { ", with approval" } else { "" };
        format!("{suspended}{caller} may use {resources}{approval}")
    }
}

impl fmt::Display for Grant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.describe(&self.caller.to_string()))
    }
}

/// A Cedar string. Cedar's escapes are those of Rust.
pub(super) fn string(text: &str) -> String {
    format!("\"{}\"", text.escape_debug())
}

fn set(names: &BTreeSet<String>) -> String {
    let strings: Vec<String> = names.iter().map(|name| string(name)).collect();
    format!("[{}]", strings.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(definition: Value) -> Grant {
        serde_json::from_value::<Grant>(definition)
            .unwrap()
            .with_id()
    }

    #[test]
    fn a_stored_grant_is_recognized_unless_its_policy_was_edited() {
        let stored = r#"// {"caller":{"group":"support"},"agent":"shop","tools":["lookup"]}
            @id("ID") @grant
            permit (principal in Group::"support", action in Action::"use", resource == Agent::"shop")
            when { action != Action::"invoke" || (context has tool && ["lookup"].contains(context.tool)) };
        "#;
        let id = "grant-support-shop-075a456d3663";
        let stored = stored.replace("ID", id);
        assert_eq!(Grant::parse(&stored).unwrap().id, id);
        for edited in [
            stored.replace("[\"lookup\"].", "[\"lookup\", \"refund\"]."),
            format!("{stored}permit (principal, action, resource);"),
            format!("{stored}// note\rpermit (principal, action, resource);"),
        ] {
            assert_eq!(Grant::parse(&edited), None, "{edited}");
        }
    }

    #[test]
    fn people_read_the_address_and_the_trail_keeps_the_name_in_policies() {
        let grant = grant(json!({ "caller": { "user": "ada_40acme.example" }, "agent": "shop" }));
        assert_eq!(
            grant.to_string(),
            "user ada@acme.example may use all of shop"
        );
        assert_eq!(
            grant.audit_text(),
            "user ada_40acme.example may use all of shop"
        );
    }

    #[test]
    fn any_name_gives_a_label_and_survives_the_text() {
        for name in ["a\"b\\", "x\n// y", "販売", &"long-".repeat(25)] {
            let grant = grant(json!({ "caller": { "group": name }, "agent": name }));
            assert!(kgents_types::is_label(&grant.id), "{}", grant.id);
            assert_eq!(Grant::parse(&grant.cedar()), Some(grant));
        }
    }
}
