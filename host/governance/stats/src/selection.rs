//! Selects the calls that a question is about and that its viewer may see, and names them. Pure.

use kgents_compliance::CallerFilter;
use kgents_types::caller::{CallerRef, is_spiffe_id};

use crate::call::{Key, NONE};
use crate::model::Labels;

/// Stands for the callers and targets of the calls that agents made for a member.
const ON_BEHALF: &str = "(on your behalf)";

/// The caller who asks.
pub struct Viewer {
    /// Its SPIFFE ID, if it may see only the requests that it began.
    pub own_only: Option<String>,
    /// The mesh's trust domain. Its callers are named without it.
    pub trust_domain: String,
    /// Returns the filter for a name in a question.
    pub caller_filter: Box<dyn Fn(&str) -> CallerFilter + Send + Sync>,
    /// The currency of the prices.
    pub currency: String,
}

/// The filters of a question.
pub(crate) struct Selection<'a> {
    pub viewer: &'a Viewer,
    /// The caller and the user.
    callers: [Option<CallerFilter>; 2],
    pub group: Option<&'a str>,
    /// The agent, the tool and the model.
    targets: [Option<&'a str>; 3],
}

impl<'a> Selection<'a> {
    /// Takes the filters `caller`, `user`, `group`, `agent`, `tool` and `model`.
    pub fn new(viewer: &'a Viewer, filters: [&'a Option<String>; 6]) -> Self {
        let [caller, user, group, agent, tool, model] = filters.map(Option::as_deref);
        Self {
            viewer,
            callers: [caller, user].map(|name| name.map(&viewer.caller_filter)),
            group,
            targets: [agent, tool, model],
        }
    }

    /// The key as the viewer may see it, if it passes all filters but `group`.
    pub fn select<'k>(&self, key: Key<&'k str>) -> Option<Key<&'k str>> {
        let key = match &self.viewer.own_only {
            Some(own) if own != key.user => return None,
            // She may not know the agents, tools and models behind those that she calls.
            Some(_) if key.is_delegated => Key {
                caller: ON_BEHALF,
                tool: None,
                ..key.with_target(ON_BEHALF)
            },
            _ => key,
        };
        let mut callers = self.callers.iter().zip([key.caller, key.user]);
        let mut targets = self.targets.iter().zip([key.agent, key.tool, key.model]);
        let is_match = targets.all(|(wanted, name)| wanted.is_none() || *wanted == name)
            && callers.all(|(wanted, id)| wanted.as_ref().is_none_or(|wanted| wanted.matches(id)));
        is_match.then_some(key)
    }

    /// The groups that a call counts in; none if it does not pass the filter `group`.
    pub fn groups<'k>(&self, mut groups: Vec<&'k str>) -> Vec<&'k str> {
        if groups.is_empty() {
            groups.push(NONE);
        }
        groups.retain(|group| self.group.is_none_or(|wanted| wanted == *group));
        groups
    }

    /// The labels of a key in a response. An empty caller or user is left out.
    pub fn labels(&self, key: Key<&str>) -> Labels {
        let name = |id: &str| {
            let home = &self.viewer.trust_domain;
            let name = CallerRef::of(id).map_or(id, |caller| caller.cedar_id(home));
            (!id.is_empty()).then(|| name.to_owned())
        };
        let id = |id: &str| is_spiffe_id(id).then(|| id.to_owned());
        Labels {
            caller: name(key.caller),
            caller_id: id(key.caller),
            user: name(key.user),
            user_id: id(key.user),
            group: None,
            agent: key.agent.map(str::to_owned),
            tool: key.tool.map(str::to_owned),
            model: key.model.map(str::to_owned),
        }
    }
}
