//! Checks that the shared Redis route cache (`decisions.shared` in mesh.yaml) is reachable.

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
        Ok(()) => Finding::ok(
            subject,
            format!("the shared route cache at {server} is reachable"),
        ),
        Err(why) => Finding::warn(
            subject,
            format!("cannot use the shared route cache at {server}: {why}"),
            "start the Redis server, or correct `decisions.shared` in mesh.yaml; until then the \
             mesh routes without the shared cache",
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
            "cannot use the shared route cache at redis://r.example:6379/1: it cannot be reached"
        );
        assert_eq!(found(&server, Ok(())).level, Level::Ok);
    }
}
