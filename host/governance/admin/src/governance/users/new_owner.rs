//! Frees the name of a removed user for another account at the issuer.

use std::sync::Arc;

use kgents_ports::blocking;
use kgents_types::caller::{CallerId, PrincipalKind, is_same_person, shell_word};
use kgents_types::{Failure, FailureKind};

use super::UserService;
use crate::context::unavailable;
use crate::review::access::UserPolicies;

impl UserService {
    /// Ends what a removal leaves for a readmission: her tasks, conversations and email addresses.
    /// The name is freed last, so a failure hands nothing over.
    pub(super) async fn release_names(
        &self,
        user: &UserPolicies,
        typed: &str,
    ) -> Result<(), Failure> {
        let left = self.inventory(user);
        let is_removed = |id: &CallerId| self.keys.removed_users.removed_ms(id.parts()).is_some();
        if !user.ids.iter().all(is_removed) || left.items().iter().any(|(_, all)| !all.is_empty()) {
            let message = format!("the removal of `{typed}` is not complete");
            let hint = format!(
                "run `kgents access remove-user {}` first",
                shell_word(typed)
            );
            return Err(Failure::new(FailureKind::Refused, message).hint(hint));
        }
        // Her tasks are stored under the issuer's spelling of her address.
        let mut names = self.names(user);
        let mut spellings = self.keys.addresses.names();
        spellings.retain(|other| names.iter().any(|name| is_same_person(name, other)));
        names.extend(spellings);
        let callers = names.iter().map(|name| PrincipalKind::User.owner(name));
        let disowned = self.journal.disown(callers.collect()).await;
        disowned.map_err(unavailable)?;
        let keys = Arc::clone(&self.keys);
        blocking(move || {
            let is_hers =
                |id: &CallerId, _: &[String], _| names.iter().any(|name| name == id.name());
            keys.addresses.erase(is_hers).map_err(unavailable)?;
            names
                .iter()
                .try_for_each(|name| keys.login_names.release(name))
        })
        .await
    }
}
