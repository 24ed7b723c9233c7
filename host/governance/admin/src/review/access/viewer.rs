//! Resolves the names of agents and callers, within what the caller of an operation may see.

use std::collections::BTreeSet;
use std::sync::Arc;

use kgents_api_keys::Status;
use kgents_directory::Agent;

use kgents_kubernetes_api::login::ADMINS;
use kgents_ports::principal::{HomeCluster, PUBLIC_ACCOUNT, Principal};
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::Failure;
use kgents_types::caller::{
    ANONYMOUS, CallerId, KUBERNETES_PREFIX, PrincipalKind, is_spiffe_id, shell_word,
};
use kgents_types::json::{clip, escape_invisible};
use kgents_types::validate::invalid;

use super::Caller;
use crate::review::groups::NAMESPACE_PREFIX;
use crate::review::user_names::{self, UserNames};
use crate::review::{Handles, sources};

pub(super) const EVERYONE: &str = "everyone";
/// Stands for any member of a group. No policy is expected to name it.
const MEMBER: &str = "_member_";
const NAME_CHARS_MAX: usize = 256;
const LOCAL_NAME_HINT: &str =
    "give a name of this mesh, or for another cluster the group `cluster.NAME`";
/// How many valid names an error lists.
const LISTED_MAX: usize = 100;

/// The caller of an access operation.
#[derive(Clone)]
pub(super) struct Viewer {
    pub handles: Arc<Handles>,
    pub principal: Principal,
    pub is_administrator: bool,
    /// The holders of active API keys. Only an administrator may know them.
    pub key_holders: Vec<Principal>,
}

impl Viewer {
    pub fn new(handles: &Arc<Handles>, principal: &Principal) -> Result<Self, Failure> {
        let is_administrator = handles.context.administrator_decision(principal)?.allowed;
        Ok(Self::with_role(handles, principal, is_administrator))
    }

    /// Like [`Self::new`], for a caller whose role is already decided.
    pub fn with_role(
        handles: &Arc<Handles>,
        principal: &Principal,
        is_administrator: bool,
    ) -> Self {
        let context = &handles.context;
        let keys = handles.api_keys.list(context.now_ms()).into_iter();
        let keys = keys.filter(|key| is_administrator && key.status == Status::Active);
        let holders = keys.filter_map(|key| {
            let holder = Principal::parse(&key.subject, context.trust_domain()).ok()?;
            Some(holder.in_groups(key.groups))
        });
        Self {
            key_holders: holders.collect(),
            handles: Arc::clone(handles),
            principal: principal.clone(),
            is_administrator,
        }
    }

    /// The viewer's namespace, if it is a tenant's pod.
    pub fn tenant(&self) -> Option<String> {
        self.handles.tenant(self.principal.namespace()?)
    }

    fn is_foreign(&self, namespace: Option<&str>) -> bool {
        self.tenant()
            .is_some_and(|tenant| Some(tenant.as_str()) != namespace)
    }

    /// The agents that the viewer may list. A tenant sees only its own.
    pub fn agents(&self) -> Result<Vec<Arc<Agent>>, Failure> {
        let exchange = &self.handles.context.exchange;
        let directory = exchange.catalog.directory();
        let mut agents: Vec<_> = directory.agents().collect();
        agents.retain(|agent| !self.is_foreign(agent.origin.namespace()));
        let requests: Vec<_> = agents
            .iter()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let decisions = exchange.evaluate_all(&self.principal, &requests)?;
        let listed = agents.into_iter().zip(decisions);
        let listed = listed.filter(|(_, decision)| decision.allowed);
        Ok(listed.map(|(agent, _)| Arc::clone(agent)).collect())
    }

    pub fn agent(&self, name: &str) -> Result<Arc<Agent>, Failure> {
        let agents = self.agents()?;
        let found = agents.iter().find(|agent| agent.name == name);
        found.cloned().ok_or_else(|| {
            let names = agents.iter().map(|agent| &agent.name);
            kgents_directory::unknown(&shown(name)).hint(choices("agents", names))
        })
    }

    /// The policies whose text the viewer may read.
    pub fn sources(&self) -> Result<Vec<sources::Listed>, Failure> {
        let mut sources = sources::list(&self.handles, &self.principal)?.policies;
        sources.retain(|source| {
            source.text.is_some() && !self.is_foreign(source.namespace.as_deref())
        });
        Ok(sources)
    }

    /// The mesh's sources of users, with the users who have an API key or have used single sign-on.
    pub fn user_names(&self) -> UserNames<'_> {
        let context = &self.handles.context;
        let holders = self.key_holders.iter();
        let users = holders.filter(|holder| holder.kind() == PrincipalKind::User);
        let mut known: Vec<_> = users.map(|user| user.name().to_owned()).collect();
        if self.is_administrator {
            known.extend(self.handles.api_keys.addresses.names());
        }
        UserNames {
            trust_domain: context.trust_domain(),
            prefixes: context.user_prefixes(),
            known,
        }
    }

    /// Resolves a user's name to the one in policies, as [`UserNames::resolve`] does. An API key
    /// for an email address does not change which user the address stands for.
    pub fn user(&self, name: &str) -> Result<Caller, Failure> {
        require_user_name(name)?;
        let users = self.user_names();
        let user = match users.with_key(name) {
            Some((external, _)) => Ok(external),
            None => users.resolve(name),
        };
        Ok(Caller::User(user.map_err(|error| not_a_user(name, error))?))
    }

    /// The user of the API keys of an email address, if [`Self::user`] returns another.
    pub fn key_user(&self, name: &str) -> Option<String> {
        let users = self.user_names();
        let (_, local) = users.with_key(name)?;
        Some(users.unambiguous(&local))
    }

    /// A principal that policies take for the caller, in these groups.
    pub fn principal_of(&self, caller: &Caller, groups: &[String]) -> Result<Principal, Failure> {
        let home = self.handles.context.trust_domain();
        let name = caller.entity().1;
        require_plain(name)?;
        let (kind, own_name, namespace) = match caller {
            Caller::User(_) if name == ANONYMOUS => return Ok(Principal::anonymous(home)),
            Caller::User(_) => (PrincipalKind::User, name, None),
            Caller::Reflex(_) => (PrincipalKind::Reflex, name, None),
            Caller::CallingAgent(_) => (PrincipalKind::Agent, name, None),
            Caller::Group(_) => match name.strip_prefix(NAMESPACE_PREFIX) {
                Some(namespace) => (PrincipalKind::Agent, MEMBER, Some(namespace)),
                None => (PrincipalKind::User, MEMBER, None),
            },
        };
        let id = CallerId::new(home, kind, own_name).map_err(|_| unusable_name(name))?;
        let is_pod = matches!(caller, Caller::CallingAgent(_)) && self.handles.kubernetes.is_some();
        let namespace = if is_pod {
            id.parts().namespace()
        } else {
            namespace
        };
        let mut principal = Principal::new(id.parts(), home);
        let mut groups = groups.to_vec();
        if let Some(namespace) = namespace {
            groups.push(format!("{NAMESPACE_PREFIX}{namespace}"));
            principal = principal.in_namespace(namespace);
        }
        if let Caller::Group(group) = caller {
            groups.push(group.clone());
            let cluster = group.strip_prefix("cluster.");
            if let Some(name) = cluster.or((group == "clusters").then_some(MEMBER)) {
                let name = name.to_owned();
                let region = None;
                let visitor = principal.in_groups(groups);
                return Ok(visitor.with_home_cluster(HomeCluster { name, region }));
            }
        }
        if let Some(oauth) = &self.handles.oauth
            && name.starts_with(&oauth.prefix)
            && oauth.missing_restriction().is_some()
        {
            groups.push(format!("{}{PUBLIC_ACCOUNT}", oauth.prefix));
        }
        let keys = &self.handles.api_keys;
        Ok(keys.with_addresses(principal.in_groups(groups)))
    }

    /// The caller's principals: one for each set of groups on its API keys, with `groups` added.
    pub fn logins(&self, caller: &Caller, groups: &[String]) -> Result<Vec<Principal>, Failure> {
        let bare = self.principal_of(caller, groups)?;
        let keys = self.key_holders.iter();
        let keys = keys.filter(|holder| holder.svid() == bare.svid());
        let with_groups =
            |holder: &Principal| holder.groups().iter().chain(groups).cloned().collect();
        let sets: BTreeSet<BTreeSet<String>> = keys.map(with_groups).collect();
        let login = |set: BTreeSet<String>| self.principal_of(caller, &Vec::from_iter(set));
        if sets.is_empty() {
            Ok(vec![bare])
        } else {
            sets.into_iter().map(login).collect()
        }
    }

    fn has_key(&self, caller: &Caller) -> bool {
        let mut holders = self.key_holders.iter();
        match caller {
            Caller::Group(group) => holders.any(|holder| holder.groups().contains(group)),
            _ => self
                .principal_of(caller, &[])
                .is_ok_and(|own| holders.any(|holder| holder.svid() == own.svid())),
        }
    }

    /// Says who would match a caller, unless the mesh knows that somebody does. Blocks.
    pub fn doubt(&self, caller: &Caller) -> Option<String> {
        let name = caller.entity().1;
        let kubernetes = self.handles.kubernetes.is_some();
        let is_everyone = matches!(caller, Caller::Group(_)) && name == EVERYONE;
        if matches!(caller, Caller::Reflex(_)) || self.has_key(caller) || is_everyone {
            return None;
        }
        let is_agent = matches!(caller, Caller::CallingAgent(_));
        let has_sidecar = || matches!(self.handles.sidecars.exists(name), Ok(true));
        if is_agent && self.is_administrator && has_sidecar() {
            return None;
        }
        let oauth = self.handles.oauth.as_ref();
        if let Some(oauth) = oauth.filter(|oauth| !is_agent && name.starts_with(&oauth.prefix)) {
            let claim = match caller {
                Caller::User(_) => format!("`{}` claim is", oauth.subject),
                _ => "groups include".to_owned(),
            };
            return Some(format!(
                "the {caller} matches OAuth tokens whose {claim} exactly this name; the mesh \
                 cannot check that there are any"
            ));
        }
        let is_assigned = match caller {
            Caller::CallingAgent(_) | Caller::Reflex(_) => name.contains('.'),
            _ if name.starts_with(KUBERNETES_PREFIX) || name == ADMINS => kubernetes,
            Caller::Group(_) => kgents_api_keys::check_groups(&[name.to_owned()]).is_err(),
            Caller::User(_) => name == ANONYMOUS,
        };
        if is_assigned || !self.is_administrator {
            return Some(format!("the mesh has not checked that the {caller} exists"));
        }
        let flags = match caller {
            Caller::Group(_) => "--user NAME --group",
            Caller::User(_) => "--user",
            Caller::CallingAgent(_) | Caller::Reflex(_) => "--agent",
        };
        let name = caller.display_name();
        let mut note = format!(
            "no API key has the {caller} yet; create one with `kgents keys create {flags} {}`",
            shell_word(&name)
        );
        if !is_agent {
            for prefix in self.handles.context.user_prefixes() {
                note.push_str(&format!(". For a single sign-on, write `{prefix}{name}`"));
            }
        }
        Some(note)
    }
}

/// Refuses a name that nobody can have, or that would not read as what it is.
pub(super) fn require_plain(name: &str) -> Result<(), Failure> {
    if is_spiffe_id(name) {
        return Err(invalid("a grant cannot name a SPIFFE ID").hint(LOCAL_NAME_HINT));
    }
    require_visible(name)
}

/// Like [`require_visible`], and also refuses an email address with other text around it.
pub(super) fn require_user_name(name: &str) -> Result<(), Failure> {
    require_visible(name)?;
    kgents_api_keys::check_address(name)
}

/// Refuses a name that would not read as what it is.
pub(super) fn require_visible(name: &str) -> Result<(), Failure> {
    if name.is_empty() || name.trim() != name || shown(name) != name {
        return Err(
            invalid(format!("`{}` is not a valid name", shown(name))).hint(format!(
                "a name has 1 to {NAME_CHARS_MAX} visible characters, and no space at either end"
            )),
        );
    }
    Ok(())
}

/// A caller's or a server's text, for a message.
pub(super) fn shown(text: &str) -> String {
    escape_invisible(&clip(text, NAME_CHARS_MAX))
}

/// A hint that lists the valid names.
pub(super) fn choices<'a>(what: &str, names: impl IntoIterator<Item = &'a String>) -> String {
    let names: BTreeSet<String> = names.into_iter().map(|name| shown(name)).collect();
    let listed = Vec::from_iter(names.iter().take(LISTED_MAX).cloned()).join(", ");
    match names.len() {
        0 => format!("there are no {what}"),
        1..=LISTED_MAX => format!("the {what} are: {listed}"),
        count => format!("the {count} {what} start with: {listed}"),
    }
}

pub(super) fn unusable_name(name: &str) -> Failure {
    invalid(format!("no caller can have the name `{name}`"))
        .hint("use up to 128 letters, digits, `.`, `_` and `-`, or a user's email address")
}

pub(super) fn not_a_user(name: &str, error: user_names::Error) -> Failure {
    match error {
        user_names::Error::Invalid(_) => unusable_name(name),
        user_names::Error::NotLocalUser => {
            invalid(format!("`{name}` is not a user of this mesh")).hint(LOCAL_NAME_HINT)
        }
        user_names::Error::Ambiguous(users) => ambiguous_user(name, &users),
    }
}

/// The hint has names that can be pasted into a command.
pub(in crate::review) fn ambiguous_user(name: &str, users: &BTreeSet<String>) -> Failure {
    let words: Vec<String> = users.iter().map(|user| shell_word(user).into()).collect();
    invalid(format!("`{name}` can be more than one user")).hint(choices("users", &words))
}
