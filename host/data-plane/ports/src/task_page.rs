//! Sorts and paginates the tasks that agents report, newest status first (A2A 1.0.1,
//! ListTasks). A page token is the position of the previous page's last task, so it stays valid
//! when others move.

use kgents_codecs::Timestamp;
use kgents_types::{Failure, FailureKind, Payload, ResultMetadata, TaskList, TaskState};
use sha2::{Digest, Sha256};
use std::cmp::Reverse;

/// The default page size. Source: A2A 1.0.1, ListTasksRequest.
const DEFAULT_PAGE_SIZE: u32 = 50;

/// A task's state and its timestamp, in microseconds since the epoch (0 if the agent gave none).
pub type TaskProgress = (TaskState, u64);

/// A task as its agent reported it.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedTask {
    /// Its id.
    pub id: String,
    /// The conversation.
    pub context: Option<String>,
    /// Its state and status timestamp.
    pub task_progress: Option<TaskProgress>,
    /// The task's JSON.
    pub task: Payload,
    /// A hash of agent and id, which orders tasks with equal timestamps.
    tiebreak: u64,
}

impl ListedTask {
    /// Parses a task of `agent`; `None` if it lacks an id or a status.
    pub fn of(agent: &str, task: Payload) -> Option<Self> {
        let facts = ResultMetadata::of(&task);
        let id = facts.task_id?;
        task.member("status")?;
        let digest = Sha256::new()
            .chain_update(agent)
            .chain_update([0])
            .chain_update(&id)
            .finalize();
        let tiebreak = digest
            .iter()
            .take(8)
            .fold(0, |tiebreak, byte| tiebreak << 8 | u64::from(*byte));
        Some(Self {
            id,
            context: facts.context_id,
            task_progress: task_progress(&task),
            task,
            tiebreak,
        })
    }

    /// Replaces its JSON by a redacted copy.
    #[must_use]
    pub fn with_task(self, task: Payload) -> Self {
        Self { task, ..self }
    }

    fn at_us(&self) -> u64 {
        self.task_progress.map_or(0, |(_, at_us)| at_us)
    }

    fn sort_key(&self) -> Reverse<(u64, u64)> {
        Reverse((self.at_us(), self.tiebreak))
    }

    /// Trims the artifacts and history to what the caller requested.
    fn trimmed(&self, list: &TaskList) -> Payload {
        let mut changes = Vec::new();
        if !list.has_artifacts {
            changes.push(("artifacts", None));
        }
        if let Some((length_max, history)) = list.history_length.zip(self.task.member("history")) {
            let messages = history.elements();
            let latest = messages.len().saturating_sub(length_max as usize);
            let latest = messages.get(latest..).unwrap_or_default();
            let latest = (length_max > 0).then(|| Payload::of(&latest));
            changes.push(("history", latest));
        }
        changes.retain(|(name, _)| self.task.member(name).is_some());
        if changes.is_empty() {
            return self.task.clone();
        }
        self.task.amended(&changes)
    }
}

/// Extracts the task's state and timestamp from a response or event, if it has a status.
pub fn task_progress(payload: &Payload) -> Option<TaskProgress> {
    let state = ResultMetadata::of(payload).state?;
    let inner = ["task", "statusUpdate"]
        .into_iter()
        .find_map(|name| payload.member(name));
    let status = inner.as_ref().unwrap_or(payload).member("status")?;
    let at = status.member("timestamp");
    let at = at.and_then(|text| serde_json::from_slice::<String>(text.as_bytes()).ok());
    Some((state, at.and_then(|text| micros(&text)).unwrap_or(0)))
}

/// Parses an RFC 3339 timestamp to microseconds since the epoch; `None` if invalid or earlier.
fn micros(text: &str) -> Option<u64> {
    let timestamp = Timestamp::read_leniently(text)?;
    let seconds = u64::try_from(timestamp.seconds).ok()?;
    let nanos = u64::try_from(timestamp.nanos).ok()?;
    Some(seconds * 1_000_000 + nanos / 1_000)
}

/// The page that the caller asks for, as a `ListTasksResponse`.
///
/// # Errors
/// `InvalidParams` for an invalid timestamp or page token.
pub fn page(mut tasks: Vec<ListedTask>, list: &TaskList) -> Result<Payload, Failure> {
    let since = list.since.as_deref().map(|text| {
        let hint = "for example 2026-10-27T10:00:00Z";
        micros(text)
            .ok_or_else(|| invalid("`statusTimestampAfter` is not a valid timestamp").hint(hint))
    });
    let since = since.transpose()?;
    let cursor = list.page_token.as_deref().map(|token| {
        parse_page_token(token).ok_or_else(|| {
            invalid("`pageToken` was not issued by this mesh")
                .hint("send `nextPageToken` unchanged")
        })
    });
    let cursor = cursor.transpose()?;
    tasks.retain(|task| {
        (list.context_id.is_none() || task.context == list.context_id)
            && (list.state.is_none() || task.task_progress.map(|(state, _)| state) == list.state)
            && since.is_none_or(|since| task.at_us() >= since)
    });
    tasks.sort_unstable_by_key(ListedTask::sort_key);
    tasks.dedup_by_key(|task| task.sort_key());
    let total = tasks.len();
    let begin = cursor.map_or(0, |last| {
        tasks.partition_point(|task| task.sort_key() <= last)
    });
    let size = list.page_size.unwrap_or(DEFAULT_PAGE_SIZE);
    let rest = tasks.get(begin..).unwrap_or_default();
    let shown = rest.get(..size as usize).unwrap_or(rest);
    let next = shown.last().filter(|_| shown.len() < rest.len());
    let next = next.map_or_else(String::new, |last| {
        format!("{:x}-{:x}", last.at_us(), last.tiebreak)
    });
    let shown: Vec<Payload> = shown.iter().map(|task| task.trimmed(list)).collect();
    Ok(Payload::of(&serde_json::json!({
        "tasks": [], "nextPageToken": next, "pageSize": size, "totalSize": total,
    }))
    .amended(&[("tasks", Some(Payload::of(&shown)))]))
}

fn parse_page_token(token: &str) -> Option<Reverse<(u64, u64)>> {
    let (at, tiebreak) = token.split_once('-')?;
    let number = |text| u64::from_str_radix(text, 16).ok();
    Some(Reverse((number(at)?, number(tiebreak)?)))
}

fn invalid(message: &str) -> Failure {
    Failure::new(FailureKind::InvalidParams, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn listed(agent: &str, id: &str, second: u32, state: &str) -> ListedTask {
        let at = format!("2026-12-01T10:00:{second:02}.5Z");
        let task = json!({ "id": id, "contextId": format!("c-{agent}"), "artifacts": [{}],
            "status": { "state": state, "timestamp": at }, "history": [1, 2, 3], "own": 1 });
        ListedTask::of(agent, Payload::of(&task)).unwrap()
    }

    fn list(params: Value) -> TaskList {
        let mut list = json!({ "params": params, "has_artifacts": false });
        for (name, value) in params.as_object().unwrap() {
            list[name] = value.clone();
        }
        serde_json::from_value(list).unwrap()
    }

    fn read(page: &Payload) -> (Vec<String>, Value) {
        let page: Value = serde_json::from_slice(page.as_bytes()).unwrap();
        let ids = page["tasks"].as_array().unwrap().iter();
        let ids = ids.map(|task| task["id"].as_str().unwrap().to_owned());
        (ids.collect(), page)
    }

    #[test]
    fn paging_is_stable_while_tasks_are_added() {
        let mut tasks: Vec<ListedTask> = (0..50)
            .map(|n| {
                listed(
                    ["a", "b"][n % 2],
                    &format!("t{n}"),
                    n as u32 / 5,
                    "TASK_STATE_WORKING",
                )
            })
            .collect();
        let mut seen = Vec::new();
        let mut token = Value::Null;
        loop {
            let request = list(json!({ "page_size": 7, "page_token": token }));
            let (ids, page) = read(&page(tasks.clone(), &request).unwrap());
            assert_eq!(page["totalSize"], tasks.len());
            seen.extend(ids);
            token = page["nextPageToken"].clone();
            if token == "" {
                break;
            }
            // A new task sorts before the current page.
            tasks.push(listed(
                "a",
                &format!("new{}", seen.len()),
                59,
                "TASK_STATE_WORKING",
            ));
        }
        let second = |id: &String| id[1..].parse::<u32>().unwrap() / 5;
        assert!(
            seen.windows(2)
                .all(|two| second(&two[0]) >= second(&two[1])),
            "{seen:?}"
        );
        let mut once = seen.clone();
        once.sort();
        once.dedup();
        assert_eq!((seen.len(), once.len()), (50, 50));
    }

    #[test]
    fn timestamps_are_normalized_to_utc() {
        for (text, expected) in [
            ("1970-01-01T10:00:01.5Z", Some(36_001_500_000)),
            ("1970-01-01T10:00:01.5", Some(36_001_500_000)),
            ("1970-01-01T12:00:01.5+02:00", Some(36_001_500_000)),
            ("1970-01-01T04:30:01.500-05:30", Some(36_001_500_000)),
            ("1969-12-31T23:59:59Z", None),
            ("yesterday", None),
        ] {
            assert_eq!(micros(text), expected, "{text}");
        }
    }

    #[test]
    fn filters_and_trimming_apply() {
        let tasks = vec![
            listed("a", "t1", 1, "TASK_STATE_WORKING"),
            listed("b", "t2", 2, "TASK_STATE_COMPLETED"),
            listed("b", "t3", 3, "TASK_STATE_WORKING"),
        ];
        for (params, ids) in [
            (json!({}), vec!["t3", "t2", "t1"]),
            (json!({ "context_id": "c-b" }), vec!["t3", "t2"]),
            (json!({ "state": "working" }), vec!["t3", "t1"]),
            (
                json!({ "since": "2026-12-01T10:00:02.500Z" }),
                vec!["t3", "t2"],
            ),
            (
                json!({ "since": "2026-12-01T10:00:02.500001+00:00" }),
                vec!["t3"],
            ),
        ] {
            assert_eq!(
                read(&page(tasks.clone(), &list(params.clone())).unwrap()).0,
                ids,
                "{params}"
            );
        }
        let (_, whole) =
            read(&page(tasks.clone(), &list(json!({ "has_artifacts": true }))).unwrap());
        let (_, short) = read(&page(tasks.clone(), &list(json!({ "history_length": 2 }))).unwrap());
        let (_, none) = read(&page(tasks, &list(json!({ "history_length": 0 }))).unwrap());
        assert_eq!(
            (&whole["tasks"][0]["artifacts"], &whole["pageSize"]),
            (&json!([{}]), &json!(50))
        );
        assert_eq!(short["tasks"][0]["history"], json!([2, 3]));
        assert_eq!(
            (
                &short["tasks"][0]["own"],
                short["tasks"][0].get("artifacts")
            ),
            (&json!(1), None)
        );
        assert_eq!(none["tasks"][0].get("history"), None);
    }

    #[test]
    fn an_invalid_parameter_is_named_in_the_error() {
        for (params, named) in [
            (json!({ "page_token": "x" }), "pageToken"),
            (json!({ "page_token": "1-x" }), "pageToken"),
            (json!({ "since": "yesterday" }), "statusTimestampAfter"),
        ] {
            let failed = page(Vec::new(), &list(params)).unwrap_err();
            assert!(failed.message.contains(named), "{}", failed.message);
        }
    }
}
