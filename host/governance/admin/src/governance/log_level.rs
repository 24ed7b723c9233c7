//! Reads and sets the mesh's log level.

use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_types::{Failure, FailureKind};

use crate::api::LogSettings;
use crate::context::{ADMINISTRATOR, AdminContext};

pub(super) fn get() -> LogSettings {
    LogSettings {
        level: kgents_logging::level(),
    }
}

/// Sets the level of this process. Standbys and sidecars get it with their next update.
pub(super) fn set(
    context: &AdminContext,
    interaction: &mut Interaction,
    principal: &Principal,
    settings: LogSettings,
) -> Result<LogSettings, Failure> {
    interaction.set_operation(format!("log level {}", settings.level));
    let decision = context.administrator_decision(principal)?;
    let is_administrator = decision.allowed;
    interaction.set_decision(decision);
    if !is_administrator {
        let message = "only an administrator can change the log level";
        return Err(Failure::new(FailureKind::Denied, message).hint(ADMINISTRATOR));
    }
    kgents_logging::set_level(settings.level);
    Ok(settings)
}
