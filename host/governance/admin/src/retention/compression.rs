//! Compresses the audit log's finished segments in the background, oldest first.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use kgents_ports::blocking;
use kgents_storage_backend::space::Space;

use crate::retention::Handles;

/// After each segment, the task rests this many times as long as it has worked. So a backlog takes
/// at most a tenth of one core.
const REST_FACTOR: u32 = 9;
/// After a round with a failure, the next one waits this many periods.
const RETRY_PERIODS: u32 = 10;

/// Looks for finished segments once in each `period`. Returns at once if compression is off.
pub(super) async fn run(handles: &Arc<Handles>, period: Duration) {
    // A replica of the previous release must be able to take over, and reads only plain segments.
    let by_default = handles.context.state.database().is_none();
    if !handles.audit.compress.unwrap_or(by_default) {
        tracing::debug!("leaving the audit log's segments uncompressed");
        return;
    }
    let clock = handles.context.clock();
    let mut done = HashSet::new();
    let mut wait = period;
    loop {
        clock.sleep(wait).await;
        let mut failed = None;
        let mut finished = handles.log.segments();
        finished.retain(|segment| segment.end.is_some() && !done.contains(&segment.number));
        for number in finished.into_iter().map(|segment| segment.number) {
            let began = clock.instant();
            let handles = Arc::clone(handles);
            match blocking(move || Ok(compress(&handles, number))).await {
                Ok(Ok(())) => drop(done.insert(number)),
                Ok(Err(error)) => failed = failed.or(Some(error)),
                Err(failure) => {
                    tracing::error!(failure.message, "stopped compressing the audit log");
                    return;
                }
            }
            let worked = clock.instant().saturating_duration_since(began);
            clock.sleep(worked.saturating_mul(REST_FACTOR)).await;
        }
        wait = period;
        if let Some(error) = failed {
            let cause = &error as &dyn std::error::Error;
            tracing::warn!(
                code = error.code(),
                error = cause,
                "cannot compress an audit segment; retrying later"
            );
            wait = period.saturating_mul(RETRY_PERIODS);
        }
    }
}

/// Compresses one segment. It leaves half of the free space to the calls. Blocks.
fn compress(handles: &Handles, segment: u64) -> Result<(), kgents_audit::Error> {
    let state = &handles.context.state;
    let disk = Space::of(state.data_dir()).ok();
    // Some network file systems report no size.
    let disk = disk.filter(|space| space.total_bytes > 0 && state.database().is_none());
    let room_bytes = disk.map_or(u64::MAX, |space| space.free_bytes / 2);
    if let Some(sizes) = handles.log.compress(segment, room_bytes)? {
        tracing::info!(
            segment,
            plain_bytes = sizes.plain_bytes,
            stored_bytes = sizes.stored_bytes,
            "compressed an audit segment"
        );
    }
    Ok(())
}
