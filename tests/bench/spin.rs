//! Throughput, start time and memory of Spin applications. The gateway component, with fresh and
//! reused instances, is compared with Spin itself, the native listener and a static component.

pub mod training;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use kgents_tests::{App, Runtime};

use crate::agent::{self, Agent};
use crate::load::{Load, Round, StopCondition, Target};
use crate::mesh::{Mesh, MeshFolders};
use crate::table::{Cell, Table};
use crate::timing::{Times, microseconds, milliseconds, nanoseconds};
use crate::{Settings, process};

/// The static component's path and response.
const HELLO: (&str, &str) = ("/", "hello");
/// Requests per instance when instances are reused.
const REUSE: u32 = 1000;
/// Copies of the static component in the memory benchmark.
const COPIES: usize = 50;

/// A component in an application of its own.
#[derive(Clone, Copy)]
struct Variant {
    name: &'static str,
    guest: Guest,
    reuse: Option<u32>,
    under_spin: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Guest {
    Hello,
    Gateway,
}

/// The mesh and folders that all applications share.
struct Environment {
    work: PathBuf,
    agent: Agent,
    mesh: Mesh,
    token: String,
    gateway_token: String,
}

/// Runs all Spin benchmarks.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let (round, rounds) = if settings.quick {
        (Duration::from_millis(500), 2)
    } else {
        (Duration::from_secs(2), 5)
    };
    let agent = Agent::start()?;
    let mesh = MeshFolders::new(&settings.work)?.up()?;
    mesh.add(
        agent::NAME,
        &agent::card_of(agent::NAME, &agent.authority, agent::MESSAGES),
    )?;
    let env = Environment {
        work: settings.work.clone(),
        token: mesh.token()?,
        gateway_token: mesh.gateway_token()?,
        agent,
        mesh,
    };
    let tables = vec![
        requests(&env, round, rounds)?,
        starts(&env, settings)?,
        memory(&env)?,
    ];
    env.mesh.stop()?;
    Ok(tables)
}

fn variants() -> Vec<Variant> {
    let spin = Runtime::spin().is_some();
    let all = [
        ("hello, fresh", Guest::Hello, None, false),
        ("hello, reused", Guest::Hello, Some(REUSE), false),
        ("hello, Spin", Guest::Hello, None, true),
        ("gateway, fresh", Guest::Gateway, None, false),
        ("gateway, reused", Guest::Gateway, Some(REUSE), false),
        ("gateway, Spin", Guest::Gateway, None, true),
    ];
    all.into_iter()
        .filter(|variant| spin || !variant.3)
        .map(|(name, guest, reuse, under_spin)| Variant {
            name,
            guest,
            reuse,
            under_spin,
        })
        .collect()
}

/// Measures throughput, latency and CPU per request at each connection count.
fn requests(env: &Environment, round: Duration, rounds: u32) -> Result<Table> {
    let mut table = Table::new(
        "Spin components compared with the native listener",
        &[
            "",
            "connections",
            "req/s",
            "p50 µs",
            "p99 µs",
            "CPU µs/req",
            "upstream mesh CPU µs/req",
            "CPU of both, in native calls",
        ],
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let native = Target::message(
        &env.mesh.authority,
        &format!("/agents/{}", agent::NAME),
        Some(&env.token),
    );
    let apps = variants()
        .into_iter()
        .map(|variant| Ok((variant, env.start(&variant)?)))
        .collect::<Result<Vec<(Variant, App)>>>()?;
    for connections in [1, 32, 256] {
        let mut cases = vec![Case::new("native listener", native.clone(), env.mesh.pid())];
        for (variant, app) in &apps {
            let target = env.target(variant, app)?;
            cases.push(Case {
                behind: (variant.guest == Guest::Gateway).then(|| env.mesh.pid()),
                ..Case::new(variant.name, target, process::server(app.pid()))
            });
        }
        // In turns, because the machine's speed drifts.
        for _ in 0..rounds {
            for case in &mut cases {
                runtime.block_on(case.measure(connections, round))?;
            }
        }
        let native_call = cases.first().and_then(|case| {
            let [own, _] = case.cpu_us();
            own
        });
        for case in cases {
            table.row(case.cells(connections, native_call));
        }
    }
    table.note(format!(
        "Fresh: one instance per request, as in Spin. Reused: `reuse = {REUSE}` in the manifest, as the suite has it. \
         The agent (pid {}), the mesh with its audit log, and the load generator share the machine.",
        env.agent.pid()
    ));
    if Runtime::spin().is_none() {
        table.note(
            "Spin itself: not on this machine (KGENTS_SPIN=PATH names its binary).".to_owned(),
        );
    }
    Ok(table)
}

/// One way to serve a request, and its sums over all rounds.
struct Case {
    name: &'static str,
    target: Target,
    pid: u32,
    /// The mesh's process, if requests go on to the mesh.
    behind: Option<u32>,
    load: Round,
    /// Of `pid` and of `behind`.
    cpu: [Option<Duration>; 2],
}

impl Case {
    fn new(name: &'static str, target: Target, pid: u32) -> Self {
        Self {
            name,
            target,
            pid,
            behind: None,
            load: Round::default(),
            cpu: [None; 2],
        }
    }

    /// Runs one round, after a warm-up.
    async fn measure(&mut self, connections: usize, time: Duration) -> Result<()> {
        let mut load = Load::open(&self.target, connections).await?;
        load.run(StopCondition::Time(time / 8)).await?;
        let cpu_so_far = || [Some(self.pid), self.behind].map(|pid| process::cpu(pid?));
        let before = cpu_so_far();
        let round = load.run(StopCondition::Time(time)).await?;
        for ((sum, before), after) in self.cpu.iter_mut().zip(before).zip(cpu_so_far()) {
            let spent = || after?.checked_sub(before?);
            *sum = spent().map(|spent| sum.unwrap_or_default() + spent);
        }
        self.load.took += round.took;
        self.load.nanoseconds.extend(round.nanoseconds);
        Ok(())
    }

    /// The CPU time of a request in microseconds, in the order of `cpu`.
    fn cpu_us(&self) -> [Option<f64>; 2] {
        let count = self.load.nanoseconds.len() as f64;
        self.cpu.map(|cpu| Some(cpu?.as_secs_f64() * 1e6 / count))
    }

    /// `native_call` is the CPU time of a call to the native listener, in microseconds.
    fn cells(self, connections: usize, native_call: Option<f64>) -> Vec<Cell> {
        let count = self.load.nanoseconds.len() as f64;
        let cell = |number: Option<f64>| number.map_or(Cell::Missing, |n| Cell::Number(n, 1));
        let [own, behind] = self.cpu_us();
        let native_calls = || Some((own? + behind?) / native_call?);
        let rate = count / self.load.took.as_secs_f64();
        let times = Times::of(self.load.nanoseconds);
        vec![
            Cell::text(self.name),
            Cell::text(connections.to_string().as_str()),
            Cell::Number(rate, 0),
            microseconds(times.median(), 0),
            microseconds(times.quantile(0.99), 0),
            cell(own),
            cell(behind),
            cell(native_calls()),
        ]
    }
}

/// Measures the time from process start to the first response.
fn starts(env: &Environment, settings: &Settings) -> Result<Table> {
    let times = if settings.quick { 2 } else { 10 };
    let mut table = Table::new(
        "An application's start, from exec to the first answer",
        &["", "cold cache ms", "warm cache ms"],
    );
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    for variant in variants().iter().filter(|variant| variant.reuse.is_none()) {
        let mut cold = Vec::new();
        let mut warm = Vec::new();
        for _ in 0..times {
            let state = tempfile::tempdir_in(&env.work)?;
            for found in [&mut cold, &mut warm] {
                let began = Instant::now();
                let app = env.start_in(variant, Some(state.path()))?;
                let target = env.target(variant, &app)?;
                runtime.block_on(async {
                    Load::open(&target, 1)
                        .await?
                        .run(StopCondition::Requests(1))
                        .await
                })?;
                found.push(nanoseconds(began.elapsed()));
                app.stop();
            }
        }
        let [cold, warm] = [cold, warm].map(|found| milliseconds(Times::of(found).median(), 0));
        table.row([Cell::text(variant.name), cold, warm]);
    }
    table.note(format!("Medians of {times}."));
    Ok(table)
}

/// Measures the memory per additional component, after loading and after its first request.
fn memory(env: &Environment) -> Result<Table> {
    let mut table = Table::new("Memory per additional component", &["", "KiB each"]);
    let resident = |app: &App| process::memory(app.pid()).map_or(0, |memory| memory.resident);
    let one = App::start(&Runtime::Ours, &env.copies(1)?, &[]);
    let many = App::start(&Runtime::Ours, &env.copies(COPIES)?, &[]);
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let each = |one: u64, many: u64| {
        let more = many.saturating_sub(one) as f64;
        Cell::Number(more / 1024.0 / (COPIES - 1) as f64, 0)
    };
    table.row([Cell::text("loaded"), each(resident(&one), resident(&many))]);
    for (app, copies) in [(&one, 1), (&many, COPIES)] {
        for copy in 0..copies {
            let path = format!("/{copy}");
            let target = Target::get(authority(app)?, &path, HELLO.1);
            runtime.block_on(async {
                Load::open(&target, 1)
                    .await?
                    .run(StopCondition::Requests(1))
                    .await
            })?;
        }
    }
    table.row([
        Cell::text("after the first request"),
        each(resident(&one), resident(&many)),
    ]);
    table.note(format!(
        "Averaged over {COPIES} distinct components in one process, each on its own route."
    ));
    Ok(table)
}

impl Environment {
    fn start(&self, variant: &Variant) -> Result<App> {
        self.start_in(variant, None)
    }

    fn start_in(&self, variant: &Variant, state: Option<&Path>) -> Result<App> {
        let manifest = self.manifest(variant)?;
        let runtime = if variant.under_spin {
            Runtime::spin().context("Spin is not installed")?
        } else {
            Runtime::Ours
        };
        let nucleus = format!("http://{}", self.mesh.authority);
        let variables = match variant.guest {
            Guest::Hello => Vec::new(),
            Guest::Gateway => vec![
                ("nucleus_url", nucleus.as_str()),
                ("gateway_token", self.gateway_token.as_str()),
            ],
        };
        Ok(App::in_folder(&runtime, &manifest, &variables, &[], state))
    }

    fn target(&self, variant: &Variant, app: &App) -> Result<Target> {
        let authority = authority(app)?;
        Ok(match variant.guest {
            Guest::Hello => Target::get(authority, HELLO.0, HELLO.1),
            Guest::Gateway => Target::message(
                authority,
                &format!("/agents/{}", agent::NAME),
                Some(&self.token),
            ),
        })
    }

    /// Writes a manifest with only the variant's component.
    fn manifest(&self, variant: &Variant) -> Result<PathBuf> {
        let (file, settings) = match variant.guest {
            Guest::Hello => ("guests/hello.wasm", ""),
            Guest::Gateway => (
                "suite/gateway.wasm",
                "allowed_outbound_hosts = [\"{{ nucleus_url }}\"]\n\
                 [component.guest.variables]\n\
                 nucleus_url = \"{{ nucleus_url }}\"\n\
                 gateway_token = \"{{ gateway_token }}\"\n\
                 body_max = \"4194304\"\n\
                 [variables]\n\
                 nucleus_url = { required = true }\n\
                 gateway_token = { required = true, secret = true }\n",
            ),
        };
        let source = kgents_tests::components().join(file);
        let reuse = variant.reuse.map_or_else(String::new, |reuse| {
            format!("[component.guest.tool.kgents]\nreuse = {reuse}\n")
        });
        let text = format!(
            "spin_manifest_version = 2\n[application]\nname = \"measured\"\n\
             [[trigger.http]]\nroute = \"/...\"\ncomponent = \"guest\"\n\
             [component.guest]\nsource = {:?}\n{settings}{reuse}",
            source.display().to_string()
        );
        let folder = self.work.join(variant.name.replace([',', ' '], "-"));
        write(&folder, &text)
    }

    /// Writes an application with `count` components, made distinct by an appended custom
    /// section.
    fn copies(&self, count: usize) -> Result<PathBuf> {
        let hello = std::fs::read(kgents_tests::components().join("guests/hello.wasm"))?;
        let folder = self.work.join(format!("copies-{count}"));
        std::fs::create_dir_all(&folder)?;
        let mut text = "spin_manifest_version = 2\n[application]\nname = \"copies\"\n".to_owned();
        for copy in 0..count {
            let mut bytes = hello.clone();
            // Custom section: id 0, size, length of its name, its name.
            let name = format!("copy{copy:04}");
            let length = u8::try_from(name.len())?;
            bytes.extend([0, length + 1, length]);
            bytes.extend(name.as_bytes());
            std::fs::write(folder.join(format!("{copy}.wasm")), bytes)?;
            text.push_str(&format!(
                "[[trigger.http]]\nroute = \"/{copy}\"\ncomponent = \"c{copy}\"\n\
                 [component.c{copy}]\nsource = \"{copy}.wasm\"\n"
            ));
        }
        write(&folder, &text)
    }
}

fn write(folder: &Path, manifest: &str) -> Result<PathBuf> {
    std::fs::create_dir_all(folder)?;
    let path = folder.join("spin.toml");
    std::fs::write(&path, manifest)?;
    Ok(path)
}

fn authority(app: &App) -> Result<&str> {
    app.url()
        .strip_prefix("http://")
        .context("a URL without http://")
}
