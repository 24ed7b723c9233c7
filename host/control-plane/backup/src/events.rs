//! Finds removals, revocations and erasures in audit events: those of the data folder's trail, or of
//! an export.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_api_keys::Removals;
use kgents_audit::erased::Tombstone;
use kgents_audit::event::read_timestamp;
use kgents_audit::{
    ActionType, AgentAuditEvent, DecisionOutcome, FsDisk, Method, Position, Record,
};
use kgents_types::AdminOperation;
use kgents_types::caller::{CallerId, CallerRef, PrincipalKind, display_name, shell_word};
use serde_json::{Value, json};

use crate::error::{Error, cannot};
use crate::exported_usage::ExportedUsage;
use crate::unaudited::{CaRotation, Command};

/// The changes that later events record. Times are in milliseconds since the epoch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Changes {
    pub agents_removed: BTreeMap<String, u64>,
    pub requests_stopped: BTreeMap<String, u64>,
    pub keys_revoked: BTreeMap<String, u64>,
    /// The identities of sidecars and pods, each with the time up to which its tokens are void.
    pub identities_revoked: BTreeMap<String, u64>,
    pub ca_rotations: BTreeSet<CaRotation>,
    /// The tasks that lost a push config, as task, NUL, agent.
    pub webhooks_deleted: BTreeMap<String, u64>,
    pub erasures: BTreeSet<Tombstone>,
    /// The events of erasures by a release that wrote no tombstones.
    pub untraced_erasures: BTreeSet<String>,
}

impl Changes {
    /// Adds an event for which [`is_change`] holds.
    pub fn add(&mut self, event: &AgentAuditEvent, at_ms: u64) {
        let action = &event.spec.action;
        if let Some(command) = Command::from_action(action) {
            self.add_command(command, at_ms);
            return;
        }
        let target = action.target.to_string();
        match (&action.kind, &action.diff) {
            (ActionType::Remove, _) if !target.contains(':') => {
                self.agents_removed.insert(target, at_ms);
            }
            (ActionType::StopRequest, _) => {
                self.requests_stopped.insert(target, at_ms);
            }
            (ActionType::PushConfig, _) if action.method == Method::DeletePushConfig => {
                let task = event.spec.processing.task.iter();
                self.webhooks_deleted
                    .extend(task.map(|task| (format!("{task}\0{target}"), at_ms)));
            }
            (ActionType::RevokeKey, _) => {
                self.keys_revoked.insert(target, at_ms);
            }
            (ActionType::ErasureDone, Some(diff)) => {
                self.erasures.extend(Tombstone::from_diff(diff, at_ms))
            }
            (ActionType::ErasureDone, None) => {
                self.untraced_erasures
                    .insert(event.metadata.name.to_string());
            }
            _ => {}
        }
    }

    fn add_command(&mut self, command: Command, at_ms: u64) {
        match command {
            Command::RevokeIdentity { agent, revoked_ms } => {
                let latest_ms = self.identities_revoked.entry(agent).or_default();
                *latest_ms = revoked_ms.max(*latest_ms);
            }
            Command::RotateCa(rotation) => {
                self.ca_rotations.insert(rotation);
            }
            Command::ForgetQuestions { caller, .. } => {
                self.erasures.insert(Tombstone {
                    at_ms,
                    caller: Some(caller),
                    is_questions_only: true,
                    ..Tombstone::default()
                });
            }
        }
    }
}

/// Whether the nucleus did what the event says. A sidecar writes its own events, and could forge any.
pub(crate) fn is_change(event: &AgentAuditEvent) -> bool {
    event.spec.decision.outcome == DecisionOutcome::Allowed && event.metadata.recorded_by.is_none()
}

/// The changes since a backup in audit exports. The data folder has files for all but `changes`.
#[derive(Debug, Default)]
pub(crate) struct Exported {
    pub changes: Changes,
    pub users: Removals,
    pub usage: ExportedUsage,
    /// The legal holds in place, as `holds.json` has them.
    pub holds: BTreeMap<String, Value>,
    pub policies_deleted: BTreeMap<String, u64>,
    /// The public key of the last rotation of the audit key.
    pub audit_key: Option<String>,
    pub agents_paused: BTreeSet<String>,
    /// The events of the erasure requests without a receipt.
    pub erasures_pending: BTreeSet<String>,
    /// The commands that only a running mesh can repeat.
    pub to_repeat: BTreeSet<String>,
    /// The time of the cluster's last event; `None` if it has none since the backup.
    pub until_ms: Option<u64>,
}

/// The types of the events that [`Exported`] reads.
static KINDS: [ActionType; 15] = [
    ActionType::PushConfig,
    ActionType::Remove,
    ActionType::StopRequest,
    ActionType::RevokeKey,
    ActionType::ErasureRequest,
    ActionType::ErasureDone,
    ActionType::ErasureReceipt,
    ActionType::RemoveUser,
    ActionType::ReadmitUser,
    ActionType::Hold,
    ActionType::PolicyChange,
    ActionType::RotateAuditKey,
    ActionType::PauseAgent,
    ActionType::ResumeAgent,
    ActionType::Federation,
];

impl Exported {
    /// Reads the events of `cluster` that follow the extracted `backup`, which began at `backup_ms`.
    /// The files may overlap, in any order.
    pub fn read(
        files: &[PathBuf],
        cluster: &str,
        backup: &Path,
        backup_ms: u64,
    ) -> Result<Self, Error> {
        // A backup of a recovered database is newer than the state in it.
        let since_ms = last_event_ms(backup).map_or(backup_ms, |last_ms| {
            last_ms.saturating_add(1).min(backup_ms)
        });
        let mut exported = Self {
            usage: ExportedUsage::after(backup, since_ms),
            ..Self::default()
        };
        let mut events = Vec::new();
        for file in files {
            let visit = |event: AgentAuditEvent, at_ms| {
                let kind = &event.spec.action.kind;
                // Another cluster's administrator may remove an address here.
                let is_own =
                    address_of(&event).map_or(&*event.spec.agent.cluster, |(_, at)| at) == cluster;
                if is_own {
                    exported.usage.add(&event, at_ms);
                }
                if at_ms < since_ms || !is_change(&event) {
                    return;
                }
                exported.until_ms = exported.until_ms.max(is_own.then_some(at_ms));
                // Another cluster's caller may request an erasure. Other names are a cluster's own.
                if *kind == ActionType::ErasureDone || (is_own && KINDS.contains(kind)) {
                    events.push((at_ms, event));
                }
            };
            for_each_event(file, visit).map_err(cannot("read", file))?;
        }
        events.sort_by_key(|(at_ms, _)| *at_ms);
        for (at_ms, event) in events {
            exported.add(&event, at_ms, backup_ms);
        }
        Ok(exported)
    }

    fn add(&mut self, event: &AgentAuditEvent, at_ms: u64, backup_ms: u64) {
        // A removal applies only to the backups up to its time.
        let removed_ms = at_ms.max(backup_ms);
        self.changes.add(event, removed_ms);
        let action = &event.spec.action;
        let target = action.target.as_str();
        if matches!(action.kind, ActionType::ResumeAgent | ActionType::Remove) {
            self.agents_paused.remove(target);
        }
        let operation = action.operation.as_deref().unwrap_or_default();
        match &action.kind {
            ActionType::Remove
                if !target.contains(':') && !operation.starts_with("access kept") =>
            {
                // The nucleus, whose ID is not a caller's, also removes agents.
                let home = kgents_svid::trust_domain_of(&event.spec.agent.svid);
                if let Ok(agent) = CallerId::new(home, PrincipalKind::Agent, target) {
                    self.users.note_removal(&agent, at_ms);
                    self.users.note_readmission(&agent, at_ms);
                }
            }
            ActionType::RemoveUser => {
                users(target, operation).for_each(|user| self.users.note_removal(&user, at_ms));
                self.add_address(event, at_ms);
            }
            ActionType::ReadmitUser => {
                users(target, operation).for_each(|user| self.users.note_readmission(&user, at_ms));
                self.add_address(event, at_ms);
            }
            ActionType::ErasureRequest => {
                let request = event.metadata.name.to_string();
                self.erasures_pending.insert(request);
            }
            ActionType::ErasureReceipt => {
                self.erasures_pending.remove(operation);
            }
            ActionType::Hold => self.add_hold(event),
            ActionType::PolicyChange => {
                self.add_policies(action.diff.as_deref().unwrap_or_default(), removed_ms);
            }
            ActionType::RotateAuditKey => self.audit_key = Some(operation.to_owned()),
            ActionType::PauseAgent => {
                self.agents_paused.insert(target.to_owned());
            }
            ActionType::Federation => {
                let cluster = target.trim_start_matches("cluster:");
                let evict = format!("federation evict {cluster}");
                self.to_repeat
                    .extend(operation.contains("evicted").then_some(evict));
                let is_new_key = operation.contains("rotated") || operation.contains("left");
                self.to_repeat
                    .extend(is_new_key.then(|| "federation leave".to_owned()));
            }
            _ => {}
        }
    }

    /// Adds the removal or readmission of an email address, if the event is one.
    fn add_address(&mut self, event: &AgentAuditEvent, at_ms: u64) {
        let Some((name, _)) = address_of(event) else {
            return;
        };
        let action = &event.spec.action;
        let address = display_name(name);
        let is_removed = action.kind == ActionType::RemoveUser;
        self.users.note_address(&address, is_removed, at_ms);
        let command = format!("access remove-user {}", shell_word(&address));
        // The list of the clusters that were still to be asked is lost.
        let operation = action.operation.as_deref().unwrap_or_default();
        if is_removed && operation.contains("; not in: ") {
            self.to_repeat.insert(command);
        } else {
            self.to_repeat.remove(&command);
        }
    }

    fn add_hold(&mut self, event: &AgentAuditEvent) {
        let spec = &event.spec;
        let Some(name) = spec.action.target.strip_prefix("hold:") else {
            return;
        };
        if spec.action.method == Method::Admin(AdminOperation::ReleaseHold) {
            self.holds.remove(name);
            return;
        }
        let reason = format!("restored from the audit event {}", event.metadata.name);
        let by = &spec.agent.svid;
        let since = &spec.timestamp;
        let hold = json!({ "name": name, "reason": reason, "by": by, "since": since });
        self.holds.insert(name.to_owned(), hold);
    }

    /// An edit has both lines `-NAME DIGEST` and `+NAME DIGEST`. Only a Cedar file is one source.
    fn add_policies(&mut self, diff: &str, at_ms: u64) {
        for (source, _) in diff.lines().filter_map(|line| line.rsplit_once(' ')) {
            if let Some(file) = source.strip_prefix('+') {
                self.policies_deleted.remove(file);
            } else if let Some(file) = source.strip_prefix('-')
                && kgents_config::walk::has_extension(file.as_ref(), &["cedar"])
            {
                self.policies_deleted.insert(file.to_owned(), at_ms);
            }
        }
    }
}

/// A user can have several SPIFFE IDs. The target is the first, and the operation begins with all names.
fn users<'a>(target: &'a str, operation: &'a str) -> impl Iterator<Item = CallerId> + 'a {
    let first = CallerRef::of(target);
    let names = operation.split(';').next().unwrap_or_default();
    let others = names
        .split_whitespace()
        .filter_map(move |name| CallerId::new(first?.trust_domain(), first?.kind(), name).ok());
    others.chain(first.map(CallerRef::to_id))
}

/// The escaped email address that an event removes or readmits, and the cluster in which it does.
fn address_of(event: &AgentAuditEvent) -> Option<(&str, &str)> {
    let action = &event.spec.action;
    let is_of_user = matches!(
        action.kind,
        ActionType::RemoveUser | ActionType::ReadmitUser
    );
    let operation = action.operation.as_deref().filter(|_| is_of_user)?;
    let address = operation.split("; ").nth(1)?.strip_prefix("address: ")?;
    address.split_once(" in ")
}

/// The time of the nucleus's last event in a data folder's trail; `None` if it is empty or damaged.
fn last_event_ms(data_dir: &Path) -> Option<u64> {
    let disk = FsDisk::read_only(&data_dir.join("audit"));
    let first = Position::at(kgents_audit::retention::first_kept(&disk, None).ok()?);
    let mut last_ms = None;
    for item in kgents_audit::replay(Arc::new(disk), first).ok()? {
        if let (_, Record::Outcome(outcome)) = item.ok()?
            && outcome.event.metadata.recorded_by.is_none()
        {
            last_ms = last_ms.max(read_timestamp(&outcome.event.spec.timestamp));
        }
    }
    last_ms
}

fn for_each_event(file: &Path, mut visit: impl FnMut(AgentAuditEvent, u64)) -> io::Result<()> {
    for (index, line) in BufReader::new(File::open(file)?).split(b'\n').enumerate() {
        let line = line?;
        if line.trim_ascii().is_empty() {
            continue;
        }
        let invalid = || {
            io::Error::other(format!(
                "line {} is not an audit event; write the file with `kgents audit export FILE.jsonl`",
                index + 1
            ))
        };
        let event: AgentAuditEvent = serde_json::from_slice(&line).map_err(|_| invalid())?;
        let at_ms = read_timestamp(&event.spec.timestamp).ok_or_else(invalid)?;
        visit(event, at_ms);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removal_names_every_id_of_the_user() {
        let target = "spiffe://home/users/ada_40example.com";
        let operation = "oauth.ada_40example.com; revoked 2 keys";
        let ids: Vec<String> = users(target, operation).map(String::from).collect();
        assert_eq!(ids, ["spiffe://home/users/oauth.ada_40example.com", target]);
    }
}
