//! Filters the roots that a client reports to a program. A file server replaces its configured
//! folders by them, so a caller could otherwise name any folder of the mesh's machine.

use super::access::resolved;
use kgents_mcp::Object;
use std::path::{Path, PathBuf};
use url::Url;

const RESPONSES: &str = "inputResponses";

/// Removes the roots in a request's input that are on this machine, and in none of the paths that
/// `given` lists. Returns whether a root is left that lies in one of those paths.
pub(super) fn filter(params: &mut Object, given: impl Fn() -> Vec<PathBuf>) -> bool {
    let mut narrows = false;
    let mut responses = params.object(RESPONSES);
    let keys: Vec<String> = responses.iter().map(|(key, _)| key.to_owned()).collect();
    for key in keys {
        let mut response = responses.object(&key);
        if !response.has("roots") {
            continue;
        }
        let given = given();
        let mut roots: Vec<Object> = response.read("roots").unwrap_or_default();
        let offered = roots.len();
        roots.retain(|root| root.text("uri").is_some_and(|uri| may_pass(&uri, &given)));
        tracing::debug!(offered, passed = roots.len(), "filtered a client's roots");
        let is_local = |uri: String| !may_pass(&uri, &[]);
        narrows |= roots
            .iter()
            .filter_map(|root| root.text("uri"))
            .any(is_local);
        response.set("roots", &roots);
        responses.set(&key, &response);
        params.set(RESPONSES, &responses);
    }
    narrows
}

fn may_pass(uri: &str, given: &[PathBuf]) -> bool {
    let url = Url::parse(uri).ok().filter(|_| uri.starts_with("file://"));
    let Some(path) = url.and_then(|url| url.to_file_path().ok()) else {
        return false;
    };
    // Not every server decodes or normalizes a URI, so it must be harmless as it is written too.
    let written = Path::new(uri.trim_start_matches("file://"));
    [&path, written].into_iter().all(|path| {
        let path = resolved(path);
        let is_foreign = path.is_absolute()
            && !path.iter().any(|part| part == "..")
            && path.parent().is_some_and(|parent| !parent.exists());
        is_foreign || given.iter().any(|given| path.starts_with(given))
    })
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_root_cannot_widen_the_folders_of_a_program() {
        let scratch = tempfile::tempdir().unwrap();
        let given = resolved(scratch.path()).join("handbook");
        std::fs::create_dir_all(given.join("sales")).unwrap();
        std::os::unix::fs::symlink("/etc", given.join("link")).unwrap();
        let inside = |rest: &str| format!("file://{}/{rest}", given.display());
        for (uri, passes) in [
            (inside("sales"), true),
            ("file:///Users/support-user/project".to_owned(), true),
            (inside(".."), false),
            (inside("%2e%2e"), false),
            (inside("link"), false),
            ("file:///".to_owned(), false),
            ("file:///etc/new".to_owned(), false),
            ("file:///absent/x/..%2f..%2fetc".to_owned(), false),
            ("file://localhost/etc".to_owned(), false),
            ("~".to_owned(), false),
            ("/etc".to_owned(), false),
        ] {
            let root = json!({ "uri": uri });
            let mut params = Object::of(&json!({ RESPONSES: { "a": { "roots": [root] } } }));
            filter(&mut params, || vec![given.clone()]);
            let roots = params.object(RESPONSES).object("a").read("roots");
            assert_eq!(roots, Some(Vec::from_iter(passes.then_some(root))), "{uri}");
        }
    }
}
