//! Checks the error table in the documentation against the codecs.

#![expect(
    clippy::unwrap_used,
    reason = "the functions that tests share are not tests to the lint"
)]

use std::collections::BTreeMap;

use kgents_types::FailureKind;

const API: &str = include_str!("../../../../../docs/reference/api.md");

/// Rows of the error table by reason: HTTP status, JSON-RPC code, its HTTP status.
fn documented() -> BTreeMap<&'static str, (u16, i64, u16)> {
    let rows = API.lines().filter_map(|line| {
        let mut cells = line.strip_prefix("| `")?.split(" | ");
        let reason = cells.next()?.strip_suffix('`')?;
        let status = cells.next()?.parse().ok()?;
        let (code, rpc_status) = cells.next()?.split_once(", ")?;
        let numbers = (status, code.parse().unwrap(), rpc_status.parse().unwrap());
        Some((reason, numbers))
    });
    rows.collect()
}

#[test]
fn the_documented_error_table_matches_the_codecs() {
    let actual: BTreeMap<_, _> = FailureKind::ALL
        .into_iter()
        .map(FailureKind::codes)
        .map(|codes| {
            (
                codes.reason,
                (codes.status, codes.rpc_code, codes.rpc_status),
            )
        })
        .collect();
    assert_eq!(documented(), actual);
}
