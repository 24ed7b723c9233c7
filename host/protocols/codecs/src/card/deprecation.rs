//! The A2A extension that marks an agent as deprecated and names its successor.
//! Source: our decision; A2A 1.0.1 §4.4.3 allows extensions.

use kgents_types::json::clip;
use kgents_types::{Failure, is_label};

use crate::card::fields::{Fields, LINES, ONE_LINE, refused};
use crate::card::{DESCRIPTION_CHARS_MAX, EXTENSIONS_MAX, NAME_CHARS_MAX};

/// URI of the extension, in `capabilities.extensions`.
pub const DEPRECATED_URI: &str = "https://kgents.dev/ext/deprecated/v1";

/// A card's deprecation notice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Deprecation {
    /// The agent that takes over, by its name in the mesh: an RFC 1123 label.
    pub successor: Option<String>,
    /// A human-readable reason.
    pub reason: Option<String>,
}

/// Finds the deprecation notice among a card's extensions.
///
/// # Errors
/// `Refused`, naming the field: the extension is repeated, the successor is not a valid name, or a
/// parameter is unknown.
pub(crate) fn read(capabilities: &Fields<'_>) -> Result<Option<Deprecation>, Failure> {
    let mut found = None;
    let extensions = capabilities.array("extensions", EXTENSIONS_MAX)?;
    for (index, raw) in extensions.into_iter().enumerate() {
        let at = format!("capabilities.extensions[{index}]");
        let fields = Fields::read(&at, raw.get())?;
        fields.strict(&["uri", "params"])?;
        // Other extensions are not validated, even if their URI is not a string.
        if fields
            .get("uri")
            .and_then(kgents_types::json::string)
            .as_deref()
            != Some(DEPRECATED_URI)
        {
            continue;
        }
        if found.is_some() {
            return Err(refused(
                &format!("`{at}`"),
                "repeats the deprecation extension",
            ));
        }
        found = Some(params(&at, &fields)?);
    }
    Ok(found)
}

fn params(at: &str, fields: &Fields<'_>) -> Result<Deprecation, Failure> {
    let at = format!("{at}.params");
    let Some(raw) = fields.get("params") else {
        return Ok(Deprecation::default());
    };
    let params = Fields::read(&at, raw.get())?;
    params.only(&["successor", "reason"])?;
    let successor = params.text("successor", NAME_CHARS_MAX, ONE_LINE)?;
    if !successor.is_empty() && !is_label(&successor) {
        let problem = format!("is not a valid agent name: `{}`", clip(&successor, 64));
        return Err(refused(&format!("`{at}.successor`"), &problem)
            .hint("1 to 63 lower-case letters, digits and `-`, as `kgents agents list` shows it"));
    }
    let reason = params.text("reason", DESCRIPTION_CHARS_MAX, LINES)?;
    Ok(Deprecation {
        successor: (!successor.is_empty()).then_some(successor),
        reason: (!reason.is_empty()).then_some(reason),
    })
}
