//! The test's own network namespace, and partitions in it.
//!
//! Everything runs on its loopback device. Each replica has an address to listen on, and another one
//! at which it reaches the database, so that a rule can single it out.

use std::process::Command;
use std::{env, fs};

use kgents_tests::process::{has, run};

/// The user is not root, since PostgreSQL would refuse to start. It may still change the network.
const UNSHARE: &str = "--user --map-user=1000 --map-group=1000 --keep-caps --net";
/// Tells the inner process which network namespace it was started from.
const OUTER_NAMESPACE: &str = "KGENTS_TEST_OUTER_NAMESPACE";
/// A user's PATH may omit `ip` and `nft`.
const ADMIN_PATH: &str = "PATH=$PATH:/usr/sbin:/sbin";
const INPUT_CHAIN: &str = "chain in { type filter hook input priority 0;";

pub fn listen_ip(replica: usize) -> String {
    format!("127.0.1.{}", replica + 1)
}

pub fn database_ip(replica: usize) -> String {
    format!("127.0.2.{}", replica + 1)
}

/// Returns true inside a namespace of its own. Outside, it runs the ignored test that matches
/// `filter` in one, or prints the line that marks the test as skipped.
pub fn isolate(filter: &str) -> bool {
    if !["unshare", "ip", "nft"].into_iter().all(has) {
        return false;
    }
    let namespace = fs::read_link("/proc/self/ns/net").unwrap();
    if let Some(outer) = env::var_os(OUTER_NAMESPACE) {
        assert_ne!(namespace.as_os_str(), outer.as_os_str());
        shell("ip link set lo up");
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.args(UNSHARE.split(' '));
        command
    };
    let probe = format!("{ADMIN_PATH}; nft 'table ip probe {{ {INPUT_CHAIN} }}; }}'");
    if let Err(output) = run(unshare().args(["sh", "-ec", &probe])) {
        let why = output.lines().next().unwrap_or_default();
        println!("skipped: network-namespaces: {why}");
        return false;
    }
    let mut command = unshare();
    command.arg(env::current_exe().unwrap());
    command.args([filter, "--ignored", "--nocapture"]);
    match run(command.env(OUTER_NAMESPACE, namespace)) {
        Ok(output) => {
            assert!(output.contains(" 1 passed;"), "{output}");
            // The runner's own lines would be counted twice.
            let own = ["skipped: ", "SEED="];
            let lines = output.lines();
            for line in
                lines.filter_map(|line| line.get(own.iter().find_map(|it| line.find(it))?..))
            {
                println!("{line}");
            }
        }
        Err(output) => panic!("{}", format!("\n{output}").replace('\n', "\n> ")),
    }
    false
}

/// Runs a script that may use `ip` and `nft`.
pub fn shell(script: &str) {
    run(Command::new("sh").args(["-ec", &format!("{ADMIN_PATH}; {script}")])).unwrap();
}

/// Drops the packets to and from some addresses, until it is healed.
pub struct Partition {
    table: String,
}

impl Partition {
    /// Cuts off these IP addresses, or only one port of them.
    pub fn start(ips: &[String], port: Option<&str>) -> Self {
        let table = format!("ip partition{}", fastrand::u64(..));
        let rules = ["s", "d"].map(|end| {
            let port = port.map(|port| format!("tcp {end}port {port}"));
            let ips = ips.join(", ");
            let port = port.unwrap_or_default();
            format!("ip {end}addr {{ {ips} }} {port} drop;")
        });
        let rules = rules.join(" ");
        shell(&format!(
            "nft 'table {table} {{ {INPUT_CHAIN} {rules} }}; }}'"
        ));
        Self { table }
    }

    pub fn heal(self) {
        shell(&format!("nft delete table {}", self.table));
    }
}
