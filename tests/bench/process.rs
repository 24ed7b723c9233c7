//! CPU time and memory of a process, from `/proc`. Without `/proc` the values are missing,
//! not zero.

use std::fs;
use std::time::Duration;

/// User and system CPU time of a process, with a resolution of 10 ms.
pub fn cpu(pid: u32) -> Option<Duration> {
    times(pid, 2)
}

/// Like [`cpu`], including children that have been waited for.
pub fn cpu_with_children(pid: u32) -> Option<Duration> {
    times(pid, 4)
}

/// Like [`cpu_with_children`], including the running children of the main thread.
pub fn cpu_of_tree(pid: u32) -> Option<Duration> {
    let running: Duration = children(pid)?.into_iter().filter_map(cpu).sum();
    Some(cpu_with_children(pid)? + running)
}

/// The process that serves an application's requests. `spin up` leaves that to a child.
pub fn server(pid: u32) -> u32 {
    let child = children(pid).and_then(|children| children.first().copied());
    child.unwrap_or(pid)
}

/// The running children of a process's main thread.
pub fn children(pid: u32) -> Option<Vec<u32>> {
    let children = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).ok()?;
    let children = children.split_ascii_whitespace();
    children.map(|child| child.parse().ok()).collect()
}

/// Sums the first `count` of `utime`, `stime`, `cutime` and `cstime`.
fn times(pid: u32, count: usize) -> Option<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // The second field is the program's name in brackets and may hold anything.
    let fields = stat.rsplit_once(')')?.1;
    let times = fields.split_ascii_whitespace().skip(11).take(count);
    let ticks: u64 = times
        .map(|time| time.parse::<u64>().ok())
        .sum::<Option<_>>()?;
    let ticks = u32::try_from(ticks).ok()?;
    let ticks_per_second = u32::try_from(rustix::param::clock_ticks_per_second()).ok()?;
    Some(Duration::from_secs(1) * ticks / ticks_per_second)
}

/// How long after its last work a process has returned its freed memory.
pub const UNTIL_PURGED: Duration = Duration::from_secs(4);

/// Memory of a process, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// Resident set size.
    pub resident: u64,
    /// The anonymous part of the resident set.
    pub anonymous: u64,
    /// Page tables, which a cgroup counts too.
    pub page_tables: u64,
    /// Peak resident set size.
    pub peak: u64,
}

/// Memory of a process.
pub fn memory(pid: u32) -> Option<Memory> {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let bytes = |name: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        let kibibytes: u64 = line.split_ascii_whitespace().next()?.parse().ok()?;
        kibibytes.checked_mul(1024)
    };
    Some(Memory {
        resident: bytes("VmRSS:")?,
        anonymous: bytes("RssAnon:")?,
        page_tables: bytes("VmPTE:")?,
        peak: bytes("VmHWM:")?,
    })
}

/// The machine in one line.
pub fn machine() -> String {
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let model = fs::read_to_string("/proc/cpuinfo").ok().and_then(|text| {
        let line = text.lines().find(|line| line.starts_with("model name"))?;
        Some(line.split_once(':')?.1.trim().to_owned())
    });
    let kernel = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    format!(
        "{cores} cores, {}, {} {}",
        model.as_deref().unwrap_or(std::env::consts::ARCH),
        std::env::consts::OS,
        kernel.trim()
    )
}
