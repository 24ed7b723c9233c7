//! The generated week that `kgents demo --live` starts with: made-up calls in a real audit trail.
//!
//! INVARIANT: each event has the input hash [`GENERATED`](kgents_audit::event::GENERATED), and no
//! ledger state.

mod events;
mod traffic;

use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::sync::Arc;

use kgents_audit::{Config, FsDisk, Keys, Log, Record};
use kgents_cli_base::clock;
use kgents_cli_base::exit::Failure;

use crate::commands::failed;
pub use traffic::{MODELS, PROVIDER};

/// Creates the data folder of `cluster`, with a trail that ends before `now_ms`. Returns the number
/// of its calls.
///
/// # Errors
/// If the folder exists, so that no real trail gets made-up events, or cannot be written.
pub async fn write(data: &Path, cluster: &str, now_ms: u64) -> Result<usize, Failure> {
    let created = std::fs::DirBuilder::new().mode(0o700).create(data);
    created.map_err(|error| failed(format!("cannot create `{}`: {error}", data.display())))?;
    let keys = Keys::load_or_create(&data.join("identity")).map_err(failed)?;
    let disk = Arc::new(FsDisk::open(&data.join("audit")).map_err(failed)?);
    let config = Config::new(cluster, Arc::new(clock::now_ms));
    let (log, _) = Log::open(disk, config, keys).map_err(failed)?;
    let events = events::week(cluster, now_ms);
    let count = events.len();
    // The week takes less than half of the log's write buffer.
    for event in events {
        log.append(Record::outcome(event, None)).map_err(failed)?;
    }
    log.close().await.map_err(failed)?;
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_existing_data_folder_is_left_alone() {
        let data = tempfile::tempdir().unwrap();
        let failure = write(data.path(), "eu", clock::now_ms()).await.unwrap_err();
        assert!(failure.message.contains("exists"), "{}", failure.message);
        assert_eq!(std::fs::read_dir(data.path()).unwrap().count(), 0);
    }
}
