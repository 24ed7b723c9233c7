//! Wall-clock jumps, and a paused nucleus.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use kgents_tests::{Mesh, Setup, Sidecar, process, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::{Pair, setup};

/// A sidecar counts as lost 2 s after `max_age`.
const PAST_THE_MARGIN: Duration = Duration::from_secs(3);

/// The offset of the wall clock of processes that run with libfaketime.
struct FakeClock(tempfile::TempDir);

impl FakeClock {
    fn new() -> Self {
        let clock = Self(tempfile::tempdir().unwrap());
        clock.set("+0");
        clock
    }

    fn set(&self, offset: &str) {
        let next = self.0.path().join("next");
        fs::write(&next, offset).unwrap();
        fs::rename(next, self.0.path().join("offset")).unwrap();
    }

    fn env(&self) -> Vec<(String, String)> {
        let file = self.0.path().join("offset");
        let variables = [
            // The dynamic linker expands `$LIB`.
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1"),
            ("FAKETIME_TIMESTAMP_FILE", file.to_str().unwrap()),
            ("FAKETIME_CACHE_DURATION", "1"),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ];
        variables
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into()
    }

    /// A pair whose nucleus follows this clock.
    fn pair(&self, yaml: &str) -> Pair {
        let env = self.env();
        Pair::in_mesh(Mesh::with(Setup { env, ..setup(yaml) }))
    }
}

fn gaps(mesh: &Mesh) -> Vec<Value> {
    let mut events = mesh.trail();
    events.retain(|event| event["spec"]["action"]["type"] == "GAP");
    events
        .iter()
        .map(|gap| gap["spec"]["action"]["target"].clone())
        .collect()
}

#[test]
#[ignore = "slow"]
fn calls_work_again_after_the_clock_of_the_nucleus_was_ahead() {
    if !process::has("faketime") {
        return;
    }
    let clock = FakeClock::new();
    let pair = clock.pair("sidecars: { max_age: 5s }");
    for offset in ["+2h", "+400d"] {
        clock.set(offset);
        pair.until_refused("hello", "UNAVAILABLE");
        sleep(PAST_THE_MARGIN);
        clock.set("+0");
        pair.until_answered();
    }
    assert_eq!(gaps(&pair.mesh), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn sidecars_renew_their_svids_when_all_clocks_step() {
    if !process::has("faketime") {
        return;
    }
    let clock = FakeClock::new();
    let mut pair = clock.pair("");
    for sidecar in [&mut pair.planner, &mut pair.parrot] {
        sidecar.stop();
        sidecar.env = clock.env();
        sidecar.up();
    }
    for (before, offset) in ["+2h", "-2h", "+400d", "+0"].into_iter().enumerate() {
        clock.set(offset);
        until("both sidecars to see the step", || {
            let has_seen = |log: String| log.matches("the clock stepped").count() > before;
            (has_seen(pair.planner.log()) && has_seen(pair.parrot.log())).then_some(())
        });
        pair.until_answered();
    }
    assert_eq!(gaps(&pair.mesh), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn a_paused_nucleus_writes_off_only_the_sidecar_that_died() {
    let pair = Pair::start("sidecars: { max_age: 5s }");
    let mut dead = Sidecar::join(&pair.mesh, "dead", None);
    let pid = Pid::from_raw(pair.mesh.pid().cast_signed()).unwrap();
    kill_process(pid, Signal::STOP).unwrap();
    dead.kill();
    pair.until_refused("hello", "UNAVAILABLE");
    sleep(PAST_THE_MARGIN);
    kill_process(pid, Signal::CONT).unwrap();
    pair.until_answered();
    let gaps = until("a gap", || {
        Some(gaps(&pair.mesh)).filter(|gaps| !gaps.is_empty())
    });
    assert_eq!(gaps, [format!("sidecar:{}", dead.id())]);
}
