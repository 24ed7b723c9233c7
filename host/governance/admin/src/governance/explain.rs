//! Serves `policy explain` with the groups that its callers really have: those of their API keys, or
//! else of their latest recorded call.

use kgents_api_keys::Status;
use kgents_audit::groups::LongLists;
use kgents_compliance::{Filter, Period};
use kgents_config::policy_tests::Question;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::Failure;
use kgents_types::caller::{CallerRef, PrincipalKind};

use crate::governance::Governance;
use crate::monitor::time;
use crate::review::policies::Explanation;

/// How far back a caller's latest call is searched. It covers a holiday.
const HISTORY_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// The most events that are searched for a long list of groups, which is written once a minute.
const EVENTS_MAX: usize = 10_000;
/// The most groups that a note names.
const NAMED_MAX: usize = 10;

/// A caller's groups, and where the mesh has them from.
struct Membership {
    groups: Vec<String>,
    source: String,
}

impl Membership {
    fn describe(&self) -> String {
        let names = self.groups.get(..NAMED_MAX).unwrap_or(&self.groups);
        let names = names.join(", ");
        let source = &self.source;
        match self.groups.len() {
            0 => format!("{source} has no groups"),
            1..=NAMED_MAX => format!("{source} has the groups {names}"),
            count => format!("{source} has {count} groups, among them {names}"),
        }
    }
}

impl Governance {
    /// Explains a decision to `viewer`. Groups that the question gives replace the known ones.
    pub(super) async fn explain(
        &self,
        viewer: &Principal,
        mut question: Question,
    ) -> Result<Explanation, Failure> {
        let caller = self.resolve(viewer, &mut question.principal)?;
        let origin = question.on_behalf_of.as_mut();
        let origin = origin.map(|name| self.resolve(viewer, name)).transpose()?;
        let mut notes = Vec::new();
        let mut own = Vec::new();
        if question.groups.is_empty() {
            own = self.memberships(viewer, &caller, &mut notes).await?;
        }
        let mut own = own.into_iter();
        if let Some(first) = own.next() {
            notes.push(first.describe());
            question.groups = first.groups;
        }
        if let Some(origin) = &origin
            && question.on_behalf_of_groups.is_empty()
            && let Some(first) = self.memberships(viewer, origin, &mut notes).await?.first()
        {
            notes.push(first.describe());
            question.on_behalf_of_groups.clone_from(&first.groups);
        }
        let context = self.review.policy_context();
        let mut explanation = context.explain(&question)?;
        explanation.groups.clone_from(&question.groups);
        for other in own {
            question.groups.clone_from(&other.groups);
            if context.explain(&question)?.allowed != explanation.allowed {
                notes.push(format!(
                    "{}, and gets the opposite verdict",
                    other.describe()
                ));
            }
        }
        explanation.group_notes = notes;
        Ok(explanation)
    }

    /// Replaces a typed name by its SPIFFE ID. Only an administrator may know who the users are.
    fn resolve(&self, viewer: &Principal, name: &mut String) -> Result<Principal, Failure> {
        let mut keys = Vec::new();
        let mut known = Vec::new();
        if self.context.administrator_decision(viewer)?.allowed {
            keys = self.keys.keys.list(self.context.now_ms());
            keys.retain(|key| key.status == Status::Active);
            known = self.keys.keys.addresses.names();
        }
        let home = self.context.trust_domain();
        let holders = keys
            .iter()
            .filter_map(|key| CallerRef::of(&key.subject))
            .chain(viewer.id())
            .filter(|caller| caller.kind() == PrincipalKind::User && caller.trust_domain() == home)
            .map(|caller| caller.name().to_owned());
        known.extend(holders);
        let caller = self.review.policy_context().principal_among(name, known)?;
        if let Some(id) = caller.id() {
            id.as_str().clone_into(name);
        }
        Ok(caller)
    }

    /// The distinct groups of a caller's active keys, newest first, or else of its latest call. Empty
    /// if it has no groups. Only an administrator may know another's keys, and an auditor its calls.
    async fn memberships(
        &self,
        viewer: &Principal,
        caller: &Principal,
        notes: &mut Vec<String>,
    ) -> Result<Vec<Membership>, Failure> {
        let name = caller.display_name();
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let mut found = Vec::<Membership>::new();
        if !caller.is_identified() {
            return Ok(found);
        } else if caller.svid() == viewer.svid() {
            let groups = viewer.groups().to_vec();
            let source = "your own login".to_owned();
            found.push(Membership { groups, source });
        } else if self.context.administrator_decision(viewer)?.allowed {
            for key in self.keys.keys.list(self.context.now_ms()) {
                let is_usable = key.status == Status::Active && key.subject == caller.svid();
                if is_usable
                    && found
                        .iter()
                        .all(|membership| membership.groups != key.groups)
                {
                    let groups = key.groups;
                    let source = format!("{name}'s API key {}", key.id);
                    found.push(Membership { groups, source });
                }
            }
        } else if !self.context.may(viewer, audit)? {
            notes.push(format!(
                "you may not see {name}'s groups, so none were assumed"
            ));
            return Ok(found);
        }
        if found.is_empty() {
            found.extend(self.latest_membership(viewer, caller, notes).await?);
        }
        if found.iter().all(|membership| membership.groups.is_empty()) {
            found.clear();
        }
        Ok(found)
    }

    async fn latest_membership(
        &self,
        viewer: &Principal,
        caller: &Principal,
        notes: &mut Vec<String>,
    ) -> Result<Option<Membership>, Failure> {
        let since = time(self.context.now_ms().saturating_sub(HISTORY_MS));
        let name = caller.display_name();
        for limit in [1, EVENTS_MAX] {
            let filter = Filter::of(Period::from_day_of(since));
            let owner = caller.svid();
            let found = self
                .monitor
                .find_events(viewer, filter, Some(owner.to_owned()), limit)
                .await?;
            let mut lists = LongLists::default();
            let read = found.events.iter().map(|event| (event, lists.read(event)));
            match read.collect::<Vec<_>>().pop() {
                None if found.complete => return Ok(None),
                None => break,
                Some((event, _)) if event.metadata.group_count.is_none() => break,
                Some((event, [own, _])) => {
                    if let Some(groups) = lists.resolve(&own).map(<[String]>::to_vec) {
                        let source = format!("{name}'s latest call, {},", event.metadata.name);
                        return Ok(Some(Membership { groups, source }));
                    }
                }
            }
        }
        notes.push(format!(
            "{name}'s groups were not found, so none were assumed"
        ));
        Ok(None)
    }
}
