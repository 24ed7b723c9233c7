//! The audit log's size for each call before and after compression, and what compression costs.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use kgents_audit::segment::{Part, file_name};
use kgents_audit::{Log, Position, Record, event_name, timestamp, verify};
use rustix::time::ClockId;
use serde_json::json;

use super::{cpu, open};
use crate::Settings;
use crate::table::{Cell, Table};

const CALLERS: u64 = 200;
const AGENTS: u64 = 20;
/// The calls that share a group commit.
const GROUP_CALLS: u64 = 4;

/// Fills one segment with calls, and measures it in both forms.
pub fn run(settings: &Settings) -> Result<Table> {
    let calls: u64 = if settings.quick { 8_000 } else { 45_000 };
    let folder = settings.work.join("compression");
    let (log, _) = open(&folder)?;
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    // The last call begins the next segment.
    for number in 0..=calls {
        if number == calls {
            log.seal();
        }
        let mut last = Position::START;
        for record in call(&log, number)? {
            last = log.append(record)?;
        }
        if (number + 1).is_multiple_of(GROUP_CALLS) || number == calls {
            runtime.block_on(log.durable(last))?;
        }
    }
    let mut table = Table::new(
        "Audit: a finished segment",
        &[
            "",
            "records, bytes/call",
            "all files, bytes/call",
            "verify, CPU µs/call",
            "read, CPU µs/call",
        ],
    );
    table.row(measure("plain", &log, &folder, calls)?);
    let (compressed, spent) = timed(|| log.compress(0, u64::MAX));
    compressed?.context("the segment was not finished")?;
    table.row(measure("compressed", &log, &folder, calls)?);
    table.note(format!(
        "{calls} calls of {CALLERS} users to {AGENTS} agents, each with a budget reservation. \
         Compressing takes {:.1} µs of CPU a call, in the background.",
        micros_each(spent, calls)
    ));
    Ok(table)
}

fn measure(name: &str, log: &Log, folder: &Path, calls: u64) -> Result<[Cell; 5]> {
    let bytes = |part| anyhow::Ok(log.disk().find(&file_name(0, part))?.length as f64);
    let all: Result<f64> = Part::ALL.into_iter().map(bytes).sum();
    let (report, verifying) = timed(|| verify(folder));
    ensure!(report?.ok, "the {name} segment does not verify");
    let (read, reading) = timed(|| {
        log.replay(Position::START)
            .try_for_each(|item| item.map(drop))
    });
    read?;
    Ok([
        Cell::text(name),
        Cell::Number(bytes(Part::Log)? / calls as f64, 0),
        Cell::Number(all? / calls as f64, 0),
        Cell::Number(micros_each(verifying, calls), 1),
        Cell::Number(micros_each(reading, calls), 1),
    ])
}

/// Returns the result of `work`, and the CPU time that it took on this thread.
fn timed<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let before = cpu(ClockId::ThreadCPUTime);
    let result = work();
    (result, cpu(ClockId::ThreadCPUTime).saturating_sub(before))
}

fn micros_each(spent: Duration, calls: u64) -> f64 {
    spent.as_secs_f64() * 1e6 / calls as f64
}

/// The intent and the outcome of a call with an API key, as a mesh writes them.
fn call(log: &Log, number: u64) -> Result<[Record; 2]> {
    let random = |purpose: &str, number: u64, digits: usize| {
        let hash = log.input_hash(format!("{purpose} {number}").as_bytes());
        hash.chars().rev().take(digits).collect::<String>()
    };
    let pick = |purpose, count: u64| {
        u64::from_str_radix(&random(purpose, number, 12), 16).map(|value| value % count)
    };
    let caller = pick("caller", CALLERS)?;
    let user = format!("user-{}", random("user", caller, 5));
    let svid = format!("spiffe://mesh.local/users/{user}");
    let agent = format!("agent-{}", random("agent", pick("agent", AGENTS)?, 4));
    let policy = format!("allow-{agent}");
    let at_ms = 1_765_463_452_123 + number * 100 + pick("delay", 100)?;
    let latency_ms = pick("latency", 3_000)?;
    let tokens = pick("tokens", 4_000)?;
    let [_, _, _, suffix @ ..] = pick("name", u64::MAX)?.to_be_bytes();
    let event = event_name(at_ms, suffix);
    let trace_id = random("trace", number, 32);
    let input_hash = log.input_hash(&number.to_le_bytes());
    let key = format!("key-{}", random("key", caller, 12));
    let intent = json!({"intent": {
        "event": event, "timestamp_ms": at_ms, "svid": svid, "action": "INVOKE", "target": agent,
        "trace_id": trace_id,
        "details": {"method": "SendMessage", "input_hash": input_hash, "api_key": key},
        "carried": {"at_ms": at_ms + 1, "ledger": [
            {"op": "reserve", "account": "mesh", "consumer": user, "tokens": 100}]},
    }});
    let spec = json!({
        "timestamp": timestamp(at_ms),
        "agent": {"name": user, "svid": svid, "cluster": "measure"},
        "action": {"type": "INVOKE", "target": agent, "method": "SendMessage",
            "input_hash": input_hash},
        "decision": {"outcome": "ALLOWED", "policy": policy, "policies_checked": [policy],
            "latency_ms": latency_ms},
        "routing": {"method": "exact", "confidence": 1.0, "fallback": false},
        "trace": {"trace_id": trace_id, "span_id": random("span", number, 16)},
        "processing": {"sent": true, "tokens": tokens},
    });
    let outcome = json!({"outcome": {
        "event": {"apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "spec": spec,
            "metadata": {"name": event, "apiKey": key,
                "groupCount": 1, "groups": [format!("team-{}", caller % 8)]}},
        "carried": {"at_ms": at_ms + latency_ms, "ledger": [{"op": "settle", "used": tokens,
            "reserved": {"account": "mesh", "consumer": user, "tokens": 100}}]},
    }});
    let decode = |record: serde_json::Value| Record::decode(record.to_string().as_bytes());
    Ok([decode(intent)?, decode(outcome)?])
}
