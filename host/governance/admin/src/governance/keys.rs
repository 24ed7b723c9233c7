//! The API that creates, lists and revokes API keys.

use std::sync::Arc;

use crate::api;
use crate::context::{ADMINISTRATOR, AdminContext, is_local, mesh_decision};
use kgents_api_keys::{ApiKey, ApiKeys, CreatedKey, KeyList};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_types::{AdminCall, Failure, FailureKind, TypedOperation as _};

#[derive(Clone)]
pub(crate) struct KeyService {
    pub context: AdminContext,
    pub keys: Arc<ApiKeys>,
}

fn is_own(key: &ApiKey, principal: &Principal) -> bool {
    is_local(principal) && key.subject == principal.svid()
}

impl KeyService {
    pub fn list(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<KeyList, Failure> {
        let is_administrator = self.sees_all(interaction, principal)?;
        let mut keys = self.keys.list(self.context.now_ms());
        keys.retain(|key| is_administrator || is_own(key, principal));
        let may_create = is_administrator && principal.api_key().is_none();
        Ok(KeyList { keys, may_create })
    }

    pub async fn revoke(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
    ) -> Result<ApiKey, Failure> {
        let is_administrator = self.sees_all(interaction, principal)?;
        let now_ms = self.context.now_ms();
        let key = self.keys.get(id, now_ms);
        let key = key.filter(|key| is_administrator || is_own(key, principal));
        let key = key.ok_or_else(not_found)?;
        self.record_intent(interaction, &key).await?;
        let keys = Arc::clone(&self.keys);
        let revoked = blocking(move || keys.revoke(&key.id, now_ms)).await?;
        revoked.ok_or_else(not_found)
    }

    /// Whether the caller is an administrator. Other callers may still act on their own keys.
    fn sees_all(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<bool, Failure> {
        let decision = self.context.administrator_decision(principal)?;
        let is_administrator = decision.allowed;
        interaction.set_decision(if is_administrator {
            decision
        } else {
            mesh_decision(true)
        });
        Ok(is_administrator)
    }

    pub async fn create(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &AdminCall,
    ) -> Result<CreatedKey, Failure> {
        let decision = self.context.administrator_decision(principal)?;
        let is_administrator = decision.allowed;
        interaction.set_decision(decision);
        if !is_administrator {
            return Err(
                Failure::new(FailureKind::Denied, "only an administrator can create keys")
                    .hint(ADMINISTRATOR),
            );
        }
        // Otherwise a leaked key could leave successors that survive its revocation.
        if principal.api_key().is_some() {
            interaction.set_decision(mesh_decision(false));
            return Err(
                Failure::new(FailureKind::Denied, "an API key cannot create keys")
                    .hint("log in with a token, such as that of `kgents token`"),
            );
        }
        let now_ms = self.context.now_ms();
        let request = api::CreateKey::request(call)?;
        let created = self.keys.generate(&request, principal, now_ms)?;
        self.record_intent(interaction, &created.details).await?;
        let keys = Arc::clone(&self.keys);
        blocking(move || keys.add(&created).map(|()| created)).await
    }

    /// Names the key in the audit event, and waits until the trail knows of the change.
    async fn record_intent(
        &self,
        interaction: &mut Interaction,
        key: &ApiKey,
    ) -> Result<(), Failure> {
        interaction.set_target(&key.id);
        interaction.set_operation(if key.groups.is_empty() {
            key.subject.clone()
        } else {
            format!("{} in {}", key.subject, key.groups.join(" "))
        });
        self.context.exchange.intend(interaction).await
    }
}

/// It does not quote the id, in case the caller sent the key itself.
fn not_found() -> Failure {
    Failure::new(FailureKind::Refused, "no such API key")
        .hint("`kgents keys list` shows the ids of the keys that you may revoke")
}
