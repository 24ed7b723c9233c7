//! Describes a call as policies would see it, without making it.

use super::params::{checked_arguments, object};
use crate::exchange::Exchange;
use kgents_directory::Agent;
use kgents_ports::Item;
use kgents_types::Failure;
use kgents_types::validate::invalid;

impl Exchange {
    /// Returns the item with the server's own annotations, and with its arguments checked against
    /// the input schema and completed by its defaults. Uses the cached list of tools.
    ///
    /// # Errors
    /// The failure that a call would get: for an unknown tool or invalid arguments, and
    /// `Unavailable` until the server's tools are listed.
    pub fn checked_item(&self, server: &Agent, item: &Item) -> Result<Item, Failure> {
        let mut checked = item.clone();
        match &mut checked {
            Item::Tool {
                name,
                annotations,
                arguments,
            } => {
                let tools = self.tools(server).unwrap_or_default();
                let tool = tools
                    .get(name.as_str())
                    .ok_or_else(|| self.unknown_tool(server, name))?;
                if let Item::Tool {
                    annotations: own, ..
                } = tool.item()
                {
                    *annotations = own;
                }
                if let Some(given) = arguments {
                    *given = checked_arguments(tool, given)?;
                }
            }
            Item::Prompt {
                arguments: Some(given),
                ..
            } => {
                *given =
                    object(given).map_err(|why| invalid(format!("invalid arguments: {why}")))?;
            }
            Item::Prompt { .. } | Item::Resource { .. } | Item::Other => {}
        }
        Ok(checked)
    }
}
