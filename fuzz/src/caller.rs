//! Fuzzes the names of callers.

use kgents_types::caller::{CallerId, CallerName, CallerRef, display, display_name, is_segment};

const HOME: &str = "mesh.local";
/// The issuers' prefixes of three meshes. An issuer may have none, or one with a `_`.
const PREFIXES: [&[&str]; 3] = [&[], &["oauth.", "k8s."], &["", "my_idp."]];

/// A name that a person typed, which is also read as a name and an ID in a stored record.
pub fn name(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let text = text.trim_end_matches('\n');
    check_display(text);
    let Ok(typed) = text.parse::<CallerName>() else {
        return;
    };
    assert_eq!(typed.as_str().parse::<CallerName>().as_ref(), Ok(&typed));
    for prefixes in PREFIXES {
        let ids = typed.ids(HOME, prefixes).unwrap_or_default();
        assert_eq!(ids.first(), typed.id(HOME, prefixes).ok().as_ref());
        for id in &ids {
            assert!(typed.matches(id.parts(), prefixes), "{id}");
            check_id(id, prefixes);
        }
    }
}

/// Unescaping a valid name must yield nothing that could break the text around it.
fn check_display(text: &str) {
    let _ = display(text);
    let shown = display_name(text);
    let breaks_text = |character: char| {
        character.is_control() || character.is_whitespace() || "`\"<>".contains(character)
    };
    assert!(
        !is_segment(text) || !shown.contains(breaks_text),
        "{shown:?}"
    );
}

/// An ID survives a round trip, and a person can name the caller as it is displayed.
fn check_id(id: &CallerId, prefixes: &[&str]) {
    assert_eq!(CallerRef::of(id.as_str()), Some(id.parts()));
    check_display(id.name());
    let shown = id.display_name();
    let typed = shown.parse::<CallerName>();
    assert!(
        typed.is_ok_and(|typed| typed.matches(id.parts(), prefixes)),
        "`{shown}` does not name {id}"
    );
}
