//! Inviting, joining, leaving, evicting, and rotating the cluster's key.

use crate::federation::{Federation, Topic};
use crate::messages::{self, Details, Invitation, Join};
use crate::rounds::{ROUND, post_anonymously};
use crate::stored::{Secrets, StoredInvitation, random, unavailable};
use bytes::Bytes;
use kgents_peer::server::json;
use kgents_replication::gossip::{Fault, Head, Node, Snapshot, Verified, digest};
use kgents_types::audit::Reason;
use kgents_types::caller::nucleus_id;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

/// How many members are notified when this cluster leaves. Gossip informs the rest.
const NOTIFIED_MAX: usize = 16;

/// Explains why the invitation cannot be read. On Kubernetes, the file is absent until the kubelet has
/// noticed its Secret.
fn unreadable(error: std::io::Error) -> Failure {
    if error.kind() == std::io::ErrorKind::NotFound {
        let message = "the file does not exist yet; on Kubernetes, it appears within two minutes \
                       after you create the Secret that `federation.joinSecret` names";
        return Failure::new(FailureKind::Unavailable, message);
    }
    unavailable(error)
}

impl Federation {
    pub(crate) fn invite(&self, ttl_ms: u64) -> Result<(String, u64), Failure> {
        self.check_member()?;
        let secret = random()?;
        let now_ms = self.wall_ms();
        let expires_ms = now_ms.saturating_add(ttl_ms);
        let cluster = self.change_secrets(|secrets| {
            secrets
                .invited
                .retain(|invitation| invitation.expires_ms > now_ms);
            secrets.invited.push(StoredInvitation {
                digest: digest(&secret),
                expires_ms,
                used_by: None,
            });
            Ok(secrets.identity.id())
        })?;
        Ok((
            Invitation {
                cluster,
                secret,
                address: self.settings.address.clone(),
            }
            .token(),
            expires_ms,
        ))
    }

    /// Joins the cluster that made the token, and returns its name.
    pub(crate) async fn join(self: &Arc<Self>, token: &str) -> Result<String, Failure> {
        let Invitation {
            cluster,
            secret,
            address,
        } = Invitation::read(token)?;
        let own = self.check_member()?;
        if cluster == own.subject() {
            return Err(refused("this cluster made the invitation")
                .hint("run `kgents federation join` on the other one"));
        }
        let members = self.view.load().members.keys().copied().collect::<Vec<_>>();
        if !members.is_empty() && !members.contains(&cluster) {
            return Err(refused(
                "this cluster is in another federation, whose members would all join with it",
            )
            .hint("run `kgents federation leave` first"));
        }
        let entry = self.greet(&address, &cluster).await?.head;
        let (head, details) = parse_member(&entry)?;
        self.node
            .lock()
            .clone()
            .accept(Arc::clone(&entry), 0)
            .map_err(|fault| not_admitted(head, fault))?;
        let bundle = details.certificates();
        let server_id = nucleus_id(&head.trust_domain);
        let request = json(&Join {
            secret,
            head: own.entry.clone(),
        });
        post_anonymously(
            &format!("https://{address}{}", messages::JOIN),
            &bundle,
            &server_id,
            request,
        )
        .await?;
        self.node
            .lock()
            .accept(Arc::clone(&entry), self.now_ms())
            .map_err(|fault| not_admitted(head, fault))?;
        self.refresh_and_save().await?;
        if let Some(member) = self.view.load_full().members.get(&cluster) {
            self.gossip_with(member).await;
        }
        self.refresh_and_save().await.map(|()| head.name.clone())
    }

    /// The inviting side of [`Self::join`].
    pub(crate) async fn admit(self: &Arc<Self>, join: Join) -> Result<Bytes, Failure> {
        self.check_member()?;
        let secret = digest(&join.secret);
        let now_ms = self.wall_ms();
        let unusable = || {
            tracing::debug!("refusing a cluster: its invitation is unknown, expired or used");
            self.services.exchange.refuse_peer(
                "",
                "mesh",
                "a cluster's request to join",
                Reason::InvalidInvitation,
            );
            Failure::new(
                FailureKind::Denied,
                "the invitation is unknown, expired or used",
            )
            .hint("get another: kgents federation invite")
        };
        tokio::task::block_in_place(|| {
            self.change_secrets(|secrets| {
                let invited = secrets
                    .invited
                    .iter_mut()
                    .find(|invitation| {
                        invitation.digest == secret && invitation.expires_ms > now_ms
                    })
                    .ok_or_else(unusable)?;
                let entry = join
                    .head
                    .verify()
                    .map_err(|fault| refused(&format!("the cluster {fault}")))?;
                if *invited.used_by.get_or_insert(entry.subject()) != entry.subject() {
                    return Err(unusable());
                }
                let (head, _) = parse_member(&entry)?;
                let mut node = self.node.lock();
                if node
                    .cluster(&entry.subject())
                    .is_some_and(|known| known.entry.member().is_none())
                {
                    tracing::debug!(
                        cluster = head.name,
                        "refusing a cluster that has left or was evicted"
                    );
                    return Err(evicted());
                }
                node.accept(Arc::clone(&entry), 0)
                    .map_err(|fault| not_admitted(head, fault))
            })
        })?;
        self.refresh_and_save().await.map(|()| json(&()))
    }

    /// Notifies the members, and starts again alone with a new key. Returns how many were reached.
    pub(crate) async fn leave(self: &Arc<Self>) -> Result<usize, Failure> {
        let view = self.view.load_full();
        // Publish a final head without exports. It stays until the key is replaced.
        tokio::task::block_in_place(|| {
            let mut derived = self.derived.lock();
            derived.is_leaving = true;
            let mut node = self.node.lock();
            let head = node
                .own()
                .and_then(|own| own.member())
                .cloned()
                .unwrap_or_default();
            let _ = node.publish(
                Head {
                    has_left: true,
                    ..head
                },
                Vec::new(),
            );
        });
        let notifications: Vec<_> = view
            .members
            .values()
            .take(NOTIFIED_MAX)
            .map(|member| self.gossip_with(member))
            .collect();
        let reached = futures_util::future::join_all(notifications)
            .await
            .into_iter()
            .filter(|was_reached| *was_reached)
            .count();
        tokio::task::block_in_place(|| {
            let mut derived = self.derived.lock();
            derived.is_leaving = false;
            derived.last_export = None;
            derived.imported = None;
            derived.viewed = Some(u64::MAX);
            let fresh = Secrets::generate()?;
            // Save the table first: no member of the old table would recognize the new key.
            self.folder.save_table(&Snapshot::default())?;
            *self.node.lock() =
                Node::restore(fresh.identity.clone(), Snapshot::default()).map_err(unavailable)?;
            self.problems.lock().clear();
            self.change_secrets(|secrets| {
                *secrets = Secrets {
                    joined_with: secrets.joined_with,
                    ..fresh
                };
                Ok(())
            })
        })?;
        self.refresh_and_save().await.map(|()| reached)
    }

    pub(crate) async fn evict(self: &Arc<Self>, name: &str) -> Result<(), Failure> {
        self.check_member()?;
        {
            let mut node = self.node.lock();
            let found = node
                .peers()
                .find(|(_, peer)| peer.entry.member().is_some() && peer.entry.name() == name)
                .map(|(id, _)| *id);
            let id = found.ok_or_else(|| {
                refused(&format!("no other member is called `{name}`"))
                    .hint("list them: kgents federation status")
            })?;
            node.evict(id, name, self.now_ms()).map_err(unavailable)?;
        }
        let result = self.refresh_and_save().await;
        // Notify every member now, since gossip takes longer in a large federation.
        for member in self.view.load().members.values() {
            let federation = Arc::clone(self);
            let member = member.clone();
            tokio::spawn(async move { federation.gossip_with(&member).await });
        }
        result
    }

    pub(crate) async fn rotate_key(self: &Arc<Self>) -> Result<(), Failure> {
        self.check_member()?;
        // The members would take a successor of a void key for a forgery.
        if self.node.lock().has_void_key() {
            return Err(refused(&crate::status::void_key(&self.settings.cluster)));
        }
        tokio::task::block_in_place(|| {
            let _one_at_a_time = self.derived.lock();
            let identity = self.change_secrets(|secrets| {
                let rotated = secrets.identity.rotated(random()?);
                secrets.identity = rotated.ok_or_else(|| {
                    refused("the key has been rotated 64 times").hint("leave, and join again")
                })?;
                Ok(secrets.identity.clone())
            })?;
            self.node.lock().rotate(identity).map_err(unavailable)
        })?;
        self.refresh_and_save().await
    }

    /// Polls `join_file`, and retries each new token until the join succeeds.
    pub(crate) async fn join_loop(self: &Arc<Self>) {
        let Some(file) = &self.settings.join_file else {
            return;
        };
        loop {
            let joining = async {
                let token = kgents_upstream::dial::secret_file(file).map_err(unreadable)?;
                let known = Some(digest(token.as_bytes()));
                if self.secrets.lock().joined_with != known {
                    self.join(&token).await?;
                    self.change_secrets(|secrets| {
                        Ok(std::mem::replace(&mut secrets.joined_with, known))
                    })?;
                }
                Ok::<_, Failure>(())
            };
            let problem = joining.await.err().map(|failure| {
                format!(
                    "cannot join with `federation.join_file`: {}",
                    failure.message
                )
            });
            self.note(Topic::Join, problem);
            self.services.clock.sleep(5 * ROUND).await;
        }
    }

    /// Returns this cluster's head, or fails if the cluster was evicted.
    fn check_member(&self) -> Result<Arc<Verified>, Failure> {
        self.node
            .lock()
            .own()
            .filter(|own| own.member().is_some())
            .cloned()
            .ok_or_else(evicted)
    }

    /// Applies a change to the secrets. It takes effect only once it is saved.
    fn change_secrets<T>(
        &self,
        change: impl FnOnce(&mut Secrets) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut secrets = self.secrets.lock();
        let mut changed = secrets.clone();
        let result = change(&mut changed)?;
        self.folder.save_secrets(&changed)?;
        *secrets = changed;
        Ok(result)
    }
}

fn parse_member(entry: &Verified) -> Result<(&Head, Details), Failure> {
    let head = entry
        .member()
        .and_then(|head| Some((head, Details::of(head)?)));
    head.ok_or_else(|| {
        refused("the other cluster has left, or its name, region or address is invalid")
    })
}

fn not_admitted(head: &Head, fault: Fault) -> Failure {
    tracing::debug!(
        cluster = head.name,
        ?fault,
        "refusing the head of a cluster"
    );
    match fault {
        Fault::NameTaken => refused(&format!("the name `{}` or the trust domain `{}` is taken", head.name, head.trust_domain))
            .hint("each cluster needs its own `cluster` and `trust_domain`; docs/operate/federation.md says how to rename one. A former self is removed with `kgents federation evict NAME`"),
        fault => refused(&format!("`{}` {fault}", head.name)),
    }
}

fn evicted() -> Failure {
    refused("the cluster is evicted")
        .hint("run `kgents federation leave` on it, then join with a new invitation")
}

fn refused(message: &str) -> Failure {
    Failure::new(FailureKind::Refused, message)
}

#[cfg(test)]
mod tests {
    use std::io::{Error, ErrorKind};

    use super::unreadable;

    #[test]
    fn only_a_missing_invitation_is_explained_as_a_wait() {
        let message = |kind| unreadable(Error::from(kind)).message;
        assert!(message(ErrorKind::NotFound).contains("`federation.joinSecret`"));
        assert_eq!(message(ErrorKind::PermissionDenied), "permission denied");
    }
}
