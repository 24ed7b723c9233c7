//! `kgents audit rotate-key`: stores the next signing key, which the mesh then adopts.

use std::time::Duration;

use kgents_audit::keys::NEXT_SIGNER_FILE;
use kgents_audit::{Keyring, Keys};
use kgents_cli_base::Context;
use kgents_cli_base::audit::failure;
use kgents_cli_base::exit::{Exit, Failure};
use serde_json::json;
use tokio::time::{Instant, sleep};

/// A running mesh looks for a next key every second.
const WAIT_MAX: Duration = Duration::from_secs(15);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn run(context: &Context) -> Result<Exit, Failure> {
    let state = kgents_cli_base::state::open(&context.data_dir)?;
    let current = || Keyring::read(&*state.trail()).map(|keys| keys.current);
    let old = current().map_err(failure)?;
    let dir = state.documents().folder("identity");
    let key = Keys::request_rotation(&dir, old.name()).map_err(failure)?;
    let is_running = context.mesh().is_ok();
    let is_finished = || matches!(dir.read(NEXT_SIGNER_FILE), Ok(None));
    let deadline = Instant::now() + WAIT_MAX;
    while is_running && !is_finished() && Instant::now() < deadline {
        sleep(POLL_INTERVAL).await;
    }
    let is_active = current().map_err(failure)? == key;
    if is_running && !is_active {
        let message = "the new key is stored, but the mesh has not adopted it yet";
        return Err(Failure::new(Exit::Unavailable, "AUDIT_KEY", message)
            .hint("see the mesh's log; run this command again to keep waiting"));
    }
    let shown = json!({ "key": key.to_string(), "active": is_active });
    context.output.show(&shown, |_| key.to_string());
    if !is_active {
        context
            .output
            .note("no mesh runs here; the key is used once one does");
    }
    Ok(Exit::Done)
}
