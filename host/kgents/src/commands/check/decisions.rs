//! The Redis server that mesh.yaml has decisions shared on.

use kgents_routing::route_cache::{Redis, RedisUrl};

use super::Finding;
use super::files::Folder;
use crate::client::chain;

/// Whether it answers; nothing where decisions stay in memory.
pub fn shared(folder: &Folder) -> Option<Finding> {
    let server = folder.config.mesh.decisions.shared.as_ref()?.get();
    let opened = Redis::new(server).map_err(|error| chain(&error));
    let asked = opened.and_then(|redis| redis.check().map_err(str::to_owned));
    Some(found(server, asked))
}

fn found(server: &RedisUrl, asked: Result<(), String>) -> Finding {
    let subject = "decisions";
    match asked {
        Ok(()) => Finding::ok(subject, format!("{server} keeps them")),
        Err(why) => Finding::warn(
            subject,
            format!("they are not shared on {server}: {why}"),
            "start that server, or correct `decisions.shared` in mesh.yaml; the mesh decides by \
             itself meanwhile",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::check::Level;

    #[test]
    fn a_server_that_does_not_answer_costs_time_alone_and_is_told_without_its_password() {
        let server = "redis://:hidden@r.example:6379/1".parse().unwrap();
        let finding = found(&server, Err("it cannot be reached".to_owned()));
        assert_eq!(finding.level, Level::Warn);
        assert_eq!(
            finding.message,
            "they are not shared on redis://r.example:6379/1: it cannot be reached"
        );
        assert_eq!(found(&server, Ok(())).level, Level::Ok);
    }
}
