//! The processes, their faults and their recovery.

use std::sync::Arc;
use std::thread::{self, sleep};
use std::time::Duration;
use std::{fmt, fs, io};

use kgents_audit::{Disk, Head, VerifierKey, last_head};
use kgents_storage_backend::State;
use kgents_tests::{Agent, Mesh, Postgres, Setup, target, until};

use super::REPLICAS;
use super::load::{CALLS_PER_BUDGET, Load, Operation, Outcome, Period, SPENDERS, now, spender};
use super::network::{Partition, database_ip, listen_ip};
use super::plan::{DatabaseFault, ReplicaFault, Round};
use crate::database::storage::content;
use crate::database::{TOKENS, leads, replica};
use crate::governance::budget;

const HAS_SYNCHRONOUS_STANDBY: &str =
    "select count(*) = 1 from pg_stat_replication where sync_state = 'sync'";

#[derive(Clone, Copy, Debug)]
pub enum Target {
    Replica {
        index: usize,
        kind: ReplicaFault,
        #[expect(dead_code, reason = "only the report of a failure shows it")]
        was_leader: bool,
    },
    Database(DatabaseFault),
}

#[derive(Clone, Copy, Debug)]
pub struct Fault {
    pub target: Target,
    /// Until the replica has served a call again, or the database can commit.
    pub period: Period,
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "fault {:?}, {}", self.target, self.period)
    }
}

pub struct World {
    pub seed: u64,
    pub replicas: [Mesh; REPLICAS],
    pub load: Arc<Load>,
    pub trail: Arc<dyn Disk>,
    pub faults: Vec<Fault>,
    partitions: Vec<Partition>,
    primary: Postgres,
    standby: Postgres,
}

fn port(server: &Postgres) -> &str {
    server.address().split_once(':').unwrap().1
}

/// The address of a server's standby and clients, and then those of the replicas.
fn ips(server: &Postgres) -> Vec<String> {
    let own = server.address().split_once(':').unwrap().0.to_owned();
    [own]
        .into_iter()
        .chain((0..REPLICAS).map(database_ip))
        .collect()
}

fn setup(index: usize, servers: [&Postgres; 2]) -> Setup {
    let [first, second] = servers.map(|it| format!("{}:{}", database_ip(index), port(it)));
    let mut setup = replica(servers[0], &Postgres::url_of(&[&first, &second]), TOKENS);
    setup.listen = Some(format!("{}:8420", listen_ip(index)));
    let accounts = (0..SPENDERS).map(|index| (spender(index), CALLS_PER_BUDGET as u64 * TOKENS));
    for (account, tokens) in accounts.chain([("mesh".to_owned(), 1 << 40)]) {
        let text = budget(&account, &format!("tokens: {tokens}, window: total"));
        setup.files.push((format!("budgets/{account}.yaml"), text));
    }
    setup
}

impl World {
    pub fn start(mut primary: Postgres, agent: &Agent, seed: u64) -> Self {
        let addresses = ips(&primary).join(",");
        primary.sql(&format!(
            "alter system set listen_addresses = '{addresses}'"
        ));
        primary.stop();
        primary.up();
        primary.set("synchronous_standby_names", "*");
        let standby = primary.standby();
        let replicas: [Mesh; REPLICAS] =
            std::array::from_fn(|index| Mesh::with(setup(index, [&primary, &standby])));
        replicas[0].json(&["agents", "add", &agent.card_url()]);
        Self {
            seed,
            load: Arc::new(Load::new(&replicas)),
            trail: State::of(&replicas[0].data()).unwrap().trail(),
            replicas,
            faults: Vec::new(),
            partitions: Vec::new(),
            primary,
            standby,
        }
    }

    /// The last checkpoint, with its signature verified.
    pub fn last_head(&self) -> Option<Head> {
        let key = String::from_utf8(content(&*self.trail, "vkey").unwrap()).unwrap();
        last_head(
            &*self.trail,
            &VerifierKey::parse(key.trim()).unwrap().into(),
        )
        .unwrap()
    }

    /// Injects a round's faults, ends them, and waits until every replica serves.
    pub fn play(&mut self, round: &Round) {
        let leader = until("a leader", || {
            self.restart_exited();
            self.replicas.iter().position(leads)
        });
        let first = self.faults.len();
        let kinds = [round.leader, round.standbys[0], round.standbys[1]];
        let mut spared = Vec::new();
        for (offset, kind) in kinds.into_iter().enumerate() {
            let index = (leader + offset) % REPLICAS;
            let was_leader = offset == 0;
            match kind {
                Some(kind) => self.inject(Target::Replica {
                    index,
                    kind,
                    was_leader,
                }),
                None => spared.push(index),
            }
        }
        if let Some(kind) = round.database {
            self.inject(Target::Database(kind));
        }
        sleep(round.duration);
        if round.awaits_takeover {
            until("another replica to lead", || {
                spared.iter().find(|index| leads(&self.replicas[**index]))
            });
        }

        self.partitions.drain(..).for_each(Partition::heal);
        // The database comes first, since a replica cannot start without it.
        for number in (first..self.faults.len()).rev() {
            self.heal(number);
        }
        if round.leader.is_some() || round.database.is_some() {
            self.until_lease_is_renewed();
        }
        for number in first..self.faults.len() {
            if let Target::Replica { index, .. } = self.faults[number].target {
                self.until_serves(index);
                self.faults[number].period.end = now();
            }
        }
        for index in spared {
            self.until_serves(index);
        }
    }

    fn inject(&mut self, target: Target) {
        let start = now();
        match target {
            Target::Replica { index, kind, .. } => {
                let cut = |ips: &[String]| Partition::start(ips, None);
                let ips = [database_ip(index), listen_ip(index)];
                match kind {
                    ReplicaFault::Kill => self.replicas[index].kill(),
                    ReplicaFault::Pause => self.replicas[index].signal("STOP"),
                    ReplicaFault::CutFromDatabase => self.partitions.push(cut(&ips[..1])),
                    ReplicaFault::Isolate => self.partitions.push(cut(&ips)),
                }
            }
            Target::Database(kind) => self.inject_in_database(kind),
        }
        let end = now();
        self.faults.push(Fault {
            target,
            period: Period { start, end },
        });
    }

    fn inject_in_database(&mut self, kind: DatabaseFault) {
        let ips = ips(&self.primary);
        let port = port(&self.primary).to_owned();
        let cut = |ips: &[String]| Partition::start(ips, Some(&port));
        match kind {
            DatabaseFault::Crash => self.primary.kill(),
            DatabaseFault::CutPrimary => self.partitions.push(cut(&ips)),
            DatabaseFault::CutReplication => self.partitions.push(cut(&ips[..1])),
            DatabaseFault::KillAndPromote => {
                self.primary.kill();
                self.standby.promote();
            }
            DatabaseFault::CutAndPromote => {
                let partition = cut(&ips);
                self.standby.promote();
                partition.heal();
            }
        }
    }

    /// Ends a fault whose partitions are healed.
    fn heal(&mut self, number: usize) {
        match self.faults[number].target {
            Target::Replica { index, kind, .. } => match kind {
                ReplicaFault::Kill => self.replicas[index].up(),
                ReplicaFault::Pause => self.replicas[index].signal("CONT"),
                ReplicaFault::CutFromDatabase | ReplicaFault::Isolate => {}
            },
            Target::Database(kind) => {
                match kind {
                    DatabaseFault::Crash => self.primary.up(),
                    DatabaseFault::CutPrimary | DatabaseFault::CutReplication => {}
                    DatabaseFault::KillAndPromote | DatabaseFault::CutAndPromote => {
                        self.primary.kill();
                        std::mem::swap(&mut self.primary, &mut self.standby);
                        self.standby.follow(&self.primary);
                    }
                }
                self.primary.until_true(HAS_SYNCHRONOUS_STANDBY);
                self.faults[number].period.end = now();
            }
        }
    }

    /// Until then a leader can still be deposed, although it serves calls again.
    fn until_lease_is_renewed(&mut self) {
        let sql = "select epoch, renewals from kgents_mesh";
        let before = self.primary.sql(sql);
        until("a renewal of the lease", || {
            self.restart_exited();
            sleep(Duration::from_millis(100));
            (self.primary.sql(sql) != before).then_some(())
        });
    }

    fn until_serves(&mut self, index: usize) {
        until(&format!("replica {index} to serve"), || {
            self.restart_exited();
            let outcome = self.load.send(index, Operation::Echo);
            matches!(outcome, Outcome::Acknowledged { .. }).then_some(())
        });
    }

    /// Acts as the supervisor. If a replica exits without a fault, its failed calls have no excuse.
    fn restart_exited(&mut self) {
        for replica in &mut self.replicas {
            if !replica.is_running() {
                replica.up();
            }
        }
    }

    fn keep_logs(&self) -> io::Result<()> {
        let folder = target().join(format!("faults/seed-{}", self.seed));
        fs::create_dir_all(&folder)?;
        for (index, replica) in self.replicas.iter().enumerate() {
            fs::write(folder.join(format!("replica-{index}.log")), replica.log())?;
        }
        fs::write(folder.join("last-primary.log"), self.primary.log())?;
        fs::write(folder.join("last-standby.log"), self.standby.log())?;
        let faults: Vec<_> = self.faults.iter().map(Fault::to_string).collect();
        fs::write(folder.join("faults.txt"), faults.join("\n"))?;
        let calls: Vec<_> = self.load.calls().iter().map(ToString::to_string).collect();
        fs::write(folder.join("calls.txt"), calls.join("\n"))?;
        let last = faults[faults.len().saturating_sub(3)..].join("\n");
        eprintln!("the last faults were\n{last}");
        eprintln!("all logs, faults and calls are in {}", folder.display());
        Ok(())
    }
}

impl Drop for World {
    fn drop(&mut self) {
        if thread::panicking()
            && let Err(error) = self.keep_logs()
        {
            eprintln!("cannot keep the logs: {error}");
        }
    }
}
