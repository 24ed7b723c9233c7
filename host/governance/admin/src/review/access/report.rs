//! Asks the policy decider what callers can use.

use std::collections::BTreeSet;
use std::sync::Arc;

use kgents_directory::Agent;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Annotations, DependsOn, Item, PolicyDecision, PolicyRequest, Resource};
use kgents_ports::{blocking, bug};
use kgents_types::Failure;
use kgents_types::caller::PrincipalKind;
use kgents_types::validate::invalid;

use super::viewer::{EVERYONE, Viewer};
use super::{AccessQuestion, AccessReport, Caller, Entry, Grant, Kind, Verdict};
use crate::review::item::ServerCall;
use crate::review::{Handles, ReviewService};

/// Bounds the work of a report about an agent, which evaluates each of its items for each caller.
const CALLERS_MAX: usize = 1000;

impl ReviewService {
    /// Reports what a caller can use, or who can use an agent.
    pub async fn explain_access(
        &self,
        principal: &Principal,
        question: AccessQuestion,
    ) -> Result<AccessReport, Failure> {
        let viewer = Viewer::new(&self.handles, principal)?;
        let callers = match (&question.user, &question.calling_agent) {
            (Some(_), Some(_)) => return Err(invalid("give `user` or `calling_agent`, not both")),
            (Some(user), None) => viewer.grantees(user)?,
            (None, Some(agent)) => vec![Caller::CallingAgent(agent.clone())],
            (None, None) => Vec::from_iter(question.groups.first().cloned().map(Caller::Group)),
        };
        let mut survey = Survey::new(viewer);
        if !callers.is_empty() && question.agent.is_none() && survey.viewer.tenant().is_none() {
            let (models, missing) = self.handles.models.models().await;
            survey.models.extend(models);
            let note = |name| format!("the provider `{name}` did not list its models");
            survey.notes.extend(missing.into_iter().map(note));
        }
        blocking(move || survey.report(&callers, &question)).await
    }
}

/// The agents and models to evaluate for each caller.
pub(super) struct Survey {
    pub viewer: Viewer,
    pub agents: Vec<Arc<Agent>>,
    pub models: BTreeSet<String>,
    pub notes: BTreeSet<String>,
}

impl Survey {
    pub const fn new(viewer: Viewer) -> Self {
        Self {
            viewer,
            agents: Vec::new(),
            models: BTreeSet::new(),
            notes: BTreeSet::new(),
        }
    }

    fn report(
        mut self,
        callers: &[Caller],
        question: &AccessQuestion,
    ) -> Result<AccessReport, Failure> {
        self.agents = match &question.agent {
            Some(name) => vec![self.viewer.agent(name)?],
            None => self.viewer.agents()?,
        };
        let mut grants = Vec::new();
        let mut named = BTreeSet::new();
        for source in self.viewer.sources()? {
            match Grant::in_source(&source) {
                Some(grant) if question.agent.is_some() && grant.agent != question.agent => {}
                Some(grant) => grants.push(grant),
                None => named.extend(callers_in(&source.text.unwrap_or_default())),
            }
        }
        let mut access = Vec::new();
        if !callers.is_empty() {
            // A provider may serve a model that it does not list.
            let granted = grants.iter().flat_map(|grant| &grant.models);
            let served = granted.filter(|model| self.viewer.handles.models.serves(model));
            self.models.extend(served.cloned());
            let mut logins = Vec::new();
            for caller in callers {
                for login in self.viewer.logins(caller, &question.groups)? {
                    access.extend(self.entries(caller, &login, question.all)?);
                    logins.push(login);
                }
                self.note_caller(caller);
                self.notes.extend(self.viewer.removal_note(caller));
            }
            grants.retain(|grant| match &grant.caller {
                Caller::Group(group) => logins.iter().any(|login| is_member(login, group)),
                own => callers.contains(own),
            });
        } else if question.agent.is_some() {
            named.extend(grants.iter().map(|grant| grant.caller.clone()));
            access = self.entries_of_all(named)?;
        }
        let handles = &self.viewer.handles;
        self.notes.extend(
            grants
                .iter()
                .filter_map(|grant| why_without_effect(handles, grant)),
        );
        if !self.viewer.is_administrator {
            let note = "API keys, and policies that you may not approve, add no callers or grants";
            self.notes.insert(note.to_owned());
        }
        if !self.viewer.handles.policies.status().problems.is_empty() {
            let note = "a policy file is invalid, so its last valid version is in force";
            self.notes.insert(format!("{note}; run `kgents check`"));
        }
        let is_overview = callers.is_empty() && question.agent.is_none();
        if is_overview {
            self.notes.extend(self.viewer.unfinished_removals());
        }
        Ok(AccessReport {
            removed_users: if is_overview {
                self.viewer.removed_users()
            } else {
                Vec::new()
            },
            access,
            grants,
            notes: self.notes.into_iter().collect(),
        })
    }

    /// Notes what the mesh cannot know about a caller.
    fn note_caller(&mut self, caller: &Caller) {
        let delegation = &self.viewer.handles.context.exchange.delegation;
        let note = match caller {
            Caller::Group(_) => "a member may have other access by its name or its other groups",
            Caller::CallingAgent(_) if delegation.settings.is_enforced => {
                "delegation is enforced, so a call for a user needs her access too, and any other \
                 needs `act-alone`"
            }
            _ => "the mesh knows only the groups of API keys; add those of a token with --group",
        };
        self.notes.insert(note.to_owned());
        self.notes.extend(self.viewer.doubt(caller));
    }

    /// The entries of `everyone`, and where the `named` callers and the holders of keys differ.
    fn entries_of_all(&mut self, mut named: BTreeSet<Caller>) -> Result<Vec<Entry>, Failure> {
        let holders = self.viewer.key_holders.iter();
        named.extend(holders.filter_map(|holder| match holder.kind() {
            PrincipalKind::User => Some(Caller::User(holder.name().to_owned())),
            PrincipalKind::Agent => Some(Caller::CallingAgent(holder.name().to_owned())),
            PrincipalKind::Gateway | PrincipalKind::Reflex => None,
        }));
        let everyone = Caller::Group(EVERYONE.to_owned());
        let common = self.entries(&everyone, &self.viewer.principal_of(&everyone, &[])?, false)?;
        let mut access = common.clone();
        for caller in named.iter().take(CALLERS_MAX) {
            let Ok(logins) = self.viewer.logins(caller, &[]) else {
                self.notes
                    .insert(format!("the {caller} is not a caller of this cluster"));
                continue;
            };
            for login in logins {
                let common = if is_member(&login, EVERYONE) {
                    &*common
                } else {
                    &[]
                };
                let entries = self.entries(caller, &login, !common.is_empty())?;
                access.extend(entries.into_iter().filter(|entry| differs(entry, common)));
            }
        }
        if named.len() > CALLERS_MAX {
            let note = format!("only {CALLERS_MAX} of {} callers were checked", named.len());
            self.notes
                .insert(format!("{note}; ask with --user or --group"));
        }
        Ok(access)
    }

    /// One principal's entries. Unless `all` is set, they omit what no policy permits or forbids.
    pub fn entries(
        &mut self,
        caller: &Caller,
        principal: &Principal,
        all: bool,
    ) -> Result<Vec<Entry>, Failure> {
        let handles = &*self.viewer.handles;
        let mut entries = Vec::new();
        let exchange = &handles.context.exchange;
        let mut add = |agent: Option<&Agent>, kind, name: &str, decision: &PolicyDecision, open| {
            if all || decision.allowed || decision.policy != PolicyDecision::none().policy {
                entries.push(Entry {
                    caller: caller.clone(),
                    groups: principal.groups().to_vec(),
                    agent: agent.map(|agent| agent.name.clone()),
                    kind,
                    name: name.to_owned(),
                    verdict: verdict(decision),
                    depends_on_arguments: open,
                    policy: decision.policy.to_string(),
                });
            }
        };
        for agent in self.agents.iter().map(Arc::as_ref) {
            let requests = [Action::List, Action::Invoke]
                .map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
            let decisions = exchange.evaluate_all(principal, &requests)?;
            let denial = decisions.iter().find(|decision| !decision.allowed);
            let whole = denial.or(decisions.last()).ok_or_else(|| bug())?;
            let is_server = agent.card.is_server();
            if !is_server || !whole.allowed || whole.depends_on == DependsOn::Agent {
                add(Some(agent), Kind::Agent, &agent.name, whole, false);
            }
            if !is_server || !(whole.allowed || all) {
                continue;
            }
            let Some(items) = items(handles, agent) else {
                let note = format!("`{}` has not listed its tools yet", agent.name);
                self.notes.insert(note);
                continue;
            };
            let call = ServerCall {
                policies: &handles.policies,
                exchange: Some(exchange),
                principal,
                server: agent,
            };
            for (kind, name, item) in items {
                if whole.allowed {
                    let found = call.decide(&item, whole.clone())?;
                    add(
                        Some(agent),
                        kind,
                        &name,
                        &found.decision,
                        found.needs_arguments,
                    );
                } else {
                    add(Some(agent), kind, &name, whole, false);
                }
            }
        }
        let decisions = handles.models.decide(exchange, principal, &self.models)?;
        for (model, decision) in self.models.iter().zip(&decisions) {
            add(None, Kind::Model, model, decision, false);
        }
        Ok(entries)
    }
}

/// Names a grant whose agent is gone, or has moved to a namespace that its policy does not cover.
fn why_without_effect(handles: &Handles, grant: &Grant) -> Option<String> {
    let name = grant.agent.as_ref()?;
    let directory = handles.context.exchange.catalog.directory();
    let agent = directory.agent(name);
    let namespace = grant.namespace.as_deref();
    let (place, is_there) = match namespace.and_then(|namespace| handles.tenant(namespace)) {
        Some(tenant) => (
            format!("the namespace `{tenant}`"),
            agent.is_some_and(|agent| agent.origin.namespace() == Some(&tenant)),
        ),
        None => ("the mesh".to_owned(), agent.is_some()),
    };
    let id = &grant.id;
    (!is_there).then(|| {
        format!(
            "`{id}` has no effect while {place} has no agent `{name}`; to remove it, run \
             `kgents access revoke {id}`"
        )
    })
}

/// Whether an entry says something that the `common` entries of all callers do not.
fn differs(entry: &Entry, common: &[Entry]) -> bool {
    let decision = |entry: &Entry| {
        (
            entry.verdict,
            entry.depends_on_arguments,
            entry.policy.clone(),
        )
    };
    let is_same_item = |other: &&Entry| other.kind == entry.kind && other.name == entry.name;
    match common.iter().find(is_same_item) {
        Some(other) => decision(other) != decision(entry),
        None => *entry.policy != *PolicyDecision::none().policy,
    }
}

const fn verdict(decision: &PolicyDecision) -> Verdict {
    match (decision.allowed, &decision.approval) {
        (false, _) => Verdict::Denied,
        (true, Some(_)) => Verdict::Approval,
        (true, None) => Verdict::Allowed,
    }
}

fn is_member(principal: &Principal, group: &str) -> bool {
    let is_local = crate::context::is_local(principal);
    match group {
        EVERYONE => is_local,
        "clusters" => principal.home_cluster().is_some(),
        _ => principal.groups().iter().any(|own| own == group),
    }
}

/// A server's cached lists; `None` until it has sent them.
pub(super) fn items(handles: &Handles, server: &Agent) -> Option<Vec<(Kind, String, Item)>> {
    let offer = handles.context.exchange.upstream.offer(server)?;
    let mut items = Vec::new();
    for (kind, list, key) in [
        (Kind::Tool, "tools", "name"),
        (Kind::Prompt, "prompts", "name"),
        (Kind::Resource, "resources", "uri"),
        (Kind::Template, "resourceTemplates", "uriTemplate"),
    ] {
        let entries = offer.member(list).map(|list| list.elements());
        let names = entries
            .into_iter()
            .flatten()
            .filter_map(|entry| serde_json::from_slice(entry.member(key)?.as_bytes()).ok());
        items.extend(names.map(|name: String| {
            let item = match kind {
                // `ServerCall` adds the server's annotations.
                Kind::Tool => Item::Tool {
                    name: name.clone(),
                    annotations: Annotations::default(),
                    arguments: None,
                },
                Kind::Prompt => Item::Prompt {
                    name: name.clone(),
                    arguments: None,
                },
                Kind::Resource => Item::Resource { uri: name.clone() },
                _ => Item::AnyResource,
            };
            (kind, name, item)
        }));
    }
    Some(items)
}

/// The users, groups and agents that a Cedar text names. An agent may be there as a resource.
pub(super) fn callers_in(text: &str) -> Vec<Caller> {
    let mut parts = text.split("::").map(str::trim).peekable();
    let mut callers = Vec::new();
    while let (Some(before), Some(after)) = (parts.next(), parts.peek()) {
        let name = after.strip_prefix('"').and_then(|id| id.split('"').next());
        let name = name.unwrap_or_default().to_owned();
        callers.extend(
            match before
                .rsplit(|character: char| !character.is_alphabetic())
                .next()
            {
                _ if name.is_empty() => None,
                Some("User") => Some(Caller::User(name)),
                Some("Group") => Some(Caller::Group(name)),
                Some("Agent") => Some(Caller::CallingAgent(name)),
                _ => None,
            },
        );
    }
    callers
}
