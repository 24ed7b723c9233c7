//! The log filter of a process, which an operator can change while the process runs.
//!
//! A process has one subscriber, so the level is global too. The leader sends its level to standbys
//! and sidecars, and a standby that becomes the leader keeps the level that it has.
//!
//! Invariants: a change never affects the level of a library. A disabled line costs one comparison
//! with `tracing`'s global maximum level, which each change computes again.

mod level;

use parking_lot::Mutex;
use tracing::{info, warn};
use tracing_subscriber::layer::{Layered, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

pub use level::{LogLevel, UnknownLevel};

/// The environment variable that replaces a program's default filter.
const VARIABLE: &str = "KGENTS_LOG";

/// The subscriber that a program's output layer writes for.
pub type Filtered = Layered<reload::Layer<EnvFilter, Registry>, Registry>;

struct State {
    level: LogLevel,
    /// `None` before [`start`], and in a program that embeds a mesh and has its own subscriber.
    installed: Option<Installed>,
}

struct Installed {
    initial_filter: String,
    handle: reload::Handle<EnvFilter, Registry>,
}

static STATE: Mutex<State> = Mutex::new(State {
    level: LogLevel::Default,
    installed: None,
});

/// Starts logging to `output`, with the filter in `KGENTS_LOG` or else `default_filter`. Does nothing
/// if the process logs already.
pub fn start(default_filter: &str, output: impl Layer<Filtered> + Send + Sync) {
    let configured = std::env::var(VARIABLE).ok();
    let mistake = configured
        .as_deref()
        .and_then(|filter| EnvFilter::try_new(filter).err());
    let initial_filter = configured
        .filter(|_| mistake.is_none())
        .unwrap_or_else(|| default_filter.to_owned());
    let (filter, handle) = reload::Layer::new(EnvFilter::new(&initial_filter));
    let subscriber = Registry::default().with(filter).with(output);
    if subscriber.try_init().is_err() {
        return;
    }
    if let Some(error) = mistake {
        warn!(%error, "ignoring {VARIABLE}; write a filter such as `info,kgents=debug`");
    }
    STATE.lock().installed = Some(Installed {
        initial_filter,
        handle,
    });
}

/// The level that was set last.
pub fn level() -> LogLevel {
    STATE.lock().level
}

/// Sets the level of kgents's own log lines in this process. Cheap if the level is the same.
pub fn set_level(level: LogLevel) {
    let mut state = STATE.lock();
    if state.level == level {
        return;
    }
    state.level = level;
    let Some(installed) = &state.installed else {
        return;
    };
    let filter = EnvFilter::new(level.filter(&installed.initial_filter));
    match installed.handle.reload(filter) {
        Ok(()) => info!(log_level = %level, "changed the log level"),
        Err(error) => warn!(%error, log_level = %level, "cannot change the log level"),
    }
}
