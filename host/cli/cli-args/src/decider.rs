//! The value of `--decider`.

use kgents_config::deciders::DECIDERS;

/// A component to try in place of a decider: `NAME=FILE`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeciderFile {
    /// The decider, such as `health`.
    pub name: &'static str,
    /// The component's path.
    pub file: String,
}

pub(crate) fn any(text: &str) -> Result<DeciderFile, String> {
    parse(text, &DECIDERS.map(|(name, _)| name))
}

pub(crate) fn of_suite(text: &str) -> Result<DeciderFile, String> {
    parse(text, &["router", "policy", "pheromone", "health"])
}

pub(crate) fn router(text: &str) -> Result<DeciderFile, String> {
    parse(text, &["router"])
}

pub(crate) fn policy(text: &str) -> Result<DeciderFile, String> {
    parse(text, &["policy"])
}

fn parse(text: &str, names: &[&'static str]) -> Result<DeciderFile, String> {
    let parsed = text.split_once('=').and_then(|(name, file)| {
        Some(DeciderFile {
            name: names.iter().find(|known| **known == name)?,
            file: Some(file).filter(|file| !file.is_empty())?.to_owned(),
        })
    });
    parsed.ok_or_else(|| format!("expected NAME=FILE, where NAME is {}", names.join(" or ")))
}
