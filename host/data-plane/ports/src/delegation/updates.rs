//! Changes open calls: newer tokens of their user, restrictions of later messages, and erasures.

use std::sync::Arc;

use super::{Hop, OpenCall, OpenCalls, UserToken};
use crate::principal::Principal;

/// The data subject of a chain whose own was erased. The chain keeps the handling of personal data.
pub const ERASED_SUBJECT: &str = "(erased)";
/// The data subject of a stored chain, until the subject's key can be read. The chain's calls are refused
/// meanwhile. No caller can declare it, because it has a control character.
pub const UNREAD_SUBJECT: &str = "\0unread";

impl OpenCalls {
    /// Has the calls of `user`'s request use this token of theirs, if it is newer.
    pub fn renew(&self, request: &str, user: &Principal, token: &UserToken) {
        for call in self.all() {
            let origin = call.hop.origin().map(Principal::svid);
            if call.hop.request == request && origin == Some(user.svid()) {
                call.renew(token);
            }
        }
    }

    /// Like [`Self::renew`], for the request of this task.
    pub fn renew_task(&self, agent: &str, task: &str, user: &Principal, token: &UserToken) {
        let call = self.of_task(agent, task);
        if let Some(call) = call.filter(|call| token.replaces(call.user_token().as_ref())) {
            self.renew(&call.hop.request, user, token);
        }
    }

    /// Adds the restrictions of a later message to the earlier calls of its task, whose tokens the
    /// agent may still use. Returns whether that changed any.
    pub fn restrict_task(&self, agent: &str, task: &str, later: &Hop) -> bool {
        let calls = self.all_of_task(agent, task).into_iter();
        let changed =
            calls.filter_map(|call| Some((call.current_hop().restricted_by(later)?, call)));
        changed.map(|(hop, call)| self.set_hop(&call, hop)).count() > 0
    }

    /// Removes a data subject's id from all chains.
    pub fn forget_subject(&self, subject: &str) {
        for call in self.all() {
            self.replace_subject(&call, subject, ERASED_SUBJECT);
        }
        self.ended
            .retain(|_, ended| ended.declarations.subject.as_deref() != Some(subject));
    }

    /// Gives the callers of `call` that have the data subject `old` the subject `new`.
    pub fn replace_subject(&self, call: &OpenCall, old: &str, new: &str) {
        let hop = call.current_hop();
        if !hop.has_subject(old) {
            return;
        }
        let mut hop = Hop::clone(&hop);
        for caller in &mut hop.callers {
            if caller.subject() == Some(old) {
                *caller = caller.clone().about(new);
            }
        }
        self.set_hop(call, hop);
    }
}

impl Hop {
    /// This hop with the classes, the subject and the cap of a later message; `None` if it has them.
    fn restricted_by(&self, later: &Self) -> Option<Self> {
        let mut all = self.declarations();
        let added = later.declarations();
        let lacks_class = added
            .data_classes
            .iter()
            .any(|it| !all.data_classes.contains(it));
        let lacks_subject = all.subject.is_none() && added.subject.is_some();
        // Only the original caller's message is in the same request, with a cap inside the earlier one.
        let is_same = |account: &&Arc<_>| {
            self.account
                .as_ref()
                .is_some_and(|own| Arc::ptr_eq(own, account))
        };
        let is_origin = later.request == self.request && later.callers.len() == 1;
        let account = later
            .account
            .as_ref()
            .filter(|it| is_origin && !is_same(it));
        if !lacks_class && !lacks_subject && account.is_none() {
            return None;
        }
        all.data_classes.extend(added.data_classes);
        all.subject = all.subject.or(added.subject);
        let mut hop = self.clone();
        hop.account = account.cloned().or(hop.account);
        let origin = hop.callers.first_mut()?;
        *origin = origin.clone().inheriting(&all);
        Some(hop)
    }
}
