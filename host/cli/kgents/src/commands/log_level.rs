//! `kgents log-level`: shows or changes how much a running mesh logs.

use kgents_admin::api::{GetLogLevel, LogSettings, SetLogLevel};
use kgents_cli_base::Context;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_logging::LogLevel;

/// Sets `level`, or shows the present one.
pub async fn run(level: Option<LogLevel>, context: &Context) -> Result<Exit, Failure> {
    let mesh = context.mesh()?;
    let settings = match level {
        Some(level) => mesh.call::<SetLogLevel>("", &LogSettings { level }).await?,
        None => mesh.call::<GetLogLevel>("", &()).await?,
    };
    context.output.show(&settings, |_| {
        format!("the log level is {}", settings.level)
    });
    Ok(Exit::Done)
}
