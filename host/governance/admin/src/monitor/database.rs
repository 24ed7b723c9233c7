//! Samples the database and its replicas in the background, since a read can wait for an outage.

use std::time::{Duration, Instant};

use kgents_status::{AlertName, Database, Replica};
use parking_lot::Mutex;

use crate::monitor::Handles;
use crate::monitor::alerts::Condition;

const SAMPLE_EVERY: Duration = Duration::from_secs(2);
/// Without a sample for this long, the database counts as unreachable.
const STALE_AFTER: Duration = Duration::from_secs(10);

/// The latest sample.
#[derive(Clone, Default)]
pub(crate) struct Sample {
    /// When the database last answered, or sampling began. `None` on a data folder.
    answered: Option<Instant>,
    database: Option<Database>,
}

impl Sample {
    pub fn is_unreachable(&self, now: Instant) -> bool {
        self.answered
            .is_some_and(|at| now.duration_since(at) >= STALE_AFTER)
    }

    pub fn database(&self, now: Instant) -> Option<Database> {
        self.database.clone().filter(|_| !self.is_unreachable(now))
    }
}

/// Keeps `latest` current. Returns at once on a data folder, and otherwise never.
pub(crate) async fn sample(handles: &Handles, latest: &Mutex<Sample>) {
    let Some(database) = handles.context.state.database() else {
        return;
    };
    latest.lock().answered = Some(Instant::now());
    loop {
        let database = database.clone();
        let read = tokio::task::spawn_blocking(move || -> std::io::Result<Database> {
            let durability = database.durability()?;
            let replicas = database.replicas()?.into_iter().map(|replica| {
                let (folder_problem, lead_problem) = match replica.folder {
                    Some(report) => (report.problem, report.lead_problem),
                    None => (None, None),
                };
                Replica {
                    address: replica.address,
                    version: replica.version,
                    is_leader: replica.is_leader,
                    folder_problem,
                    lead_problem: lead_problem.filter(|_| !replica.is_leader),
                }
            });
            Ok(Database {
                version: durability.version,
                has_fsync: durability.has_fsync,
                has_synchronous_standby: durability.has_synchronous_standby,
                replicas: replicas.collect(),
            })
        });
        match read.await.unwrap_or_else(|error| Err(error.into())) {
            Ok(database) => {
                *latest.lock() = Sample {
                    answered: Some(Instant::now()),
                    database: Some(database),
                };
            }
            Err(error) => tracing::warn!(%error, "cannot read the status of the database"),
        }
        tokio::time::sleep(SAMPLE_EVERY).await;
    }
}

/// The alerts about a database.
pub(crate) fn alerts(sample: &Sample, now: Instant) -> [Condition; 4] {
    let database = sample.database(now);
    let risk = database.as_ref().and_then(|database| {
        if !database.has_fsync {
            Some("the database has `fsync` off, so a power loss can lose calls")
        } else if !database.has_synchronous_standby {
            Some("the database has no synchronous standby, so its failover can lose calls")
        } else {
            None
        }
    });
    let describe = |replica: &Replica| {
        let problem = replica.folder_problem.as_ref()?;
        Some(format!("the mesh folder of {} {problem}", replica.address))
    };
    let replicas = database.iter().flat_map(|database| &database.replicas);
    let folders: Vec<String> = replicas.clone().filter_map(describe).collect();
    let differing = replicas.filter(|replica| replica.folder_problem.is_some());
    let differing = differing.map(|replica| replica.address.clone()).collect();
    [
        Condition::about(
            AlertName::ConfigurationDiffers,
            folders.join("; "),
            differing,
        ),
        Condition::when(
            AlertName::DatabaseNotDurable,
            risk.is_some(),
            risk.unwrap_or_default(),
        ),
        Condition::when(
            AlertName::DatabaseUnreachable,
            sample.is_unreachable(now),
            "the database does not answer; see the log",
        ),
        Condition::when(
            AlertName::NoStandby,
            database.is_some_and(|database| database.standbys() == 0),
            "no replica can take over from the leader",
        ),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_that_can_lose_calls_or_is_silent_raises_an_alert() {
        let start = Instant::now();
        let firing = |sample: &Sample, now: Instant| -> Vec<AlertName> {
            let fired = alerts(sample, now).into_iter().filter(|alert| alert.fires);
            fired.map(|alert| alert.name).collect()
        };
        assert!(firing(&Sample::default(), start + STALE_AFTER).is_empty());
        for (has_fsync, has_synchronous_standby, standbys, expected) in [
            (true, true, 1, vec![]),
            (true, false, 1, vec![AlertName::DatabaseNotDurable]),
            (
                false,
                true,
                0,
                vec![AlertName::DatabaseNotDurable, AlertName::NoStandby],
            ),
        ] {
            let sample = Sample {
                answered: Some(start),
                database: Some(Database {
                    version: String::new(),
                    has_fsync,
                    has_synchronous_standby,
                    replicas: vec![Replica::default(); standbys],
                }),
            };
            assert_eq!(firing(&sample, start), expected);
            assert_eq!(
                firing(&sample, start + STALE_AFTER),
                [AlertName::DatabaseUnreachable]
            );
        }
    }
}
