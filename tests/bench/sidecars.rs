//! CPU time of each kind of call, and of nginx as a plain proxy. Also the start time and idle
//! memory of the processes.

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kgents_tests::process::{Killed, free_port};

use crate::agent;
use crate::load::{Load, StopCondition, Target};
use crate::mesh::{Mesh, binary, launch};
use crate::table::{Cell, Table};
use crate::workload::{PACED_TURNS, Workload, until_idle};
use crate::{Settings, process};

/// Concurrent connections.
pub const CONNECTIONS: usize = 32;
/// Time for the sidecars to sync and to upload their audit records.
const SETTLE: Duration = Duration::from_millis(500);

/// Measures at 32 connections.
#[tokio::main(flavor = "current_thread")]
pub async fn run(settings: &Settings) -> Result<Vec<Table>> {
    let work = settings.work.join("sidecars");
    let workload = Workload::start(&binary()?, &work)?;
    let mesh = &workload.mesh;
    let [caller, _] = &workload.sidecars;
    let nginx = nginx(&work, &workload.agent.authority)?;
    until_idle(&[mesh.pid()])?;
    let processes = [
        (
            "sidecar",
            Some(workload.sidecar_ready_after),
            Some(caller.0.id()),
        ),
        ("nucleus", Some(mesh.listening_after), Some(mesh.pid())),
        ("nginx", None, nginx.as_ref().map(|(nginx, _)| nginx.0.id())),
    ];
    let before = idle("Before the first call", &processes).await;
    workload.until_ready().await?;
    let calls = workload.calls.iter();
    let mut cases: Vec<_> = calls
        .map(|call| (call.name, call.target.clone(), call.pids.clone()))
        .collect();
    if let Some((nginx, authority)) = &nginx {
        let target = Target::message(authority, agent::MESSAGES, None);
        cases.push(("nginx", target, vec![nginx.0.id()]));
        let target = Target::completion(authority, "unused", agent::PACED_MODEL, PACED_TURNS);
        cases.push(("nginx, the paced stream", target, vec![nginx.0.id()]));
    }
    let mut table = compare(&cases, mesh.pid(), settings.quick).await?;
    if nginx.is_none() {
        table.note("skipped: nginx: not installed");
    }
    let after = idle("Idle after the calls", &processes).await;
    workload.stop()?;
    Ok(vec![table, before, after])
}

/// The memory of processes, each given by its name, start time and id.
async fn idle(title: &str, processes: &[(&str, Option<Duration>, Option<u32>)]) -> Table {
    tokio::time::sleep(process::UNTIL_PURGED).await;
    let mut table = Table::new(
        title,
        &["process", "ready ms", "resident MB", "anonymous MB"],
    );
    let megabytes = |bytes: Option<u64>| {
        bytes.map_or(Cell::Missing, |bytes| Cell::Number(bytes as f64 / 1e6, 1))
    };
    for (name, ready, pid) in processes {
        let memory = pid.and_then(process::memory);
        table.row([
            Cell::text(*name),
            ready.map_or(Cell::Missing, |ready| {
                Cell::Number(ready.as_secs_f64() * 1e3, 0)
            }),
            megabytes(memory.map(|memory| memory.resident)),
            megabytes(memory.map(|memory| memory.anonymous)),
        ]);
    }
    table
}

/// Measures the cases in alternating rounds. A case is a name, a target and its process ids.
pub async fn compare(
    cases: &[(&str, Target, Vec<u32>)],
    nucleus: u32,
    is_quick: bool,
) -> Result<Table> {
    let (rounds, time) = if is_quick {
        (2, Duration::from_secs(1))
    } else {
        (5, Duration::from_secs(2))
    };
    let mut sums = vec![[0.0; 4]; cases.len()];
    for _ in 0..rounds {
        for ((_, target, pids), sum) in cases.iter().zip(&mut sums) {
            let measured = round(target, pids, nucleus, time).await?;
            sum.iter_mut()
                .zip(measured)
                .for_each(|(sum, more)| *sum += more);
        }
    }
    let mut table = Table::new(
        "Proxies at 32 connections",
        &[
            "path",
            "req/s",
            "CPU µs/req",
            "nucleus CPU µs/req",
            "CPU / nginx",
        ],
    );
    let baseline = cases
        .iter()
        .zip(&sums)
        .find(|((name, ..), _)| *name == "nginx");
    let baseline = baseline.map(|(_, [requests, _, own, _])| own / requests);
    for ((name, ..), [requests, seconds, own, nucleus]) in cases.iter().zip(sums) {
        let each = |seconds: f64| Cell::Number(seconds * 1e6 / requests, 1);
        table.row([
            Cell::text(*name),
            Cell::Number(requests / seconds, 0),
            each(own),
            each(nucleus),
            baseline.map_or(Cell::Missing, |nginx| {
                Cell::Number(own / requests / nginx, 1)
            }),
        ]);
    }
    Ok(table)
}

/// Sends requests for `time`. Returns their number, the seconds that they took, and the CPU seconds
/// of `pids` and of the nucleus, with the background work that follows.
pub async fn round(
    target: &Target,
    pids: &[u32],
    nucleus: u32,
    time: Duration,
) -> Result<[f64; 4]> {
    let cpu = |pids: &[u32]| {
        let times = pids.iter().filter_map(|pid| process::cpu(*pid));
        times.sum::<Duration>().as_secs_f64()
    };
    let mut load = Load::open(target, CONNECTIONS).await?;
    let before = (cpu(pids), cpu(&[nucleus]));
    let round = load.run(StopCondition::Time(time)).await?;
    tokio::time::sleep(SETTLE).await;
    Ok([
        round.nanoseconds.len() as f64,
        round.took.as_secs_f64(),
        cpu(pids) - before.0,
        cpu(&[nucleus]) - before.1,
    ])
}

/// Starts a sidecar for the agent named by the first argument. Returns its outbound address and its
/// start time. It is the `kgents-sidecar` beside the mesh's binary, or else `kgents sidecar`.
pub fn sidecar(
    mesh: &Mesh,
    work: &Path,
    arguments: &[&str],
    launcher: &[String],
) -> Result<(Killed, String, Duration)> {
    let name = arguments.first().context("no agent")?;
    let standalone = mesh.binary().with_file_name("kgents-sidecar");
    let mut command;
    if standalone.is_file() {
        command = launch(launcher, &standalone);
        command.arg("--deciders").arg(kgents_tests::components());
    } else {
        command = launch(launcher, mesh.binary());
        command.arg("sidecar");
    }
    command.arg("--agent").args(arguments).args([
        "--listen",
        "127.0.0.1:0",
        "--inbound",
        "127.0.0.1:0",
    ]);
    command.args([
        "--server",
        &format!("http://{}", mesh.authority),
        "--join",
        &mesh.join_token(name)?,
    ]);
    command.arg("--data").arg(work.join(name));
    let began = Instant::now();
    let mut child = Killed(
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?,
    );
    let mut line = String::new();
    BufReader::new(child.0.stdout.as_mut().context("no output")?).read_line(&mut line)?;
    let (_, authority) = line
        .trim()
        .split_once("http://")
        .context("the sidecar did not start")?;
    Ok((child, authority.to_owned(), began.elapsed()))
}

/// Starts nginx with one worker, upstream keep-alive, no response buffering and no access log.
/// `None` if not installed.
fn nginx(work: &Path, agent: &str) -> Result<Option<(Killed, String)>> {
    let authority = format!("127.0.0.1:{}", free_port());
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{ access_log off; keepalive_requests 1000000;
           proxy_buffering off; client_body_buffer_size 1m;
           upstream agent {{ server {agent}; keepalive 64; keepalive_requests 1000000; }}
           server {{ listen {authority};
             location / {{ proxy_pass http://agent; proxy_http_version 1.1; proxy_set_header Connection ''; }} }} }}"
    );
    std::fs::write(work.join("nginx.conf"), config)?;
    let start = |program| {
        Command::new(program)
            .arg("-p")
            .arg(work)
            .args(["-c", "nginx.conf", "-e", "stderr"])
            .spawn()
    };
    let Ok(child) = start("nginx")
        .or_else(|_| start("/usr/sbin/nginx"))
        .map(Killed)
    else {
        return Ok(None);
    };
    kgents_tests::until("nginx", || TcpStream::connect(&authority).ok());
    Ok(Some((child, authority)))
}
