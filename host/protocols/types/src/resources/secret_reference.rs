//! References from a card to files in `secrets/` of the mesh folder.
//!
//! A URL, an argument, or the value of a variable or header may be `${file:secrets/PATH}` as a whole.
//! The mesh replaces it when it reads the mesh folder. A card that still has one is refused, so no
//! card from the API, Kubernetes or a proposal can read a file.

use std::path::Path;

/// The folder in which `kgents agents add` creates one folder for each agent's values.
pub const ADDED_VALUES: &str = "secrets/agents";

/// The reference to `file`, which begins with `secrets/`.
#[must_use]
pub fn to(file: &str) -> String {
    format!("${{file:{file}}}")
}

/// The file that `text` refers to, if it is a reference.
#[must_use]
pub fn file_of(text: &str) -> Option<&str> {
    let file = text.strip_prefix("${file:")?.strip_suffix('}')?;
    file.starts_with("secrets/").then_some(file)
}

/// Whether `file` is below [`ADDED_VALUES`]. `kgents agents add` puts settings there too, so unlike
/// other files, such a file does not declare its content a credential.
#[must_use]
pub fn is_added_value(file: &str) -> bool {
    let folder = Path::new(file).ancestors().nth(2);
    folder.is_some_and(|folder| folder.ends_with(ADDED_VALUES))
}
