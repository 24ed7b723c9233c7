//! Benchmarks. Each measures the mesh against a peer or a baseline in the same run, so that
//! the ratio holds on any machine. None asserts a time.
//!
//! `cargo xtask bench` builds and runs them.
//!
//! In process: [`deciders`], [`codecs`], [`encoder`], [`search`], [`routing`], [`reflex`],
//! [`audit`]. Against the binary: [`hop`], [`start`], [`memory`], [`streams`], [`database`],
//! [`scale`], [`spin`], [`spinapps`], [`agentdojo`].

mod agent;
mod agentdojo;
mod audit;
mod codecs;
mod compliance;
mod counts;
mod database;
mod deciders;
mod encoder;
mod federation;
mod hop;
mod load;
mod memory;
mod mesh;
mod observed;
mod paired;
mod process;
mod reflex;
mod routing;
mod scale;
mod search;
mod sidecars;
mod spin;
mod spinapps;
mod start;
mod stats;
mod streams;
mod table;
mod timing;
mod workload;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

use table::Table;

const USAGE: &str = "usage: bench [SUBJECT] [--quick] [--counts] [--profiles DIR] [--clinc150 DIR] \
    [--against BINARY] [--agents N] [--sidecars N] [--output text|json]";

/// A benchmark.
struct Subject {
    name: &'static str,
    run: fn(&Settings) -> Result<Vec<Table>>,
}

/// In the order they run, the most important first.
const SUBJECTS: [Subject; 20] = [
    Subject {
        name: "hop",
        run: hop::run,
    },
    Subject {
        name: "start",
        run: start::run,
    },
    Subject {
        name: "memory",
        run: memory::run,
    },
    Subject {
        name: "deciders",
        run: deciders::run,
    },
    Subject {
        name: "codecs",
        run: codecs::run,
    },
    Subject {
        name: "encoder",
        run: encoder::run,
    },
    Subject {
        name: "search",
        run: search::run,
    },
    Subject {
        name: "routing",
        run: routing::run,
    },
    Subject {
        name: "reflex",
        run: reflex::run,
    },
    Subject {
        name: "audit",
        run: audit::run,
    },
    Subject {
        name: "federation",
        run: federation::run,
    },
    Subject {
        name: "compliance",
        run: compliance::run,
    },
    Subject {
        name: "stats",
        run: stats::run,
    },
    Subject {
        name: "observed",
        run: observed::run,
    },
    Subject {
        name: "scale",
        run: scale::run,
    },
    Subject {
        name: "streams",
        run: streams::run,
    },
    Subject {
        name: "database",
        run: database::run,
    },
    Subject {
        name: "spin",
        run: spin::run,
    },
    Subject {
        name: "spinapps",
        run: spinapps::run,
    },
    Subject {
        name: "agentdojo",
        run: agentdojo::run,
    },
];

/// Options of every benchmark.
pub struct Settings {
    /// Trades precision for speed: all benchmarks finish in under a minute.
    pub quick: bool,
    /// Makes `hop` measure only its counts.
    pub counts: bool,
    /// Makes `hop` compare the measured binary with this one.
    pub against: Option<PathBuf>,
    /// The folder that keeps callgrind's profiles.
    pub profiles: Option<PathBuf>,
    /// An empty folder under `target`, removed at the end.
    pub work: PathBuf,
    /// The folder of the CLINC150 dataset.
    pub clinc150: Option<PathBuf>,
    /// The number of agents in [`scale`].
    pub agents: Option<usize>,
    /// The number of simulated sidecars in [`scale`].
    pub sidecars: Option<usize>,
}

/// The command line.
struct Arguments {
    subject: Option<String>,
    quick: bool,
    counts: bool,
    against: Option<PathBuf>,
    profiles: Option<PathBuf>,
    json: bool,
    clinc150: Option<PathBuf>,
    agents: Option<usize>,
    sidecars: Option<usize>,
}

// The allocator of the `kgents` binary.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let ended = match words.as_slice() {
        [command, ..] if command == agent::COMMAND => agent::serve(),
        [command, binary, work] if command == "train" => {
            workload::train(binary.as_ref(), work.as_ref())
        }
        _ => parse(&words).and_then(|arguments| measure(&arguments)),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn parse(words: &[String]) -> Result<Arguments> {
    let mut arguments = Arguments {
        subject: None,
        quick: false,
        counts: false,
        against: None,
        profiles: None,
        json: false,
        clinc150: None,
        agents: None,
        sidecars: None,
    };
    let mut words = words.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "--quick" => arguments.quick = true,
            "--counts" => arguments.counts = true,
            "--against" => match words.next() {
                Some(binary) => arguments.against = Some(binary.into()),
                None => bail!("--against needs a `kgents` binary\n{USAGE}"),
            },
            "--profiles" => match words.next() {
                Some(folder) => arguments.profiles = Some(folder.into()),
                None => bail!("--profiles needs a folder\n{USAGE}"),
            },
            "--clinc150" => match words.next() {
                Some(folder) => arguments.clinc150 = Some(folder.into()),
                None => bail!("--clinc150 needs a folder\n{USAGE}"),
            },
            "--agents" => arguments.agents = Some(count(word, words.next())?),
            "--sidecars" => arguments.sidecars = Some(count(word, words.next())?),
            "--output" => match words.next() {
                Some("text") => arguments.json = false,
                Some("json") => arguments.json = true,
                _ => bail!("--output is `text` or `json`\n{USAGE}"),
            },
            name if SUBJECTS.iter().any(|subject| subject.name == name) => {
                arguments.subject = Some(name.to_owned());
            }
            other => {
                let names: Vec<_> = SUBJECTS.iter().map(|subject| subject.name).collect();
                bail!(
                    "`{other}` is not measured; subjects are: {}\n{USAGE}",
                    names.join(", ")
                )
            }
        }
    }
    Ok(arguments)
}

fn count(flag: &str, value: Option<&str>) -> Result<usize> {
    let count = value.and_then(|value| value.parse().ok());
    count.with_context(|| format!("{flag} needs a number\n{USAGE}"))
}

fn measure(arguments: &Arguments) -> Result<()> {
    let target = target()?;
    // The system's temporary folder may be a tmpfs, where a sync costs nothing.
    let work = tempfile::Builder::new()
        .prefix("bench-")
        .tempdir_in(&target)
        .with_context(|| format!("cannot make a folder in `{}`", target.display()))?;
    let machine = process::machine();
    if !arguments.json {
        println!("{machine}");
    }
    let mut subjects = Vec::new();
    for subject in &SUBJECTS {
        if arguments
            .subject
            .as_ref()
            .is_some_and(|name| name != subject.name)
        {
            continue;
        }
        eprintln!("measuring: {}", subject.name);
        let settings = Settings {
            quick: arguments.quick,
            counts: arguments.counts,
            against: arguments.against.clone(),
            profiles: arguments.profiles.clone(),
            work: work.path().join(subject.name),
            clinc150: arguments.clinc150.clone(),
            agents: arguments.agents,
            sidecars: arguments.sidecars,
        };
        std::fs::create_dir(&settings.work)?;
        let tables = (subject.run)(&settings).with_context(|| subject.name.to_owned())?;
        if !arguments.json {
            tables.iter().for_each(|table| println!("\n{table}"));
        }
        let tables: Vec<_> = tables.iter().map(Table::json).collect();
        subjects.push(serde_json::json!({ "subject": subject.name, "tables": tables }));
    }
    if arguments.json {
        let document = serde_json::json!({
            "machine": machine,
            "quick": arguments.quick,
            "subjects": subjects,
        });
        println!("{document:#}");
    }
    Ok(())
}

/// Cargo's target folder. This program is in `TARGET/PROFILE/examples`.
fn target() -> Result<PathBuf> {
    let program = std::env::current_exe().context("cannot locate this executable")?;
    program
        .ancestors()
        .nth(3)
        .map(Path::to_owned)
        .context("this executable is not in Cargo's target directory")
}
