//! CPU time per request of one hop, two sidecars, and nginx as a plain proxy. Also their
//! start time and idle memory.

use std::io::{BufRead as _, BufReader};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use kgents_tests::process::{Killed, free_port};

use crate::agent::{self, Agent};
use crate::load::{Load, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders, binary, launch};
use crate::table::{Cell, Table};
use crate::{Settings, process};

/// Concurrent connections.
pub const CONNECTIONS: usize = 32;
/// Time for the sidecars to sync and to upload their audit records.
const SETTLE: Duration = Duration::from_millis(500);

/// Measures at 32 connections.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let (work, agent) = (settings.work.join("sidecars"), Agent::start()?);
    let mesh = MeshFolders::new(&work)?.up()?;
    for name in ["plain", agent::NAME] {
        mesh.add(
            name,
            &agent::card_of(name, &agent.authority, agent::MESSAGES),
        )?;
    }
    let (callee, ..) = sidecar(
        &mesh,
        &work,
        &[
            agent::NAME,
            "--upstream",
            &format!("http://{}", agent.authority),
        ],
        &[],
    )?;
    let (caller, authority, ready) = sidecar(&mesh, &work, &["caller"], &[])?;
    std::thread::sleep(SETTLE);
    let nginx = nginx(&work, &agent.authority)?;
    let idle = idle(&[
        ("sidecar", Some(ready), Some(caller.0.id())),
        ("nucleus", Some(mesh.listening_after), Some(mesh.pid())),
        ("nginx", None, nginx.as_ref().map(|(nginx, _)| nginx.0.id())),
    ]);
    let through_sidecars = Target::message(&authority, &format!("/agents/{}", agent::NAME), None);
    let mut cases = vec![
        (
            "one hop",
            Target::message(&mesh.authority, "/agents/plain", Some(&mesh.token()?)),
            vec![mesh.pid()],
        ),
        (
            "two sidecars",
            through_sidecars,
            vec![caller.0.id(), callee.0.id()],
        ),
    ];
    if let Some((nginx, authority)) = &nginx {
        cases.push((
            "nginx",
            Target::message(authority, agent::MESSAGES, None),
            vec![nginx.0.id()],
        ));
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let mut table = runtime.block_on(compare(&cases, mesh.pid(), settings.quick))?;
    if nginx.is_none() {
        table.note("skipped: nginx: not installed");
    }
    drop((caller, callee));
    mesh.stop()?;
    Ok(vec![table, idle])
}

/// The memory of processes, each given by its name, start time and id.
fn idle(processes: &[(&str, Option<Duration>, Option<u32>)]) -> Table {
    let mut table = Table::new(
        "Before the first call",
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
    let cpu = |pids: &[u32]| {
        pids.iter()
            .filter_map(|pid| process::cpu(*pid))
            .sum::<Duration>()
            .as_secs_f64()
    };
    // Requests, seconds, and the processor seconds of the proxies and of the nucleus.
    let mut sums = vec![[0.0; 4]; cases.len()];
    for _ in 0..rounds {
        for ((_, target, pids), sum) in cases.iter().zip(&mut sums) {
            let mut load = Load::open(target, CONNECTIONS).await?;
            load.run(StopCondition::Time(time / 10)).await?;
            tokio::time::sleep(SETTLE).await;
            let before = (cpu(pids), cpu(&[nucleus]));
            let round = load.run(StopCondition::Time(time)).await?;
            tokio::time::sleep(SETTLE).await;
            let measured = [
                round.nanoseconds.len() as f64,
                round.took.as_secs_f64(),
                cpu(pids) - before.0,
                cpu(&[nucleus]) - before.1,
            ];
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

/// Starts a sidecar for the agent named by the first argument. Returns its outbound address and its
/// start time.
pub fn sidecar(
    mesh: &Mesh,
    work: &Path,
    arguments: &[&str],
    launcher: &[String],
) -> Result<(Killed, String, Duration)> {
    let name = arguments.first().context("no agent")?;
    let mut command = launch(launcher, &binary()?.with_file_name("kgents-sidecar"));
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
    command
        .arg("--deciders")
        .arg(kgents_tests::components())
        .arg("--data")
        .arg(work.join(name));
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

/// Starts nginx with one worker, upstream keep-alive and no access log. `None` if not installed.
fn nginx(work: &Path, agent: &str) -> Result<Option<(Killed, String)>> {
    let authority = format!("127.0.0.1:{}", free_port());
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; events {{}}
         http {{ access_log off; keepalive_requests 1000000;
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
