//! Checks that the remote deciders (`deciders` in mesh.yaml) are reachable.

use super::Finding;
use super::files::Folder;
use crate::up::HttpRemote;

/// Probes the remote deciders. Returns `None` if the mesh uses its embedded ones.
pub fn remote(folder: &Folder) -> Option<Finding> {
    let url = folder.config.mesh.deciders.as_ref()?.get();
    let probe = HttpRemote::new(url).and_then(|remote| remote.check());
    Some(to_finding(url, probe))
}

fn to_finding(url: &str, probe: Result<(), String>) -> Finding {
    let subject = "deciders";
    match probe {
        Ok(()) => Finding::ok(
            subject,
            format!("the remote deciders at {url} are reachable"),
        ),
        Err(why) => Finding::fail(
            subject,
            format!("cannot call the remote deciders at {url}: {why}"),
            "start the `decide` component at that URL, or remove `deciders` from mesh.yaml",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::check::Level;

    #[test]
    fn unreachable_deciders_fail_with_their_url() {
        let finding = to_finding("http://d.example", Err("refused".to_owned()));
        assert_eq!(finding.level, Level::Fail);
        assert_eq!(
            finding.message,
            "cannot call the remote deciders at http://d.example: refused"
        );
        assert_eq!(to_finding("http://d.example", Ok(())).level, Level::Ok);
    }
}
