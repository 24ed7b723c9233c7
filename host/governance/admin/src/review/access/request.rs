//! Turns a request into a grant, and checks its names against the mesh.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use kgents_directory::Agent;
use kgents_ports::blocking;
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind};

use super::report::items;
use super::viewer::{Viewer, choices, require_plain, shown};
use super::{Caller, Grant, Kind, NewGrant, reflex};
use crate::review::Handles;

/// How long to wait for a server's list of tools.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

impl NewGrant {
    /// Builds the grant. Its tools and models are unchecked, since the viewer may not know them.
    pub(super) fn to_grant(&self, viewer: &Viewer) -> Result<Grant, Failure> {
        let caller = match (&self.user, &self.group, &self.calling_agent) {
            (Some(user), None, None) => viewer.user(user)?,
            (None, Some(group), None) => Caller::Group(group.clone()),
            (None, None, Some(agent)) => Caller::CallingAgent(agent.clone()),
            _ => {
                return Err(invalid(
                    "give exactly one of `user`, `group`, `calling_agent` and `reflex`",
                ));
            }
        };
        viewer.principal_of(&caller, &[])?;
        let agent = match (&self.agent, &self.models) {
            (Some(name), None) => Some(viewer.agent(name)?),
            (None, Some(_)) if self.approval || self.tools.is_some() => {
                return Err(invalid(
                    "a grant of models has no `tools` and no `approval`",
                ));
            }
            (None, Some(_)) => None,
            _ => return Err(invalid("give exactly one of `agent` and `models`")),
        };
        // In its agent's namespace, a grant does not pass to a later owner of the agent's name.
        let namespace = viewer.handles.kubernetes.as_ref().map(|kubernetes| {
            let own = agent.as_ref().and_then(|agent| agent.origin.namespace());
            own.unwrap_or(kubernetes.namespace.get()).to_owned()
        });
        let names = |list: &Option<Vec<String>>| -> BTreeSet<String> {
            let names = list.iter().flatten().filter(|name| !name.is_empty());
            names.cloned().collect()
        };
        let grant = Grant {
            id: String::new(),
            act_alone: matches!(caller, Caller::CallingAgent(_)),
            caller,
            agent: self.agent.clone(),
            tools: names(&self.tools),
            models: names(&self.models),
            permits: BTreeSet::new(),
            approval: self.approval,
            suspended: false,
            namespace,
        };
        Ok(grant.with_id())
    }

    /// Builds the grant for the reflex `name`, and notes on it.
    pub(super) async fn to_reflex_grant(
        &self,
        viewer: &Viewer,
        name: &str,
    ) -> Result<(Grant, Vec<String>), Failure> {
        let names = [&self.user, &self.group, &self.calling_agent, &self.agent];
        let has_list = self.tools.is_some() || self.models.is_some();
        if names.iter().any(|name| name.is_some()) || has_list || self.approval {
            return Err(invalid(
                "a grant to a `reflex` has no other field than `dry_run`",
            ));
        }
        let handles = Arc::clone(&viewer.handles);
        let name = name.to_owned();
        blocking(move || reflex::grant(&handles, &name)).await
    }

    /// Fails unless the grant's tools or models exist. Returns what could not be checked.
    pub(super) async fn check(
        &self,
        viewer: &Viewer,
        grant: &Grant,
    ) -> Result<Vec<String>, Failure> {
        let mut names = grant.tools.iter().chain(&grant.models);
        names.try_for_each(|name| require_plain(name))?;
        match (&grant.agent, &self.tools) {
            _ if self.reflex.is_some() => Ok(Vec::new()),
            (None, _) => check_models(&viewer.handles, &grant.models).await,
            (Some(_), None) => Ok(Vec::new()),
            (Some(name), Some(_)) => {
                let server = viewer.agent(name)?;
                match check_tools(&viewer.handles, &server, &grant.tools).await {
                    Err(failure) if self.dry_run && failure.kind == FailureKind::Unavailable => Ok(
                        vec![format!("{}, so they were not checked", failure.message)],
                    ),
                    checked => checked.map(|()| Vec::new()),
                }
            }
        }
    }
}

async fn check_tools(
    handles: &Handles,
    server: &Agent,
    wanted: &BTreeSet<String>,
) -> Result<(), Failure> {
    let name = &server.name;
    if !server.card.is_server() {
        return Err(
            invalid(format!("`{name}` is not an MCP server, so it has no tools"))
                .hint("leave out --tools to grant the whole agent"),
        );
    }
    let known = || {
        let tools = items(handles, server)?.into_iter();
        let tools = tools.filter(|(kind, ..)| *kind == Kind::Tool);
        Some(tools.map(|(_, name, _)| name).collect::<BTreeSet<_>>())
    };
    if known().is_none_or(|known| !wanted.is_subset(&known)) {
        // A tool may be new. If the server is down, its last list counts.
        let listing = handles.context.exchange.upstream.read_offer(server);
        let _ = tokio::time::timeout(LIST_TIMEOUT, listing).await;
    }
    let known = known();
    // An empty list must never open the whole server, also in a dry run.
    if wanted.is_empty() {
        let hint = known.map(|known| format!("{}; ", choices("tools", &known)));
        let hint = format!("{}leave out --tools to grant all", hint.unwrap_or_default());
        return Err(invalid("the list of tools is empty").hint(hint));
    }
    let known = known.ok_or_else(|| {
        let message = format!("`{name}` has not listed its tools yet");
        Failure::new(FailureKind::Unavailable, message).hint(format!(
            "start the server; `kgents agents show {name}` has its status"
        ))
    })?;
    let Some(unknown) = wanted.difference(&known).next() else {
        return Ok(());
    };
    let hint = match unknown.split_once("__") {
        Some((_, own)) if known.contains(own) => format!("write `{own}`, without the prefix; "),
        _ if server.card.is_pinned() => "a new or changed tool needs approval first; ".to_owned(),
        _ => String::new(),
    };
    Err(
        invalid(format!("`{name}` has no tool `{}`", shown(unknown)))
            .hint(hint + &choices("tools", &known)),
    )
}

async fn check_models(
    handles: &Handles,
    wanted: &BTreeSet<String>,
) -> Result<Vec<String>, Failure> {
    let (listed, _) = handles.models.models().await;
    let is_unknown = |name: &&String| name.contains('*') || !handles.models.serves(name);
    let message = match wanted.iter().find(is_unknown) {
        Some(unknown) => format!("no model or alias is named `{unknown}`"),
        None if wanted.is_empty() => "the list of models is empty".to_owned(),
        None => {
            let unlisted = wanted.iter().filter(|name| !listed.contains(name));
            let note = |name| format!("`{name}` matches a provider's `models`, but none lists it");
            return Ok(unlisted.map(note).collect());
        }
    };
    Err(invalid(message).hint(choices("models", &listed)))
}
