//! Derives the permissions that a reflex needs, from its YAML source or else from its manifest.

use std::collections::BTreeSet;
use std::fmt;

use kgents_config::folder::read_rules;
use kgents_engine::reflexes::{LimitTarget, ReflexAction, Trigger, kubernetes};
use kgents_ports::Action;
use kgents_reflex_compiler::program::{Action as Step, Change, Expr, Kind, Program};
use kgents_reflex_host::reflexes::Owner;
use kgents_types::Failure;
use kgents_types::validate::invalid;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::grant::string;
use super::viewer::{choices, shown};
use super::{Caller, Grant};
use crate::review::Handles;

/// An action that a reflex may take.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "AccessPermit")]
pub struct Permit {
    /// The action's name in policies.
    pub action: String,
    /// The resources that it may be taken on.
    pub on: Scope,
}

/// The resources of a permit.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "AccessScope")]
pub enum Scope {
    /// Any resource.
    Any,
    /// The mesh as a whole.
    Mesh,
    /// One agent.
    Agent(String),
    /// One type of pheromone.
    Pheromone(String),
    /// One target of proposals, as `KIND/NAME`.
    Proposal(String),
}

impl Permit {
    /// The Cedar that follows `resource`, and the policy's condition.
    pub(super) fn cedar(&self) -> (String, String) {
        let scope = match &self.on {
            Scope::Any | Scope::Proposal(_) => String::new(),
            Scope::Mesh => " is Mesh".to_owned(),
            Scope::Agent(name) => format!(" == Agent::{}", string(name)),
            Scope::Pheromone(kind) => format!(" == Pheromone::{}", string(kind)),
        };
        let Scope::Proposal(target) = &self.on else {
            return (scope, String::new());
        };
        let condition = format!("\nwhen {{ context.target == {} }}", string(target));
        (scope, condition)
    }
}

impl fmt::Display for Permit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = match &self.on {
            Scope::Any => "any resource",
            Scope::Mesh => "the mesh",
            Scope::Agent(name) | Scope::Pheromone(name) | Scope::Proposal(name) => name,
        };
        write!(f, "{} on {resource}", self.action)
    }
}

/// Builds the grant for a reflex, and notes on it. Blocks. A rule of the mesh folder need not be
/// compiled yet.
pub(super) fn grant(handles: &Handles, name: &str) -> Result<(Grant, Vec<String>), Failure> {
    let mut notes = Vec::new();
    let needed = match source(handles, name) {
        Some(program) => of_program(&program),
        None => of_manifest(handles, name, &mut notes)?,
    };
    let permit = |(action, on): (Action, Scope)| Permit {
        action: action.name().to_owned(),
        on,
    };
    let kubernetes = handles.kubernetes.as_ref();
    let grant = Grant {
        id: String::new(),
        caller: Caller::Reflex(name.to_owned()),
        agent: None,
        tools: BTreeSet::new(),
        models: BTreeSet::new(),
        permits: needed.into_iter().map(permit).collect(),
        approval: false,
        act_alone: false,
        suspended: false,
        namespace: kubernetes.map(|it| it.namespace.get().to_owned()),
    };
    Ok((grant.with_id(), notes))
}

/// The valid YAML rule of this name in the mesh folder.
fn source(handles: &Handles, name: &str) -> Option<Program> {
    let files = read_rules(handles.folder.as_ref()?.dir()).ok()?;
    let mut sources = files.iter().filter(|file| !file.is_component);
    sources.find_map(|file| {
        let text = kgents_reflex_compiler::text(file.read.as_ref().ok()?).ok()?;
        kgents_reflex_compiler::name(text).filter(|own| own == name)?;
        Some(kgents_reflex_compiler::check(text).ok()?.program)
    })
}

fn sensed(trigger: &Trigger) -> Vec<(Action, Scope)> {
    match trigger {
        Trigger::Sense { kind, .. } => vec![(Action::Sense, Scope::Pheromone(kind.clone()))],
        _ => Vec::new(),
    }
}

fn of_program(program: &Program) -> Vec<(Action, Scope)> {
    let mut needed = sensed(&program.trigger);
    for step in program.then.iter().filter(|_| program.mode.is_enforce()) {
        let permit = match (&step.action, &program.trigger) {
            (
                Step::Emit {
                    kind,
                    target,
                    payload,
                    ..
                },
                _,
            ) => {
                let on_agent = || target.as_ref().map_or(Scope::Any, agent);
                match kind.literal_text().and_then(kubernetes::reflex_action) {
                    Some(ReflexAction::Event) => (Action::RecordEvent, on_agent()),
                    Some(ReflexAction::Annotate) => (Action::Annotate, on_agent()),
                    Some(ReflexAction::Scale) => (Action::Scale, on_agent()),
                    Some(_) => {
                        let target = payload.iter().find(|(key, _)| key == "target");
                        let on = target.map(|(_, target)| named(target, Scope::Proposal));
                        (Action::Propose, on.unwrap_or(Scope::Any))
                    }
                    None => (Action::Emit, named(kind, Scope::Pheromone)),
                }
            }
            (Step::Call { agent: name, .. }, _) => {
                needed.push((Action::List, agent(name)));
                (Action::Invoke, agent(name))
            }
            (Step::Route { agent: name } | Step::Change(Change::Canary { agent: name, .. }), _) => {
                (Action::Lead, agent(name))
            }
            (Step::Allow, Trigger::Request { to: Some(to), .. }) => {
                (Action::Screen, Scope::Agent(to.clone()))
            }
            (Step::Allow, _) => (Action::Screen, Scope::Any),
            (Step::Limit { agent, .. }, _) => {
                (Action::Limit, agent.as_ref().map_or(Scope::Mesh, limited))
            }
            (Step::Mark { agent: name, .. }, _) => (Action::Mark, agent(name)),
            (Step::Log { .. } | Step::Count { .. }, _) => (Action::Report, Scope::Mesh),
            // In the mesh folder, denials and changes need no policy.
            _ => continue,
        };
        needed.push(permit);
    }
    needed
}

/// The resource that a literal names. A computed name can be that of any resource.
fn named(name: &Expr, scope: fn(String) -> Scope) -> Scope {
    name.literal_text()
        .map_or(Scope::Any, |name| scope(name.to_owned()))
}

fn agent(name: &Expr) -> Scope {
    named(name, Scope::Agent)
}

/// The resource of a limit. Only the tool or the model in its target may be computed.
fn limited(target: &Expr) -> Scope {
    let (start, is_whole) = match &target.kind {
        Kind::Join(parts) => (parts.iter().map_while(Expr::literal_text).collect(), false),
        _ => match target.literal_text() {
            Some(text) => (text.to_owned(), true),
            None => (String::new(), false),
        },
    };
    match LimitTarget::parse(&start) {
        LimitTarget::Agent(_) if !is_whole => Scope::Any,
        target => target
            .agent()
            .map_or(Scope::Mesh, |name| Scope::Agent(name.to_owned())),
    }
}

fn of_manifest(
    handles: &Handles,
    name: &str,
    notes: &mut Vec<String>,
) -> Result<Vec<(Action, Scope)>, Failure> {
    let reflexes = &handles.reflexes;
    let Some((manifest, actions)) = reflexes.possible_actions(name) else {
        let names: Vec<String> = reflexes.names().iter().map(ToString::to_string).collect();
        let hint = choices("reflexes", &names);
        return Err(
            invalid(format!("no reflex is named `{}`", shown(name))).hint(format!(
                "`kgents check` shows files that do not load; {hint}"
            )),
        );
    };
    let is_of_tenant = matches!(reflexes.owner(name), Some(Owner::Tenant(_)));
    let mut needed = sensed(&manifest.trigger);
    for action in actions {
        match action {
            Action::Sense => {}
            Action::Report => needed.push((action, Scope::Mesh)),
            // The mesh confines a tenant's other actions to the tenant's own agents.
            Action::List | Action::Invoke | Action::Propose if is_of_tenant => notes.push(format!(
                "`{}` is not granted, because it would reach beyond the tenant; write a policy \
                 that names its resources",
                action.name()
            )),
            _ => needed.push((action, Scope::Any)),
        }
    }
    if needed.iter().any(|(_, on)| *on == Scope::Any) {
        let note = "the mesh folder has no YAML source of this reflex, so the resources that it \
                    acts on are unknown";
        notes.push(note.to_owned());
    }
    Ok(needed)
}
