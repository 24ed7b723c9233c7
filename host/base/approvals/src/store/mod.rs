//! The life cycle of approvals: requested, decided, used once, and removed after a day.

mod erasure;
pub mod handover;

use std::collections::HashMap;
use std::io;
use std::sync::OnceLock;
use std::time::Duration;

use kgents_storage_api::{Documents, EncryptedRecords, random};
use kgents_types::{Call, Failure, FailureKind, Payload};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::approval::{Approval, Chain, Kind, REPEATED, Status};
use crate::cannot_store;

/// The largest arguments or message that can wait. They stay in memory, and a person reads them.
pub const REQUEST_BYTES_MAX: usize = 256 * 1024;
/// Open approvals of one caller, so that a looping agent cannot bury the others' requests.
const CALLER_OPEN_MAX: usize = 32;
/// Open approvals of one quota group.
const GROUP_OPEN_MAX: usize = 256;
/// Closed approvals that one quota group keeps, with their results.
const GROUP_CLOSED_MAX: usize = 1024;
/// How long a closed approval stays listed.
const KEPT_MS: u64 = 24 * 60 * 60 * 1000;

/// A request for approval.
#[derive(Clone, Debug)]
pub struct NewApproval {
    /// What waits.
    pub kind: Kind,
    /// A digest of everything that the approval is bound to.
    pub key: String,
    /// The namespace, cluster or server whose quota it counts against.
    pub group: String,
    /// As in [`Approval`].
    pub caller: String,
    /// As in [`Approval`].
    pub chain: Option<Chain>,
    /// As in [`Approval`].
    pub agent: String,
    /// As in [`Approval`].
    pub tool: Option<String>,
    /// As in [`Approval`].
    pub policy: String,
    /// As in [`Approval`].
    pub reason: String,
    /// As in [`Approval`].
    pub arguments: Option<Payload>,
    /// As in [`Approval`].
    pub diff: Option<String>,
    /// The names under which the calls that led to it can be cancelled.
    pub ancestors: Vec<String>,
    /// The pseudonym of the call's data subject.
    pub subject: Option<String>,
    /// The A2A message, whose caller waits in a task.
    pub message: Option<Call>,
    /// The audit event that the call gets if a reviewer denies it.
    pub denial_event: Option<Payload>,
}

/// The approval that a request belongs to.
#[derive(Clone, Debug)]
pub struct Ticket {
    /// The approval, without its arguments.
    pub approval: Approval,
    /// How often it was requested in this process. Only the latest request waits.
    pub requests: u64,
}

/// An A2A message that waits in a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HeldMessage {
    /// The call, until it is sent.
    pub call: Option<Call>,
    /// The message's conversation.
    pub context: Option<String>,
    /// The response, once there is one.
    pub result: Option<Result<Payload, Failure>>,
    /// Whether this process waits for the response.
    #[serde(skip)]
    pub is_running: bool,
    /// Until this time, another replica may be waiting for the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub runs_elsewhere_until_ms: Option<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Record {
    approval: Approval,
    key: String,
    /// The key that it was requested with. `key` changes with each round of input.
    first_key: String,
    group: String,
    /// Those of its latest request.
    #[serde(default)]
    ancestors: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    subject: Option<String>,
    message: Option<HeldMessage>,
    /// Dropped when the approval is used, is withdrawn or expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    denial_event: Option<Payload>,
    is_announced: bool,
    updated_ms: u64,
    #[serde(skip)]
    requests: u64,
}

impl Record {
    fn is_open(&self, now_ms: u64) -> bool {
        matches!(
            self.approval.status_at(now_ms),
            Status::Pending | Status::Approved
        )
    }

    /// A denial stands until it expires, so that repeating the call does not ask again.
    fn answers(&self, key: &str, now_ms: u64) -> bool {
        let is_denied = self.approval.status == Status::Denied && !self.approval.is_past(now_ms);
        self.key == key && (is_denied || self.is_open(now_ms))
    }

    fn ticket(&self, now_ms: u64) -> Ticket {
        let approval = Approval {
            status: self.approval.status_at(now_ms),
            arguments: None,
            diff: None,
            ..self.approval.clone()
        };
        Ticket {
            approval,
            requests: self.requests,
        }
    }

    fn set_status(&mut self, status: Status, now_ms: u64) {
        self.approval.status = status;
        self.approval.arguments = None;
        self.updated_ms = now_ms;
        if !matches!(status, Status::Approved | Status::Denied) {
            self.denial_event = None;
        }
        if let Some(message) = self.message.as_mut().filter(|_| status != Status::Approved) {
            message.call = None;
        }
    }
}

/// All approvals of a mesh.
pub struct Approvals {
    files: EncryptedRecords,
    ttl_ms: u64,
    wait: Duration,
    records: RwLock<HashMap<String, Record>>,
    /// Held for a whole change, so that readers do not wait for the disk.
    writing: Mutex<()>,
    changes: watch::Sender<()>,
    /// Set once this replica has handed over. `records` is then a copy of the leader's.
    leader: OnceLock<handover::Leader>,
}

impl Approvals {
    /// Reads the stored approvals. A call may wait for `ttl`, and its approval is valid as long again.
    pub fn open(root: impl Into<Documents>, ttl: Duration) -> io::Result<Self> {
        let files = EncryptedRecords::open(&root.into(), "approvals")?;
        let records = files.read_all::<Record>()?.into_iter();
        Ok(Self {
            records: RwLock::new(
                records
                    .map(|record| (record.approval.id.clone(), record))
                    .collect(),
            ),
            files,
            ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            wait: ttl,
            writing: Mutex::default(),
            changes: watch::Sender::default(),
            leader: OnceLock::new(),
        })
    }

    /// Sets [`Self::wait`], which is `ttl` by default.
    #[must_use]
    pub fn with_wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// How long an MCP request waits for a decision. Its approval stays pending after that.
    pub const fn wait(&self) -> Duration {
        self.wait
    }

    /// Is notified of every change.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// All approvals without their arguments and diffs, newest first.
    pub fn list(&self, now_ms: u64) -> Vec<Approval> {
        let records = self.records.read();
        let mut all: Vec<_> = records
            .values()
            .map(|record| record.ticket(now_ms).approval)
            .collect();
        all.sort_unstable_by(|a, b| (b.created_ms, &b.id).cmp(&(a.created_ms, &a.id)));
        all
    }

    /// One approval, with its arguments or diff.
    pub fn get(&self, id: &str, now_ms: u64) -> Option<Approval> {
        let mut approval = self.records.read().get(id)?.approval.clone();
        approval.status = approval.status_at(now_ms);
        approval.arguments = approval
            .arguments
            .filter(|_| approval.status == Status::Pending);
        Some(approval)
    }

    /// The present state of an approval.
    pub fn ticket(&self, id: &str, now_ms: u64) -> Option<Ticket> {
        Some(self.records.read().get(id)?.ticket(now_ms))
    }

    /// The A2A message of an approval.
    pub fn message(&self, id: &str) -> Option<HeldMessage> {
        self.records.read().get(id)?.message.clone()
    }

    /// The audit event for the denial of a call. An approval of an earlier release has none.
    pub fn denial_event(&self, id: &str) -> Option<Payload> {
        self.records.read().get(id)?.denial_event.clone()
    }

    /// Returns the pending, approved or denied approval with this key, or else creates one.
    ///
    /// # Errors
    /// `RateLimited` if too many are open; `Unavailable` if it cannot be stored.
    pub fn request(&self, new: NewApproval, now_ms: u64) -> Result<Ticket, Failure> {
        let _writing = self.writing.lock();
        let message = new.message.clone().map(held);
        let known = {
            let records = self.records.read();
            records
                .values()
                .find(|record| record.answers(&new.key, now_ms))
                .cloned()
        };
        let Some(mut record) = known else {
            self.check_quota(&new, now_ms)?;
            let record = self.new_record(new, message, now_ms)?;
            let ticket = record.ticket(now_ms);
            return self.save(record).map(|()| ticket);
        };
        record.requests += 1;
        let has_moved = record.ancestors != new.ancestors;
        record.ancestors = new.ancestors;
        let ticket = record.ticket(now_ms);
        // The same tool call may come first over MCP, and then as a message.
        if message.is_some()
            && record.message.is_none()
            && record.approval.status == Status::Pending
        {
            self.save(Record { message, ..record })?;
        } else if has_moved && record.is_open(now_ms) {
            self.save(record)?;
        } else if record.approval.kind == Kind::Call {
            self.publish(record);
        }
        Ok(ticket)
    }

    fn check_quota(&self, new: &NewApproval, now_ms: u64) -> Result<(), Failure> {
        let records = self.records.read();
        let open = || {
            records
                .values()
                .filter(|record| record.group == new.group && record.is_open(now_ms))
        };
        let own =
            open().filter(|record| new.kind == Kind::Call && record.approval.caller == new.caller);
        if own.count() < CALLER_OPEN_MAX && open().count() < GROUP_OPEN_MAX {
            return Ok(());
        }
        let message = format!(
            "too many calls wait for approval (limit {CALLER_OPEN_MAX} for a caller, {GROUP_OPEN_MAX} for a namespace)"
        );
        Err(Failure::new(FailureKind::RateLimited, message)
            .hint("have a reviewer decide them: kgents approvals list"))
    }

    /// Warns of an identical call that has run. Some clients time out without cancelling, so the
    /// caller may have missed that result.
    fn repetition(&self, new: &NewApproval, now_ms: u64) -> Option<String> {
        let records = self.records.read();
        let earlier = records.values().filter(|record| {
            new.kind == Kind::Call
                && record.first_key == new.key
                && record.approval.status == Status::Used
        });
        let earlier = earlier.max_by_key(|record| record.updated_ms)?;
        let id = &earlier.approval.id;
        let seconds = now_ms.saturating_sub(earlier.updated_ms) / 1000;
        Some(format!(
            "{REPEATED}: an identical call ran {seconds} s ago ({id}), and approving runs it again; "
        ))
    }

    fn new_record(
        &self,
        new: NewApproval,
        message: Option<HeldMessage>,
        now_ms: u64,
    ) -> Result<Record, Failure> {
        let reason = self.repetition(&new, now_ms).unwrap_or_default() + &new.reason;
        Ok(Record {
            approval: Approval {
                id: format!("apr-{}", hex::encode(random::<6>().map_err(cannot_store)?)),
                kind: new.kind,
                status: Status::Pending,
                caller: new.caller,
                chain: new.chain,
                agent: new.agent,
                tool: new.tool,
                policy: new.policy,
                reason,
                arguments: new.arguments,
                diff: new.diff,
                created_ms: now_ms,
                expires_ms: (new.kind == Kind::Call).then_some(now_ms.saturating_add(self.ttl_ms)),
                decided_by: None,
                comment: None,
            },
            first_key: new.key.clone(),
            key: new.key,
            group: new.group,
            ancestors: new.ancestors,
            subject: new.subject,
            message,
            denial_event: new.denial_event,
            is_announced: false,
            updated_ms: now_ms,
            requests: 0,
        })
    }

    /// Moves an approval to `Approved`, `Denied` or `Cancelled`. One that is approved but unused can
    /// still be refused, and a denied tool can still be approved. Returns whether it changed.
    pub fn decide(
        &self,
        id: &str,
        status: Status,
        by: Option<&str>,
        comment: Option<String>,
        now_ms: u64,
    ) -> Result<bool, Failure> {
        self.update(id, |record| {
            let is_repeated = status == record.approval.status;
            // The same definition is never requested again, so its denial must be reversible.
            let is_denied_tool =
                (record.approval.kind, record.approval.status) == (Kind::Tool, Status::Denied);
            ((record.is_open(now_ms) || is_denied_tool) && !is_repeated).then(|| {
                record.set_status(status, now_ms);
                let approval = &mut record.approval;
                approval.decided_by = by.map(str::to_owned);
                approval.comment = comment.clone();
                approval.expires_ms = approval
                    .expires_ms
                    .map(|_| now_ms.saturating_add(self.ttl_ms));
            })
        })
        .map(|changed| changed.is_some())
    }

    /// Withdraws the unused approvals whose request or one of whose ancestors has ended.
    ///
    /// # Errors
    /// `Unavailable` if one cannot be stored.
    pub fn withdraw(&self, has_ended: impl Fn(&str) -> bool, now_ms: u64) -> Result<(), Failure> {
        let reason = |record: &Record| {
            let chain = record.approval.chain.as_ref();
            if chain.is_some_and(|chain| has_ended(&chain.request)) {
                return Some("its request was stopped");
            }
            let is_cancelled = record.ancestors.iter().any(|name| has_ended(name));
            is_cancelled.then_some("its task was cancelled")
        };
        let ended: Vec<_> = self
            .records
            .read()
            .iter()
            .filter(|(_, record)| record.is_open(now_ms))
            .filter_map(|(id, record)| Some((id.clone(), reason(record)?.to_owned())))
            .collect();
        for (id, comment) in ended {
            self.decide(&id, Status::Cancelled, None, Some(comment), now_ms)?;
        }
        Ok(())
    }

    /// Uses an approval up. Returns false if it is not approved any more.
    pub fn consume(&self, id: &str, now_ms: u64) -> Result<bool, Failure> {
        self.update(id, |record| {
            (record.approval.status_at(now_ms) == Status::Approved)
                .then(|| record.set_status(Status::Used, now_ms))
        })
        .map(|changed| changed.is_some())
    }

    /// Makes a used approval valid for `key`: for a call that never left, or for its next round.
    pub fn renew(&self, id: &str, key: String, now_ms: u64) -> Result<(), Failure> {
        self.update(id, |record| {
            (record.approval.status == Status::Used && !record.is_erased()).then(|| {
                record.set_status(Status::Approved, now_ms);
                record.key.clone_from(&key);
            })
        })
        .map(drop)
    }

    /// Takes an approved message for sending, at most once. [`Self::finish`] must follow.
    pub fn take_message(&self, id: &str, now_ms: u64) -> Result<Option<Call>, Failure> {
        self.update(id, |record| {
            let is_approved = record.approval.status_at(now_ms) == Status::Approved;
            let message = record.message.as_mut().filter(|_| is_approved)?;
            let call = message.call.take()?;
            message.is_running = true;
            Some(call)
        })
    }

    /// Keeps the response to a message, in memory even if it cannot be stored.
    pub fn finish(&self, id: &str, result: Result<Payload, Failure>) {
        let _writing = self.writing.lock();
        let Some(mut record) = self.records.read().get(id).cloned() else {
            return;
        };
        let is_erased = record.is_erased();
        if let Some(message) = &mut record.message {
            if !is_erased {
                message.result = Some(result);
            }
            message.is_running = false;
        }
        let _ = self.write(&record);
        self.publish(record);
    }

    /// The pending approvals that no reviewer was notified of.
    pub fn unannounced(&self, now_ms: u64) -> Vec<Approval> {
        let records = self.records.read();
        let tickets = records
            .values()
            .filter(|record| !record.is_announced)
            .map(|record| record.ticket(now_ms));
        tickets
            .map(|ticket| ticket.approval)
            .filter(|approval| approval.status == Status::Pending)
            .collect()
    }

    /// Notes that reviewers were notified.
    pub fn announced(&self, id: &str) -> Result<(), Failure> {
        self.update(id, |record| {
            record.is_announced = true;
            Some(())
        })
        .map(drop)
    }

    /// Drops the content of expired approvals, and removes old ones. Returns those that expired.
    pub fn sweep(&self, now_ms: u64) -> Result<Vec<Approval>, Failure> {
        let mut expired = self.list(now_ms);
        expired.retain(|approval| approval.status == Status::Expired);
        let mut newly_expired = Vec::new();
        for approval in expired {
            newly_expired.extend(self.update(&approval.id, |record| {
                let is_due = record.approval.status != record.approval.status_at(now_ms);
                is_due
                    .then(|| record.set_status(Status::Expired, now_ms))
                    .map(|()| approval.clone())
            })?);
        }
        let _writing = self.writing.lock();
        for id in self.outdated(now_ms) {
            self.files.remove(&id).map_err(cannot_store)?;
            self.records.write().remove(&id);
        }
        Ok(newly_expired)
    }

    fn outdated(&self, now_ms: u64) -> Vec<String> {
        let records = self.records.read();
        let mut closed: Vec<&Record> = records
            .values()
            .filter(|record| !record.is_open(now_ms))
            .collect();
        closed.sort_unstable_by_key(|record| std::cmp::Reverse(record.updated_ms));
        let mut counts: HashMap<&str, usize> = HashMap::new();
        let mut outdated = Vec::new();
        for record in closed {
            let count = counts.entry(&record.group).or_default();
            *count += 1;
            // Removing the denial of a tool would ask for it again.
            let is_old = now_ms.saturating_sub(record.updated_ms) > KEPT_MS
                && !record.answers(&record.key, now_ms);
            if is_old || *count > GROUP_CLOSED_MAX {
                outdated.push(record.approval.id.clone());
            }
        }
        outdated
    }

    /// Stores a record if `change` returns something.
    fn update<T>(
        &self,
        id: &str,
        change: impl Fn(&mut Record) -> Option<T>,
    ) -> Result<Option<T>, Failure> {
        let _writing = self.writing.lock();
        loop {
            let Some(mut record) = self.records.read().get(id).cloned() else {
                return Ok(None);
            };
            let version = self.version(id);
            let saved = change(&mut record).map(|result| self.save(record).map(|()| result));
            // A write at the leader has failed because the copy was outdated, and has renewed it.
            if !matches!(saved, Some(Err(_))) || self.version(id) == version {
                return saved.transpose();
            }
        }
    }

    fn save(&self, record: Record) -> Result<(), Failure> {
        self.write(&record).map(|()| self.publish(record))
    }

    fn write(&self, record: &Record) -> Result<(), Failure> {
        match self.leader.get() {
            Some(leader) => self.write_at(leader, record),
            None => self
                .files
                .write(&record.approval.id, record)
                .map_err(cannot_store),
        }
    }

    fn publish(&self, record: Record) {
        self.records
            .write()
            .insert(record.approval.id.clone(), record);
        self.changes.send_replace(());
    }
}

fn held(call: Call) -> HeldMessage {
    let context = match &call.operation {
        kgents_types::Operation::SendMessage(message) => message.context_id.clone(),
        _ => None,
    };
    HeldMessage {
        call: Some(call),
        context,
        ..HeldMessage::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL_MS: u64 = 1_000;

    fn open(data: &std::path::Path) -> Approvals {
        Approvals::open(data, Duration::from_millis(TTL_MS)).unwrap()
    }

    fn request(approvals: &Approvals, key: &str, now_ms: u64) -> Result<Approval, Failure> {
        let new = NewApproval {
            kind: Kind::Call,
            key: key.to_owned(),
            group: String::new(),
            caller: "user/eve".to_owned(),
            chain: None,
            agent: "payments".to_owned(),
            tool: Some("refund".to_owned()),
            policy: "large".to_owned(),
            reason: String::new(),
            arguments: Some(Payload::of(&"a secret")),
            diff: None,
            ancestors: Vec::new(),
            subject: None,
            message: None,
            denial_event: None,
        };
        Ok(approvals.request(new, now_ms)?.approval)
    }

    #[test]
    fn an_approval_works_once_also_after_a_restart() {
        let data = tempfile::tempdir().unwrap();
        let id = request(&open(data.path()), "a", 0).unwrap().id;
        let file = std::fs::read(data.path().join("approvals").join(&id)).unwrap();
        assert!(!String::from_utf8_lossy(&file).contains("secret"));
        let approvals = open(data.path());
        assert!(approvals.get(&id, 1).unwrap().arguments.is_some());
        assert!(!approvals.consume(&id, 1).unwrap());
        assert!(
            approvals
                .decide(&id, Status::Approved, None, None, 1)
                .unwrap()
        );
        assert_eq!(approvals.get(&id, 1).unwrap().arguments, None);
        assert_eq!(request(&approvals, "a", 2).unwrap().id, id);
        assert!(approvals.consume(&id, 2).unwrap());
        let approvals = open(data.path());
        assert!(!approvals.consume(&id, 3).unwrap());
        assert!(
            !approvals
                .decide(&id, Status::Approved, None, None, 3)
                .unwrap()
        );
        let repeated = request(&approvals, "a", 3).unwrap();
        assert!(repeated.id != id && repeated.is_repeated());
        assert_eq!(request(&approvals, "b", 3).unwrap().reason, "");
    }

    #[test]
    fn requests_approvals_and_denials_expire() {
        for decision in [None, Some(Status::Approved), Some(Status::Denied)] {
            let data = tempfile::tempdir().unwrap();
            let approvals = open(data.path());
            let id = request(&approvals, "a", 0).unwrap().id;
            if let Some(status) = decision {
                approvals.decide(&id, status, None, None, 0).unwrap();
            }
            assert_eq!(request(&approvals, "a", TTL_MS - 1).unwrap().id, id);
            assert!(!approvals.consume(&id, TTL_MS).unwrap());
            assert!(
                !approvals
                    .decide(&id, Status::Approved, None, None, TTL_MS)
                    .unwrap()
            );
            let expired = approvals.sweep(TTL_MS).unwrap();
            assert_eq!(expired.is_empty(), decision == Some(Status::Denied));
            assert!(approvals.sweep(TTL_MS).unwrap().is_empty());
            approvals.sweep(2 * KEPT_MS).unwrap();
            assert!(open(data.path()).list(0).is_empty());
        }
    }

    #[test]
    fn an_erased_call_is_not_renewed_and_stores_no_late_response() {
        let data = tempfile::tempdir().unwrap();
        let approvals = open(data.path());
        let id = request(&approvals, "a", 0).unwrap().id;
        let other = request(&approvals, "b", 0).unwrap().id;
        let send = |record: &mut Record| {
            record.set_status(Status::Used, 0);
            record.message = Some(HeldMessage::default());
            Some(())
        };
        approvals.update(&id, send).unwrap();
        for expected in [1, 0] {
            let erased = approvals.erase(|approval, _| approval.id == id, 1);
            assert_eq!(erased, Ok(expected));
        }
        approvals.finish(&id, Ok(Payload::of(&"a secret")));
        approvals.renew(&id, "a".to_owned(), 1).unwrap();
        let approvals = open(data.path());
        assert!(approvals.message(&id).unwrap().result.unwrap().is_err());
        assert!(!approvals.consume(&id, 2).unwrap());
        assert!(approvals.get(&other, 2).unwrap().arguments.is_some());
    }

    #[test]
    fn a_caller_cannot_open_approvals_without_bound() {
        let data = tempfile::tempdir().unwrap();
        let approvals = open(data.path());
        for number in 0..CALLER_OPEN_MAX {
            request(&approvals, &number.to_string(), 0).unwrap();
        }
        assert_eq!(
            request(&approvals, "more", 0).unwrap_err().kind,
            FailureKind::RateLimited
        );
        assert!(request(&approvals, "0", 0).is_ok());
        assert!(request(&approvals, "more", TTL_MS).is_ok());
    }
}
