//! Rolling restarts and upgrades of three replicas behind a load balancer, under mixed traffic.

mod balancer;
mod broken_settings;
mod mistakes;
mod upgrades;

use std::array;
use std::net::TcpStream;
use std::path::Path;

use kgents_tests::mixed::{Flows, POLICY, Traffic, UPSTREAMS, assert_nothing_lost, script};
use kgents_tests::process::{Killed, free_address, has};
use kgents_tests::{Mesh, Postgres, Setup, Sidecar, until};

use super::leads;
use super::standbys::settled_use;
use crate::governance::{budget, setup};
use balancer::Balancer;

struct Deployment {
    /// The first one leads at the start.
    replicas: [Mesh; 3],
    balancer: Balancer,
    /// The addresses of [`UPSTREAMS`].
    addresses: [String; 4],
    upstreams: Vec<Killed>,
    sidecars: Vec<Sidecar>,
    _database: Postgres,
}

impl Deployment {
    /// Starts the replicas, with another binary if given. `prepare` can add to each one's mesh folder.
    fn start(binary: Option<&Path>, prepare: impl Fn(&Mesh)) -> Option<Self> {
        let database = Postgres::start().filter(|_| has("python3"))?;
        let addresses = UPSTREAMS.map(|_| free_address());
        let yaml = format!(
            "drain_timeout: 30s\nproviders: {{ p: {{ url: 'http://{}/v1', models: [m] }} }}\n",
            addresses[0]
        );
        let account = budget("mesh", "tokens: 100000000, window: total");
        let files = [
            ("policies/mixed.cedar", POLICY),
            ("budgets/mesh.yaml", account.as_str()),
        ];
        let replicas = array::from_fn(|_| {
            let mut replica = Mesh::folders(Setup {
                args: database.arguments(&database.url()),
                listen: Some(free_address()),
                binary: binary.map(Path::to_owned),
                ..setup(&yaml, &files)
            });
            prepare(&replica);
            replica.up();
            replica
        });
        let balancer = Balancer::start();
        for replica in &replicas {
            balancer.admit(replica);
        }
        Some(Self {
            replicas,
            balancer,
            addresses,
            upstreams: Vec::new(),
            sidecars: Vec::new(),
            _database: database,
        })
    }

    /// Starts the upstreams, the sidecars and the callers. All reach the mesh through the balancer.
    fn start_traffic(&mut self) -> Traffic {
        let leader = &self.replicas[0];
        let url = self.balancer.url.as_str();
        for (name, address) in UPSTREAMS.into_iter().zip(&self.addresses) {
            let has_sidecar = name.starts_with("injected");
            let is_mcp = name.ends_with("tools");
            let mut serve = script("serve.py");
            let listen = free_address();
            serve.args([name, address.as_str(), "--mesh"]);
            if has_sidecar {
                serve.arg(format!("http://{listen}"));
            } else {
                serve.args([url, "--token", &leader.token(&["--agent", name])]);
            }
            self.upstreams.push(Killed(serve.spawn().unwrap()));
            until("an upstream to listen", || TcpStream::connect(address).ok());
            let upstream = format!("http://{address}{}", if is_mcp { "/mcp" } else { "" });
            if has_sidecar {
                let flags = [("--server", url), ("--listen", listen.as_str())];
                self.sidecars
                    .push(Sidecar::join_with(leader, name, Some(&upstream), &flags));
            } else if is_mcp {
                leader.json(&["agents", "add", "--mcp", &upstream, "--name", name]);
            } else {
                leader.json(&["agents", "add", &upstream]);
            }
        }
        let caller = Sidecar::join_with(leader, "caller", None, &[("--server", url)]);
        let mut direct = script("load.py");
        let mut injected = script("load.py");
        direct.args([url, "--token", &leader.token(&["--user", "ada"])]);
        injected.arg(caller.url());
        self.sidecars.push(caller);
        Traffic::start([&mut direct, &mut injected], [url, &leader.token(&[])])
    }

    fn leader(&self) -> usize {
        until("a leader", || self.replicas.iter().position(leads))
    }

    fn restart(&mut self, index: usize) {
        println!("restarting replica {index} while {} leads", self.leader());
        let replica = &mut self.replicas[index];
        replica.restart();
        self.balancer.admit(replica);
    }

    fn judge(mut self, flows: &Flows) {
        // A stopping sidecar ships its records and returns its lease.
        self.sidecars.iter_mut().for_each(Sidecar::stop);
        let leader = &self.replicas[self.leader()];
        let used = settled_use(leader, "mesh");
        let trail = leader.trail();
        flows.assert_recorded_once(&trail);
        assert_nothing_lost(leader);
        assert_eq!(used, flows.tokens());
        leader.verified();
    }
}

mod replicas {
    use super::*;

    #[test]
    #[ignore = "replicas"]
    fn a_rolling_restart_fails_no_call_of_mixed_traffic() {
        let Some(mut deployment) = Deployment::start(None, |_| {}) else {
            return;
        };
        let mut traffic = deployment.start_traffic();
        // Whichever replicas are elected, this stops a standby and at least two leaders.
        for index in [1, 0, 2, 1, 0] {
            deployment.restart(index);
            traffic.wait_for_round();
        }
        deployment.judge(&traffic.finish());
    }
}
