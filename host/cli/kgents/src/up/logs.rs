//! Sets up logging to stderr: text on a terminal, JSON otherwise.

use crate::cli::LogFormat;
use std::io::IsTerminal as _;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::FmtSpan;

/// The filter without `-v`.
const DEFAULT: &str = "info";
/// With `-v`.
const VERBOSE: &str = "info,kgents=debug,kgents_engine=debug,kgents_audit=debug";
/// With `-vv`.
const ALL: &str = "debug,kgents=trace,hyper=info,h2=info";

/// Starts logging. `KGENTS_LOG` overrides `-v`.
pub fn start(format: LogFormat, verbosity: u8, coloured: bool) {
    let default = match verbosity {
        0 => DEFAULT,
        1 => VERBOSE,
        _ => ALL,
    };
    let filter = EnvFilter::try_from_env("KGENTS_LOG").unwrap_or_else(|_| EnvFilter::new(default));
    let text = match format {
        LogFormat::Text => true,
        LogFormat::Json => false,
        LogFormat::Auto => std::io::stderr().is_terminal(),
    };
    // With `-v`, each span logs its duration when it closes.
    let spans = if verbosity > 0 {
        FmtSpan::CLOSE
    } else {
        FmtSpan::NONE
    };
    let builder = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_span_events(spans)
        // Reporting a failed write would panic, since stderr is what failed: a closed terminal or a full disk.
        .log_internal_errors(false)
        .with_writer(std::io::stderr);
    // Fails only when logging was started before, which does no harm.
    let _ = if text {
        builder.with_target(false).with_ansi(coloured).try_init()
    } else {
        builder.json().flatten_event(true).try_init()
    };
}
