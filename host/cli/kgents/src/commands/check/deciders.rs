//! Checks that the remote deciders (`deciders` in mesh.yaml) are reachable.

use kgents_mesh::deciders::RemoteDecider;
use kgents_types::error_chain;

use super::Finding;
use super::files::Folder;

/// Probes the remote deciders. Returns `None` if the mesh uses its embedded ones.
pub fn remote(folder: &Folder) -> Option<Finding> {
    let mut urls = Vec::new();
    for (name, url) in folder.config.mesh.deciders.as_ref()?.urls() {
        if let Err(error) = RemoteDecider::new(name, url).and_then(|remote| remote.probe()) {
            return Some(Finding::fail(
                "deciders",
                format!(
                    "cannot call the remote decider `{name}` at {url}: {}",
                    error_chain(&error)
                ),
                format!(
                    "start the component `{name}` or `decide` at that URL, or remove `deciders` \
                     from mesh.yaml"
                ),
            ));
        }
        urls.push(url);
    }
    urls.dedup();
    let message = format!("the remote deciders at {} are reachable", urls.join(", "));
    (!urls.is_empty()).then(|| Finding::ok("deciders", message))
}
