//! Sorts and paginates the tasks that agents report, newest status first (A2A 1.0.1,
//! ListTasks). A page token is the position of the previous page's last task, so it stays valid
//! when others move.

use kgents_a2a::Timestamp;
use kgents_types::{Failure, FailureKind, Payload, ResultMetadata, TaskList, TaskState};
use sha2::{Digest, Sha256};
use std::cmp::Reverse;

/// Tasks on a page if the caller does not say. Source: A2A 1.0.1, ListTasksRequest.
const PAGE: u32 = 50;

/// How a task is doing, and since when, in microseconds since the epoch (0 where the agent
/// does not tell).
pub type TaskProgress = (TaskState, u64);

/// A task as its agent told it.
#[derive(Clone, Debug, PartialEq)]
pub struct ListedTask {
    /// Its id.
    pub id: String,
    /// The conversation.
    pub context: Option<String>,
    /// How it is doing.
    pub standing: Option<TaskProgress>,
    /// All of it.
    pub task: Payload,
    /// Tells tasks of one moment apart, and different agents' of one id.
    mark: u64,
}

impl ListedTask {
    /// Reads a task of `agent`; none if it is no task.
    pub fn of(agent: &str, task: Payload) -> Option<Self> {
        let facts = ResultMetadata::of(&task);
        let id = facts.task_id?;
        task.member("status")?;
        let digest = Sha256::new()
            .chain_update(agent)
            .chain_update([0])
            .chain_update(&id)
            .finalize();
        let mark = digest
            .iter()
            .take(8)
            .fold(0, |mark, byte| mark << 8 | u64::from(*byte));
        Some(Self {
            id,
            context: facts.context_id,
            standing: standing(&task),
            task,
            mark,
        })
    }

    fn at_us(&self) -> u64 {
        self.standing.map_or(0, |(_, at_us)| at_us)
    }

    fn place(&self) -> Reverse<(u64, u64)> {
        Reverse((self.at_us(), self.mark))
    }

    /// As the caller wants it: agents may have given more.
    fn fitted(&self, list: &TaskList) -> Payload {
        let mut changes = Vec::new();
        if !list.has_artifacts {
            changes.push(("artifacts", None));
        }
        if let Some((most, history)) = list.history_length.zip(self.task.member("history")) {
            let messages = history.elements();
            let latest = messages.len().saturating_sub(most as usize);
            let latest = messages.get(latest..).unwrap_or_default();
            let latest = (most > 0).then(|| Payload::of(&latest));
            changes.push(("history", latest));
        }
        changes.retain(|(name, _)| self.task.member(name).is_some());
        if changes.is_empty() {
            return self.task.clone();
        }
        self.task.amended(&changes)
    }
}

/// How the task is doing that an answer or event tells of, if it says that.
pub fn standing(told: &Payload) -> Option<TaskProgress> {
    let state = ResultMetadata::of(told).state?;
    let whole = ["task", "statusUpdate"]
        .into_iter()
        .find_map(|name| told.member(name));
    let status = whole.as_ref().unwrap_or(told).member("status")?;
    let at = status.member("timestamp");
    let at = at.and_then(|text| serde_json::from_slice::<String>(text.as_bytes()).ok());
    Some((state, at.and_then(|text| micros(&text)).unwrap_or(0)))
}

/// A moment as ProtoJSON and others write it, in microseconds since the epoch; none before.
fn micros(text: &str) -> Option<u64> {
    let moment = Timestamp::read_leniently(text)?;
    let seconds = u64::try_from(moment.seconds).ok()?;
    let nanos = u64::try_from(moment.nanos).ok()?;
    Some(seconds * 1_000_000 + nanos / 1_000)
}

/// The page that the caller asks for, as a `ListTasksResponse`.
///
/// # Errors
/// `InvalidParams` for a moment or page token that cannot be read.
pub fn page(mut tasks: Vec<ListedTask>, list: &TaskList) -> Result<Payload, Failure> {
    let since = list.since.as_deref().map(|text| {
        let hint = "for example 2026-10-27T10:00:00Z";
        micros(text)
            .ok_or_else(|| invalid("`statusTimestampAfter` is not a valid timestamp").hint(hint))
    });
    let since = since.transpose()?;
    let behind = list.page_token.as_deref().map(|token| {
        place(token).ok_or_else(|| {
            invalid("`pageToken` was not issued by this mesh")
                .hint("send `nextPageToken` unchanged")
        })
    });
    let behind = behind.transpose()?;
    tasks.retain(|task| {
        (list.context_id.is_none() || task.context == list.context_id)
            && (list.state.is_none() || task.standing.map(|(state, _)| state) == list.state)
            && since.is_none_or(|since| task.at_us() >= since)
    });
    tasks.sort_unstable_by_key(ListedTask::place);
    tasks.dedup_by_key(|task| task.place());
    let all = tasks.len();
    let begin = behind.map_or(0, |last| tasks.partition_point(|task| task.place() <= last));
    let size = list.page_size.unwrap_or(PAGE);
    let rest = tasks.get(begin..).unwrap_or_default();
    let shown = rest.get(..size as usize).unwrap_or(rest);
    let next = shown.last().filter(|_| shown.len() < rest.len());
    let next = next.map_or_else(String::new, |last| {
        format!("{:x}-{:x}", last.at_us(), last.mark)
    });
    let shown: Vec<Payload> = shown.iter().map(|task| task.fitted(list)).collect();
    Ok(Payload::of(&serde_json::json!({
        "tasks": [], "nextPageToken": next, "pageSize": size, "totalSize": all,
    }))
    .amended(&[("tasks", Some(Payload::of(&shown)))]))
}

fn place(token: &str) -> Option<Reverse<(u64, u64)>> {
    let (at, mark) = token.split_once('-')?;
    let number = |text| u64::from_str_radix(text, 16).ok();
    Some(Reverse((number(at)?, number(mark)?)))
}

fn invalid(message: &str) -> Failure {
    Failure::new(FailureKind::InvalidParams, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn told(agent: &str, id: &str, second: u32, state: &str) -> ListedTask {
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
    fn pages_hold_every_task_once_newest_first_whatever_comes_meanwhile() {
        let mut tasks: Vec<ListedTask> = (0..50)
            .map(|n| {
                told(
                    ["a", "b"][n % 2],
                    &format!("t{n}"),
                    n as u32 / 5,
                    "TASK_STATE_WORKING",
                )
            })
            .collect();
        let (mut seen, mut token) = (Vec::new(), Value::Null);
        loop {
            let wanted = list(json!({ "page_size": 7, "page_token": token }));
            let (ids, page) = read(&page(tasks.clone(), &wanted).unwrap());
            assert_eq!(page["totalSize"], tasks.len());
            seen.extend(ids);
            token = page["nextPageToken"].clone();
            if token == "" {
                break;
            }
            // A new task is before where the caller is by now.
            tasks.push(told(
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
    fn a_moment_is_the_same_in_every_zone() {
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
    fn what_was_not_asked_for_is_left_out() {
        let tasks = vec![
            told("a", "t1", 1, "TASK_STATE_WORKING"),
            told("b", "t2", 2, "TASK_STATE_COMPLETED"),
            told("b", "t3", 3, "TASK_STATE_WORKING"),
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
    fn what_cannot_be_read_is_refused_by_name() {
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
