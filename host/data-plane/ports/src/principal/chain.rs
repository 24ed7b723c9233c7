//! An agent that calls on behalf of earlier callers, and the identity that belongs to a card.

use std::collections::BTreeSet;
use std::sync::Arc;

use kgents_directory::Agent;
use kgents_types::caller::PrincipalKind;
use kgents_types::validate::ID_BYTES_MAX;
use sha2::{Digest as _, Sha256};

use super::{Facts, Principal};

/// The callers of a delegated call, as policies see them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The original caller.
    pub origin: Principal,
    /// The agents since, in order. The last one makes this call.
    pub via: Vec<Principal>,
    /// When the original caller needs a permit too.
    pub check: OriginCheck,
}

/// When a call needs a permit of the original caller too. Her `forbid`s apply without that.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OriginCheck {
    /// For every target.
    Always,
    /// For agents whose card asks for it.
    IfLabelled,
    /// This process checks neither. The caller's sidecar lacks other callers' policies.
    Elsewhere,
}

/// The data classes and the subject of a request, the first declared class first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Declarations {
    /// The classes; some may be repeated.
    pub data_classes: Vec<String>,
    /// The person that the data is about.
    pub subject: Option<String>,
}

impl Principal {
    /// The same caller, in a call that goes on with the data of an earlier one. The earlier class comes
    /// first, and a class of its own applies too. A subject of its own replaces the earlier one.
    #[must_use]
    pub fn inheriting(mut self, earlier: &Declarations) -> Self {
        if let Some(subject) = earlier
            .subject
            .as_ref()
            .filter(|_| self.subject().is_none())
        {
            self = self.about(subject);
        }
        let Some((first, others)) = earlier.data_classes.split_first() else {
            return self;
        };
        let others = others.iter().map(String::as_str).chain(self.data_classes());
        let others: BTreeSet<_> = others.filter(|class| class != first).collect();
        let others: Vec<_> = others.into_iter().map(str::to_owned).collect();
        let policy_key = Some(format!(
            "{} with {first:?} and {others:?}",
            self.policy_key()
        ));
        Self(Arc::new(Facts {
            data_class: Some(first.clone()),
            other_data_classes: others,
            policy_key,
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The same agent, in work that goes on outside the chain of a request of `user`. Her `forbid`s
    /// still apply, but she lends it nothing.
    #[must_use]
    pub fn after_request_of(self, user: &Self) -> Self {
        let policy_key = Some(format!("{} after {}", self.policy_key(), user.policy_key()));
        Self(Arc::new(Facts {
            former_user: Some(user.without_subject()),
            policy_key,
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The user of [`Self::after_request_of`], for the agent that has begun this call's request.
    pub fn former_user(&self) -> Option<&Self> {
        self.origin().0.former_user.as_ref()
    }

    /// The user whose limit this call counts towards in this cluster: the caller, or the original
    /// caller. A request that has left her cluster is charged by the other cluster's report instead.
    pub fn charged_user(&self) -> Option<&Self> {
        let origin = self.origin();
        let via = self.chain().into_iter().flat_map(|chain| &chain.via);
        let is_at_home = via
            .chain([origin])
            .all(|caller| caller.home_cluster().is_none());
        (origin.kind() == PrincipalKind::User && is_at_home).then_some(origin)
    }

    /// The same caller without its data subject, which must not be stored as text.
    #[must_use]
    pub fn without_subject(&self) -> Self {
        Self(Arc::new(Facts {
            subject: None,
            ..Facts::clone(&self.0)
        }))
    }

    /// The same caller, in a request with this `contextId`. An id that is too long is ignored.
    #[must_use]
    pub fn in_conversation(self, context: Option<&str>) -> Self {
        let Some(context) = context.filter(|context| context.len() <= ID_BYTES_MAX) else {
            return self;
        };
        Self(Arc::new(Facts {
            conversation: Some(context.to_owned()),
            ..Arc::unwrap_or_clone(self.0)
        }))
    }

    /// The `contextId` of the request that this caller has begun.
    pub fn conversation(&self) -> Option<&str> {
        self.0.conversation.as_deref()
    }

    /// [`Self::data_class`], and the other classes that this caller has declared or inherited.
    pub fn data_classes(&self) -> impl Iterator<Item = &str> {
        let others = self.0.other_data_classes.iter().map(String::as_str);
        self.data_class().into_iter().chain(others)
    }

    /// The same caller, on behalf of `earlier`, whose first is the original caller. It takes over the
    /// first data class and subject that any of them declared.
    #[must_use]
    pub fn acting_for(self, earlier: &[Self], check: OriginCheck) -> Self {
        let Some((origin, between)) = earlier.split_first() else {
            return self;
        };
        let all = || earlier.iter().chain([&self]);
        let keys = all().fold(Sha256::new_with_prefix([check as u8]), |digest, caller| {
            digest
                .chain_update(caller.policy_key())
                .chain_update([0xff])
        });
        let chain = Chain {
            origin: origin.clone(),
            via: between.iter().chain([&self]).cloned().collect(),
            check,
        };
        Self(Arc::new(Facts {
            data_class: all().find_map(|caller| caller.0.data_class.clone()),
            subject: all().find_map(|caller| caller.0.subject.clone()),
            policy_key: Some(format!("{} {}", self.svid(), hex::encode(keys.finalize()))),
            chain: Some(Arc::new(chain)),
            ..Facts::clone(&self.0)
        }))
    }

    /// The chain, if it calls on behalf of another caller.
    pub fn chain(&self) -> Option<&Chain> {
        self.0.chain.as_deref()
    }

    /// The original caller, which is this one unless it has a chain.
    pub fn origin(&self) -> &Self {
        self.chain().map_or(self, |chain| &chain.origin)
    }

    /// The original caller with this call's chain and data class, for its policy decision. A reflex
    /// has no rights to pass on. The result's policy key is not valid.
    pub fn as_origin(&self) -> Option<Self> {
        let origin = &self.chain()?.origin;
        (origin.kind() != PrincipalKind::Reflex).then(|| {
            Self(Arc::new(Facts {
                data_class: self.0.data_class.clone(),
                chain: self.0.chain.clone(),
                ..Facts::clone(&origin.0)
            }))
        })
    }

    /// Like [`Self::as_origin`] for [`Self::former_user`], as if her chain had gone on.
    pub fn as_former_user(&self) -> Option<Self> {
        let mut earlier = vec![self.former_user()?.clone()];
        if let Some(chain) = self.chain() {
            earlier.push(chain.origin.clone());
            earlier.extend(chain.via.iter().cloned());
            earlier.pop();
        }
        let acting = self.clone().acting_for(&earlier, OriginCheck::IfLabelled);
        acting.as_origin()
    }

    /// The data classes that callers in the chain have declared besides [`Self::data_class`].
    pub fn further_data_classes(&self) -> Vec<&str> {
        let earlier = self
            .chain()
            .into_iter()
            .flat_map(|chain| chain.via.iter().chain([&chain.origin]));
        let mut classes: Vec<&str> = earlier.chain([self]).flat_map(Self::data_classes).collect();
        classes.retain(|class| Some(*class) != self.data_class());
        classes.sort_unstable();
        classes.dedup();
        classes
    }

    /// The name of the card that this identity can belong to. A ServiceAccount is `NAME.NAMESPACE`.
    pub fn agent_name(&self) -> &str {
        let name = self.name();
        name.rsplit_once('.').map_or(name, |(name, _)| name)
    }

    /// Whether it is the identity of the card with this name and Kubernetes namespace.
    pub fn is_agent(&self, name: &str, namespace: Option<&str>) -> bool {
        let own_name = namespace.map_or(self.name(), |_| self.agent_name());
        self.kind() == PrincipalKind::Agent
            && self.entity() == self.name()
            && own_name == name
            && self.namespace() == namespace
    }

    /// Whether it is the identity of this agent. For an AgentCard resource, that is the
    /// ServiceAccount with the same name and namespace.
    pub fn serves(&self, agent: &Agent) -> bool {
        !agent.is_builtin()
            && !agent.is_remote()
            && self.is_agent(&agent.name, agent.origin.namespace())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn principal(path: &str) -> Principal {
        Principal::parse(&format!("spiffe://{path}"), "home").unwrap()
    }

    #[test]
    fn only_the_local_agent_of_that_name_and_namespace_is_a_cards_identity() {
        assert!(principal("home/agents/a").is_agent("a", None));
        let pod = principal("home/agents/a.team").in_namespace("team");
        assert!(pod.is_agent("a", Some("team")));
        assert!(!pod.is_agent("a", Some("other")) && !pod.is_agent("a", None));
        for other in ["home/users/a", "away/agents/a", "home/agents/a.team"] {
            assert!(!principal(other).is_agent("a", None), "{other}");
        }
    }

    #[test]
    fn the_first_declarations_stay_and_later_classes_are_added() {
        let user = principal("home/users/ada").declaring("eu").about("ada");
        let agent = principal("home/agents/a").declaring("secret").about("bob");
        let acting = agent.acting_for(&[user], OriginCheck::Always);
        assert_eq!(acting.data_class(), Some("eu"));
        assert_eq!(acting.subject(), Some("ada"));
        assert_eq!(acting.further_data_classes(), ["secret"]);
    }

    #[test]
    fn a_follow_up_keeps_the_earlier_class_and_subject_and_adds_its_own_class() {
        let earlier = Declarations {
            data_classes: vec!["eu".to_owned()],
            subject: Some("ada".to_owned()),
        };
        let user = principal("home/users/ada").declaring("public");
        let about_other = user.clone().about("bob").inheriting(&earlier);
        assert_eq!(about_other.subject(), Some("bob"));
        let user = user.inheriting(&earlier);
        let agent =
            principal("home/agents/a").acting_for(std::slice::from_ref(&user), OriginCheck::Always);
        for caller in [user, agent] {
            assert_eq!(
                (caller.data_class(), caller.subject()),
                (Some("eu"), Some("ada"))
            );
            assert_eq!(caller.further_data_classes(), ["public"]);
        }
    }

    #[test]
    fn cached_decisions_differ_by_every_caller_and_its_groups() {
        let user = principal("home/users/ada");
        let agent = principal("home/agents/a");
        let admin = user.clone().in_groups(vec!["admins".to_owned()]);
        let chains = [
            vec![],
            vec![user.clone()],
            vec![admin],
            vec![user, agent.clone()],
        ];
        let key = |earlier: Vec<_>| {
            let acting = agent.clone().acting_for(&earlier, OriginCheck::Always);
            acting.policy_key().to_owned()
        };
        assert_eq!(std::collections::HashSet::from(chains.map(key)).len(), 4);
    }
}
