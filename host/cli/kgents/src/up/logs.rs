//! Sets up logging to stderr: text on a terminal, JSON otherwise.

use crate::cli::LogFormat;
use std::io::IsTerminal as _;
use tracing_subscriber::Layer as _;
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
    let layer = tracing_subscriber::fmt::layer()
        .with_span_events(spans)
        // Reporting a failed write would panic, since stderr is what failed: a closed terminal or a full disk.
        .log_internal_errors(false)
        .with_writer(std::io::stderr);
    let output = if text {
        layer.with_target(false).with_ansi(coloured).boxed()
    } else {
        layer.json().flatten_event(true).boxed()
    };
    kgents_logging::start(default, output);
}
