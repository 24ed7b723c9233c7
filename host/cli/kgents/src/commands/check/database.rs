//! Checks the database of a data folder that is linked to one.

use std::net::SocketAddr;
use std::path::Path;

use kgents_storage_backend::postgres::{Database, Durability, Leader};
use kgents_storage_backend::{Error, Link, State};

use super::{Finding, files};

const SUBJECT: &str = "database";

/// Checks the link, the state key, the server and the leader. Also returns the state, if it is usable.
pub fn findings(data_dir: &Path) -> (Vec<Finding>, Option<State>) {
    let mut findings = Vec::new();
    if let Some(command) = kgents_backup::transfer::unfinished(data_dir) {
        let message = "a transfer of this data folder was interrupted";
        let fix = format!("run `{command}` again");
        findings.push(Finding::warn(SUBJECT, message, fix));
    }
    if let Ok(Some(link)) = Link::read(data_dir) {
        findings.extend(files::exposed_state_key(&link.settings.key_file));
    }
    let checked = State::of(data_dir).and_then(|state| {
        let server = state.database().map(server).transpose()?;
        findings.extend(server.into_iter().flatten());
        Ok(state)
    });
    if let Err(error) = &checked {
        findings.push(Finding::fail(SUBJECT, error.to_string(), error.hint()));
    }
    (findings, checked.ok())
}

fn server(database: &Database) -> Result<Vec<Finding>, Error> {
    let mut findings = describe(database.place(), &database.durability()?);
    let roles = database.other_roles()?.join("`, `");
    if !roles.is_empty() {
        findings.push(Finding::warn(
            SUBJECT,
            format!("other roles can read or change the mesh's tables: `{roles}`"),
            "revoke their rights, unless they run replicas or backups",
        ));
    }
    findings.push(leader(database.leader()?));
    Ok(findings)
}

/// The address of the leader, if that is the replica of another data folder. A killed leader keeps
/// its lease for a few seconds.
pub fn other_leader(state: &State) -> Option<SocketAddr> {
    let leader = state.database()?.leader().ok()??;
    let own = Link::read(state.data_dir()).ok()??.folder_id;
    let is_own = leader.folder_id?.split('/').next() == Some(own.as_str());
    leader.listen.filter(|_| !is_own)
}

fn leader(leader: Option<Leader>) -> Finding {
    let subject = "leader";
    match leader.map(|leader| leader.listen) {
        Some(Some(address)) => Finding::ok(subject, format!("the replica at {address}")),
        Some(None) => Finding::warn(
            subject,
            "it serves no calls: it is stopping, or it is `kgents state`",
            "wait until it has ended",
        ),
        None => Finding::warn(subject, "no replica leads", "start one with `kgents up`"),
    }
}

fn describe(place: &str, durability: &Durability) -> Vec<Finding> {
    let message = format!("{place}, PostgreSQL {}", durability.version);
    let mut findings = vec![Finding::ok(SUBJECT, message)];
    if !durability.has_fsync {
        findings.push(Finding::warn(
            SUBJECT,
            "`fsync` is off, so a crash of its machine can destroy the state",
            "set `fsync = on` in postgresql.conf",
        ));
    }
    if !durability.has_synchronous_standby {
        findings.push(Finding::warn(
            SUBJECT,
            "it has no synchronous standby, so its failover can lose acknowledged calls",
            "add a standby and set `synchronous_standby_names`, unless a managed service \
             replicates its storage synchronously",
        ));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;

    #[test]
    fn a_database_that_can_lose_writes_is_a_warning() {
        for (has_fsync, has_synchronous_standby, expected) in [
            (true, true, None),
            (false, true, Some("fsync")),
            (true, false, Some("synchronous standby")),
        ] {
            let durability = Durability {
                version: "17".to_owned(),
                has_fsync,
                has_synchronous_standby,
            };
            let mut findings = describe("postgres://db/m", &durability);
            findings.retain(|finding| finding.level == Level::Warn);
            assert_eq!(findings.len(), usize::from(expected.is_some()));
            assert!(expected.is_none_or(|text| findings[0].message.contains(text)));
        }
    }
}
