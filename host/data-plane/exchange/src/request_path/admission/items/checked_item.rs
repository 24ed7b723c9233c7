//! Describes a call as policies would see it, without making it.

use super::Items;
use super::params::{checked_arguments, checked_prompt_arguments};
use kgents_directory::Agent;
use kgents_ports::{Item, PolicyDecision};
use kgents_types::Failure;

impl Items<'_> {
    /// Returns the item with the server's own annotations, and with the arguments that
    /// `on_name` depends on checked and completed by the input schema. Uses the cached list of tools.
    ///
    /// # Errors
    /// The failure that a call would get: for an unknown tool or invalid arguments, and
    /// `Unavailable` until the server's tools are listed.
    pub(crate) fn checked_item(
        &self,
        server: &Agent,
        item: &Item,
        on_name: &PolicyDecision,
    ) -> Result<Item, Failure> {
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
                    *given = checked_arguments(tool, given, Some(on_name))?;
                }
            }
            Item::Prompt {
                arguments: Some(given),
                ..
            } => {
                *given = checked_prompt_arguments(given, Some(on_name))?;
            }
            Item::Prompt { .. } | Item::Resource { .. } | Item::AnyResource | Item::Other => {}
        }
        Ok(checked)
    }
}
