//! Checks that the shared Redis route cache (`decisions.shared` in mesh.yaml) is reachable.

use kgents_routing::route_cache::{Redis, RedisUrl};
use kgents_types::error_chain;

use super::Finding;
use super::files::Folder;

/// Probes the Redis server. Returns `None` if the route cache is in memory only.
pub fn shared(folder: &Folder) -> Option<Finding> {
    let server = folder.config.mesh.decisions.shared.as_ref()?.get();
    let opened = Redis::new(server).map_err(|error| error_chain(&error));
    let probe = opened.and_then(|redis| redis.check().map_err(|error| error.to_string()));
    Some(to_finding(server, probe))
}

fn to_finding(server: &RedisUrl, probe: Result<(), String>) -> Finding {
    let subject = "decisions";
    match probe {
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
    fn an_unreachable_server_is_a_warning_without_its_password() {
        let server = "redis://:hidden@r.example:6379/1".parse().unwrap();
        let finding = to_finding(&server, Err("it cannot be reached".to_owned()));
        assert_eq!(finding.level, Level::Warn);
        assert_eq!(
            finding.message,
            "cannot use the shared route cache at redis://r.example:6379/1: it cannot be reached"
        );
        assert_eq!(to_finding(&server, Ok(())).level, Level::Ok);
    }
}
