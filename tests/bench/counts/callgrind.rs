//! Counts instructions and allocations with valgrind's callgrind. Instrumentation is off during
//! start-up, and `vgdb` switches it on.

use std::cell::RefCell;
use std::collections::HashMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result};

use super::Counter;

/// Runs programs under callgrind.
pub struct Callgrind {
    work: PathBuf,
    /// The folder that receives a copy of each profile.
    profiles: Option<PathBuf>,
    cpu: String,
    /// The number of each process's last dump.
    dumps: RefCell<HashMap<u32, u32>>,
}

/// The totals of a profile.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Profile {
    /// Instructions in user space.
    pub instructions: u64,
    /// Calls to mimalloc that allocate or reallocate. 0 for a binary without symbols.
    pub allocations: u64,
}

impl Callgrind {
    /// Writes its files to `work`.
    pub fn new(work: &Path, profiles: Option<PathBuf>) -> Result<Self> {
        for folder in profiles.as_deref().into_iter().chain([work]) {
            fs::create_dir_all(folder)?;
        }
        let status = fs::read_to_string("/proc/self/status")?;
        let mut lines = status.lines();
        let allowed = lines.find_map(|line| line.strip_prefix("Cpus_allowed_list:"));
        let cpu = allowed.and_then(|list| list.trim().rsplit([',', '-']).next());
        Ok(Self {
            work: work.to_owned(),
            profiles,
            cpu: cpu.context("cannot find a CPU to run on")?.to_owned(),
            dumps: RefCell::default(),
        })
    }

    fn vgdb_prefix(&self) -> String {
        format!("--vgdb-prefix={}/vgdb", self.work.display())
    }

    /// Sends a monitor command to each process, and waits until it has run.
    fn send(&self, pids: &[u32], command: &str) -> Result<()> {
        for pid in pids {
            let mut vgdb = Command::new("vgdb");
            // The process polls for commands, so vgdb needs no permission to trace it.
            vgdb.args([&self.vgdb_prefix(), &format!("--pid={pid}")])
                .args(["--max-invoke-ms=0", command]);
            kgents_tests::process::run(&mut vgdb).map_err(anyhow::Error::msg)?;
        }
        Ok(())
    }
}

impl Counter for Callgrind {
    type Counts = Profile;
    /// Enough that a TLS handshake, or the timers of the idle second at the end, add about 1 %.
    const REQUESTS: u64 = 2_560;

    /// valgrind has 128 GiB of address space. A decider has an instance per CPU, and each
    /// reserves 4 GiB, so the process gets one CPU.
    fn launcher(&self) -> Vec<String> {
        let fixed = [
            "taskset",
            "--cpu-list",
            &self.cpu,
            "valgrind",
            "--quiet",
            "--tool=callgrind",
            "--instr-atstart=no",
            "--compress-strings=no",
            "--vgdb-poll=500",
            &self.vgdb_prefix(),
            &format!("--callgrind-out-file={}/%p", self.work.display()),
        ];
        fixed.map(str::to_owned).into()
    }

    fn prepare(&self, pids: &[u32]) -> Result<()> {
        self.send(pids, "instrumentation on")
    }

    fn count(
        &self,
        case: &str,
        pids: &[u32],
        work: impl FnOnce() -> Result<()>,
    ) -> Result<Profile> {
        self.send(pids, "zero")?;
        work()?;
        self.send(pids, "dump")?;
        let mut sum = Profile::default();
        let mut dumps = self.dumps.borrow_mut();
        for (index, pid) in pids.iter().enumerate() {
            let dump = dumps.entry(*pid).or_default();
            *dump += 1;
            let bytes = fs::read(self.work.join(format!("{pid}.{dump}")))?;
            let profile = parse(&String::from_utf8_lossy(&bytes));
            let profile = profile.context("callgrind wrote an incomplete profile")?;
            sum.instructions += profile.instructions;
            sum.allocations += profile.allocations;
            if let Some(folder) = &self.profiles {
                let name = case.to_lowercase().replace(' ', "-");
                fs::write(folder.join(format!("callgrind.out.{name}.{index}")), bytes)?;
            }
        }
        Ok(sum)
    }
}

/// Parses a profile with uncompressed names. `None` if it has no totals.
fn parse(text: &str) -> Option<Profile> {
    let is_mimalloc = |name: &str| name.trim_start_matches('_').starts_with("mi_");
    let mut caller = "";
    let mut callee = "";
    let mut allocations = 0;
    for line in text.lines() {
        if let Some(name) = line.strip_prefix("fn=") {
            caller = name;
        } else if let Some(name) = line.strip_prefix("cfn=") {
            callee = name;
        } else if let Some(calls) = line.strip_prefix("calls=") {
            if callee.starts_with("mi_") && callee.contains("alloc") && !is_mimalloc(caller) {
                allocations += calls.split(' ').next()?.parse::<u64>().ok()?;
            }
        } else if let Some(total) = line.strip_prefix("totals:") {
            return Some(Profile {
                instructions: total.trim().parse().ok()?,
                allocations,
            });
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_allocating_calls_into_mimalloc_are_counted() {
        let calls = "fn=main\ncfn=mi_wmalloc_small\ncalls=7 0\n0 70\ncfn=mi_realloc\ncalls=2 0\n0 90\n\
                     cfn=mi_free\ncalls=7 0\n0 70\ncfn=alloc::fmt::format\ncalls=1 0\n0 9\n\
                     fn=_mi_theap_realloc_zero\ncfn=mi_theap_malloc\ncalls=2 0\n0 20\n";
        assert_eq!(parse(calls), None);
        let expected = Profile {
            instructions: 500,
            allocations: 9,
        };
        assert_eq!(parse(&format!("{calls}totals: 500\n")), Some(expected));
    }
}
