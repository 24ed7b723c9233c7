//! Revisions of the protocol. Source: MCP 2026-07-28, "Versioning and Compatibility".

/// The revision in which every request tells its version and is answered by itself.
pub const MODERN: &str = "2026-07-28";
/// Revisions that begin with `initialize`, newest first.
pub const LEGACY: [&str; 4] = ["2025-11-25", "2025-06-18", "2025-03-26", "2024-11-05"];
/// The version that a legacy request without the header has.
pub const UNSAID: &str = "2025-03-26";
/// The only one whose messages may come in batches.
pub const BATCHES: &str = "2025-03-26";

/// All revisions that are spoken here, newest first.
#[must_use]
pub fn supported() -> Vec<&'static str> {
    std::iter::once(MODERN).chain(LEGACY).collect()
}

/// The legacy revision to go on with, when a client asks for `wanted`: that one if it is
/// known, else the newest.
#[must_use]
pub fn negotiated(wanted: &str) -> &'static str {
    let known = LEGACY.into_iter().find(|version| *version == wanted);
    known.unwrap_or(LEGACY[0])
}
