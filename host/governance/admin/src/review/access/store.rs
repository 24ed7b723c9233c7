//! Writes and removes a grant's policy with the code of proposals, and waits until that counts.

use std::sync::Arc;
use std::time::Duration;

use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_proposals::{Target, WriteError};
use kgents_types::{Failure, FailureKind, error_chain};

use crate::review::{Handles, ReviewService, folder};

/// How long to wait for the controller. It is below the CLI's timeout of 30 s.
const CONTROLLER_WAIT: Duration = Duration::from_secs(20);
const POLL_EVERY: Duration = Duration::from_millis(50);
const GITOPS: &str = "`kgents access grant --dry-run` prints a grant as a Policy resource, which \
                      you can add and remove yourself";

impl ReviewService {
    /// Replaces the Cedar text `from` by `to`. The audit trail knows of the change before.
    pub(super) async fn store(
        &self,
        interaction: &Interaction,
        target: Target,
        from: Option<String>,
        to: Option<String>,
    ) -> Result<(), Failure> {
        let context = &self.handles.context;
        context.exchange.intend(interaction).await?;
        self.write_grant(target, from, to).await
    }

    /// Fails if [`Self::write_grant`] could not delete a grant now. It changes nothing.
    pub(super) async fn check_deletion(&self, target: Target) -> Result<(), Failure> {
        if let Some(cluster) = &self.cluster {
            let checked = cluster.check_deletion(&target).await;
            return checked.map_err(|error| refused(&target, error));
        }
        let handles = Arc::clone(&self.handles);
        blocking(move || {
            let file = format!("{}.cedar", target.name);
            let problems = handles.policies.status().problems;
            if problems.iter().any(|problem| problem.starts_with(&file)) {
                return Err(refused(&target, WriteError::Changed));
            }
            folder::check_writable(&handles, &target).map_err(|error| refused(&target, error))
        })
        .await
    }

    /// Like [`Self::store`], for an operation that has recorded its intent.
    pub(super) async fn write_grant(
        &self,
        target: Target,
        from: Option<String>,
        to: Option<String>,
    ) -> Result<(), Failure> {
        let Some(cluster) = &self.cluster else {
            let handles = Arc::clone(&self.handles);
            let lock = Arc::clone(&self.grant_lock);
            return blocking(move || {
                let _one_at_a_time = lock.lock();
                in_folder(&handles, &target, from.as_deref(), to.as_deref())
            })
            .await;
        };
        let writing = cluster.write_policy(&target, from.as_deref(), to.as_deref());
        writing.await.map_err(|error| refused(&target, error))?;
        let namespace = target.namespace.as_deref().unwrap_or_default();
        let id: Arc<str> = format!("{namespace}/{}", target.name).into();
        let deadline = tokio::time::Instant::now() + CONTROLLER_WAIT;
        while self.handles.policies.ids().contains(&id) != to.is_some() {
            if tokio::time::Instant::now() >= deadline {
                let message =
                    format!("{target} was changed in Kubernetes, but that is not in force yet");
                return Err(Failure::new(FailureKind::Unavailable, message)
                    .hint("it will be once the controller sends it; run `kgents check`"));
            }
            tokio::time::sleep(POLL_EVERY).await;
        }
        Ok(())
    }
}

/// Changes the file and reloads the folder. If the change is not in force then, restores the file.
fn in_folder(
    handles: &Handles,
    target: &Target,
    from: Option<&str>,
    to: Option<&str>,
) -> Result<(), Failure> {
    // A suspended grant that is granted again is resumed.
    if to.is_some() {
        handles.api_keys.resume(Some(&target.name))?;
    }
    // A file that was deleted by hand stays in force until the next reload.
    let current = from.filter(|_| to.is_none());
    folder::write(handles, target, current, to).map_err(|error| refused(target, error))?;
    folder::reload(handles);
    let problems = handles.policies.status().problems;
    let is_in_force = handles
        .policies
        .ids()
        .contains(&target.name.as_str().into());
    if is_in_force == to.is_some() {
        return Ok(());
    }
    tracing::debug!(%target, is_in_force, problems = problems.len(), "rolling back a grant");
    folder::write(handles, target, to, from).map_err(|error| refused(target, error))?;
    folder::reload(handles);
    let message = if problems.is_empty() {
        format!("nothing was changed, because {target} was changed at the same time")
    } else {
        format!(
            "nothing was changed, because the policies do not load: {}",
            problems.join("; ")
        )
    };
    Err(Failure::new(FailureKind::Refused, message).hint("run `kgents check`, and try again"))
}

fn refused(target: &Target, error: WriteError) -> Failure {
    let (message, hint) = match error {
        WriteError::Changed => (
            format!("{target} exists, and was edited"),
            "delete its file or resource",
        ),
        WriteError::Failed(error) => (error_chain(&*error), GITOPS),
    };
    Failure::new(FailureKind::Refused, message).hint(hint)
}
