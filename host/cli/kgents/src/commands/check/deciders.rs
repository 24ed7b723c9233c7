//! Checks that the remote deciders (`deciders` in mesh.yaml) are reachable.

use super::Finding;
use super::files::Folder;
use crate::up::HttpRemote;

/// Whether they answer; nothing where the mesh asks its own.
pub fn remote(folder: &Folder) -> Option<Finding> {
    let url = folder.config.mesh.deciders.as_ref()?.get();
    let checked = HttpRemote::new(url).and_then(|remote| remote.check());
    Some(found(url, checked))
}

fn found(url: &str, checked: Result<(), String>) -> Finding {
    let subject = "deciders";
    match checked {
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
    fn deciders_that_do_not_answer_are_wrong_by_their_address() {
        let finding = found("http://d.example", Err("refused".to_owned()));
        assert_eq!(finding.level, Level::Fail);
        assert_eq!(
            finding.message,
            "cannot call the remote deciders at http://d.example: refused"
        );
        assert_eq!(found("http://d.example", Ok(())).level, Level::Ok);
    }
}
