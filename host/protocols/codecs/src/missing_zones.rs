//! Adds the missing time zone to the timestamps of an A2A 1.0 response. Python's `isoformat()`
//! omits it for a naive time, and strict clients then reject the whole response.

use kgents_types::Payload;

use crate::Timestamp;

const NAME: &str = "\"timestamp\"";

/// Marks each `status.timestamp` without a time zone as UTC.
pub(crate) fn with_zones(answer: Payload, text: &str) -> Payload {
    // Fast path: nearly every response is unchanged and need not be parsed again.
    let lacks_zone = |rest: &str| rest.split('"').nth(1).and_then(zoned).is_some();
    if !text.contains(NAME) || !text.split(NAME).skip(1).any(lacks_zone) {
        return answer;
    }
    let mut answer = with_status_zone(answer);
    for name in ["task", "statusUpdate"] {
        if let Some(holder) = answer.member(name) {
            answer = answer.amended(&[(name, Some(with_status_zone(holder)))]);
        }
    }
    let Some(tasks) = answer.member("tasks") else {
        return answer;
    };
    let tasks: Vec<Payload> = tasks.elements().into_iter().map(with_status_zone).collect();
    answer.amended(&[("tasks", Some(Payload::of(&tasks)))])
}

fn with_status_zone(holder: Payload) -> Payload {
    let changed = holder.member("status").and_then(|status| {
        let written: String =
            serde_json::from_slice(status.member("timestamp")?.as_bytes()).ok()?;
        Some(status.amended(&[("timestamp", Some(Payload::of(&zoned(&written)?)))]))
    });
    match changed {
        Some(status) => holder.amended(&[("status", Some(status))]),
        None => holder,
    }
}

/// `None` unless `written` is a timestamp without a zone.
fn zoned(written: &str) -> Option<String> {
    let is_candidate = !written.ends_with('Z') && written.len() < 32;
    let in_utc = is_candidate.then(|| format!("{}Z", written.replacen(' ', "T", 1)))?;
    Timestamp::read(&in_utc)?.text()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_timestamps_without_a_zone_change() {
        let answer = |timestamp: &str| {
            let status = format!(r#""status":{{"timestamp":"{timestamp}"}}"#);
            format!(r#"{{"task":{{{status},"metadata":{{"timestamp":"2025-01-01T00:00:00"}}}}}}"#)
        };
        for (written, expected) in [
            ("2025-06-01T12:00:00.250000", "2025-06-01T12:00:00.250Z"),
            ("2025-06-01 12:00:00", "2025-06-01T12:00:00Z"),
            ("2025-06-01T12:00:00+02:00", "2025-06-01T12:00:00+02:00"),
        ] {
            let text = answer(written);
            let found = with_zones(Payload::parse(text.clone().into()).unwrap(), &text);
            let found: serde_json::Value = serde_json::from_slice(found.as_bytes()).unwrap();
            assert_eq!(
                found,
                answer(expected).parse::<serde_json::Value>().unwrap()
            );
        }
    }
}
