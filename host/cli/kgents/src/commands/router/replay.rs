//! `kgents router replay` reruns past decisions under a candidate configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kgents_authorization::PolicyStore;
use kgents_codecs::Card;
use kgents_engine::Router;
use kgents_evaluation::replay::{Replay, ReplayOverrides, Rerouter, Rights, Span, replay, rights};
use kgents_evaluation::{Error, Plan, Tier, TrainingInput, Trial};
use kgents_learning::Feedback;
use kgents_mesh::deciders::DeciderComponent;
use kgents_nucleus::HISTORY;
use kgents_ports::Policy;
use kgents_records::store::Store;
use kgents_registry::{Embedder, Registry};

use super::{Progress, count, encoder, failed, from_running_mesh, router};
use crate::cli::ReplayArgs;
use crate::clock;
use crate::commands::{Context, failure_of, no_history, replacements};
use crate::config::candidate::{self, Read};
use crate::config::paths::STATE_FILE;
use crate::config::run::{self, Found};
use crate::config::{Config, FileError, PolicyFile, Start};
use crate::exit::{Exit, Failure};
use crate::output::{Style, percent, safe, table};
use crate::up;

/// How many differences the text output shows. JSON output has all.
const DIFFERENCES_SHOWN: usize = 20;
/// The router's interfaces that decide from the recorded evidence.
const DECIDING: [&str; 3] = ["routing", "contextual", "conversing"];
/// The interfaces that shape the evidence. Their effect shows only if a question is routed again.
const SHAPING: [&str; 3] = ["copies", "weighing", "teaching"];

pub async fn run(args: &ReplayArgs, context: &Context) -> Result<Exit, Failure> {
    let current_dir = &context.environment.current_dir;
    let file = args.with.as_ref().map(|file| current_dir.join(file));
    let read = file.as_deref().map(candidate::read).transpose();
    let read = read.map_err(|mistakes| invalid(&mistakes))?;
    let read = read.unwrap_or_default();
    let routers = Routers::load(args, &read, context)?;
    let mesh = if routers.needs_text || needs_mesh(&read) {
        Some(Mesh::of(context).await?)
    } else {
        None
    };
    if let Some((mesh, file)) = mesh.as_ref().zip(file) {
        let names = mesh.agents.iter().map(|(name, _)| name.as_str());
        match read.unknown_agent_errors(&file, names).as_slice() {
            [] => {}
            strangers => return Err(invalid(strangers)),
        }
    }
    let tried = tried(&read, &routers, mesh.as_ref(), context)?;
    let now_ms = clock::now_ms();
    let since_ms = u64::try_from(args.since.as_millis()).unwrap_or(u64::MAX);
    let span = Span {
        from_ms: now_ms.saturating_sub(since_ms),
        to_ms: now_ms,
    };
    let progress = Progress::default();
    let rerouter = || match &mesh {
        Some(mesh) => mesh
            .rerouter(&read, &routers.today, &tried, context, &progress)
            .map(Some),
        None => Ok(None),
    };
    let history = context.data_dir.join(HISTORY);
    let replayed = replay(&history, span, &tried, rerouter, &progress);
    progress.finish();
    let replayed = replayed.map_err(|error| failed(&error))?;
    if replayed.begins.is_none() {
        return Err(no_history(&history, "questions", replayed.damaged > 0));
    }
    let columns = context.output.columns;
    context
        .output
        .show(&replayed, |style| text(&replayed, columns, style));
    // Fail if nothing could be replayed, which is different from finding no differences.
    let none_replayed = replayed.questions > 0 && replayed.replayed == 0;
    Ok(if none_replayed {
        Exit::Failed
    } else {
        Exit::Done
    })
}

/// The router that mesh.yaml names, and the one to try.
struct Routers {
    today: Router,
    tried: Router,
    /// Whether each question must be routed again from its text.
    needs_text: bool,
}

impl Routers {
    fn load(args: &ReplayArgs, read: &Read, context: &Context) -> Result<Self, Failure> {
        let mesh_dir = replacements::mesh_dir(context);
        let today = router(mesh_dir.as_deref(), context)?;
        let of_file = read.candidate.router.clone().zip(read.router.clone());
        let component = match (&args.decider, of_file) {
            (Some(given), _) => replacements::read(given, context)?,
            (None, Some((source, wasm))) => DeciderComponent { source, wasm },
            (None, None) => {
                return Ok(Self {
                    tried: today.clone(),
                    today,
                    needs_text: false,
                });
            }
        };
        let tried = router(None, context)?;
        replacements::install(&component, tried.replaceable(), context)?;
        let replaced = [&today, &tried].map(|router| router.replaceable().interfaces());
        let replaced = replaced.concat();
        let differs = |name: &&str| replaced.contains(&((*name).to_owned(), true));
        let mesh = mesh_dir.and_then(|dir| replacements::mesh_file(&dir, context));
        let has_text = mesh.is_some_and(|mesh| mesh.history.text);
        let shapes = SHAPING.iter().any(differs);
        let needs_text = shapes && (has_text || !DECIDING.iter().any(differs));
        if shapes && !needs_text {
            context.output.note(
                "`copies`, `weighing` and `teaching` are not replayed without `history.text` in \
                 mesh.yaml",
            );
        }
        if differs(&"steering") {
            let note =
                "`steering` is not replayed: the history has no failures or pheromones for it";
            context.output.note(note);
        }
        Ok(Self {
            today,
            tried,
            needs_text,
        })
    }
}

/// The current state of the mesh whose history is replayed.
struct Mesh {
    config: Config,
    agents: Vec<(String, Card)>,
    /// The example files and feedback.
    training_input: TrainingInput,
    /// The current policies; `None` if they do not load.
    policies: Option<Arc<dyn Policy>>,
}

impl Mesh {
    async fn of(context: &Context) -> Result<Self, Failure> {
        let config = config(context)?;
        let (agents, mut input) = match run::find(&context.data_dir) {
            Found::Running(_) => from_running_mesh(context).await?,
            _ => stored(&context.data_dir, &config)?,
        };
        // The recorded questions reached a mesh that had already received this feedback.
        input.is_recent = true;
        Ok(Self {
            policies: policies(&config.policies, &config, context).ok(),
            config,
            agents,
            training_input: input,
        })
    }

    fn rights(&self, policy: Arc<dyn Policy>) -> Result<Rights, Failure> {
        let cluster = self.config.mesh.cluster.get();
        let agents = rights::agents(self.agents.clone(), cluster);
        Ok(Rights {
            policy,
            agents: agents.map_err(|error| failed(&error))?,
            home: self.config.mesh.trust_domain.get().to_owned(),
        })
    }

    /// Builds two offline routers: one for the current configuration, and one for the candidate.
    fn rerouter(
        &self,
        read: &Read,
        router: &Router,
        tried: &ReplayOverrides,
        context: &Context,
        progress: &Progress,
    ) -> Result<Rerouter, Error> {
        let today = self.policies.clone().ok_or(Error::NoPolicies)?;
        let encoder = encoder(Tier::Full, self.config.mesh_dir.as_deref(), context)?;
        let trial = |agents, router, policy, fallback| {
            let plan = Plan {
                agents,
                training_input: self.training_input.clone(),
                tier: Tier::Full,
                encoder: encoder.clone(),
                router,
                policy,
                calibrate: &[],
            };
            Trial::with_fallback(plan, fallback, progress)
        };
        let fallback = self.config.mesh.fallback.as_ref();
        let fallback = fallback.map(|name| name.get().to_owned());
        let mut agents: BTreeMap<String, Card> = self.agents.iter().cloned().collect();
        agents.extend(read.cards.iter().cloned());
        agents.retain(|name, _| !tried.without.contains(name));
        let policy = tried.policies.as_ref().map(|rights| &rights.policy);
        Ok(Rerouter {
            today: trial(
                self.agents.clone(),
                router.clone(),
                Arc::clone(&today),
                fallback.clone(),
            )?,
            tried: trial(
                agents.into_iter().collect(),
                tried.router.clone(),
                Arc::clone(policy.unwrap_or(&today)),
                tried.fallback.clone().unwrap_or(fallback),
            )?,
            home: self.config.mesh.trust_domain.get().to_owned(),
        })
    }
}

/// Whether replaying the candidate needs the current agents and policies.
fn needs_mesh(read: &Read) -> bool {
    let candidate = &read.candidate;
    read.policies.is_some()
        || !read.cards.is_empty()
        || !candidate.agents.without.is_empty()
        || matches!(candidate.fallback, Some(Some(_)))
}

fn tried(
    read: &Read,
    routers: &Routers,
    mesh: Option<&Mesh>,
    context: &Context,
) -> Result<ReplayOverrides, Failure> {
    let candidate = &read.candidate;
    let rights = |policy: Option<Arc<dyn Policy>>| match (mesh, policy) {
        (Some(mesh), Some(policy)) => mesh.rights(policy).map(Some),
        _ => Ok(None),
    };
    let tried = match (&read.policies, mesh) {
        (Some(files), Some(mesh)) => Some(policies(files, &mesh.config, context)?),
        _ => None,
    };
    let name = |label: &crate::config::values::Label| label.get().to_owned();
    let fallback = candidate.fallback.as_ref();
    Ok(ReplayOverrides {
        router: routers.tried.clone(),
        accept: candidate.thresholds.accept.map(|accept| accept as f32),
        fallback: fallback.map(|fallback| fallback.as_ref().map(name)),
        without: candidate
            .agents
            .without
            .iter()
            .map(name)
            .collect::<BTreeSet<_>>(),
        policies: rights(tried)?,
        today: rights(mesh.and_then(|mesh| mesh.policies.clone()))?,
        needs_text: routers.needs_text || !read.cards.is_empty(),
    })
}

/// Loads policies into a store that can evaluate them.
fn policies(
    files: &[PolicyFile],
    config: &Config,
    context: &Context,
) -> Result<Arc<dyn Policy>, Failure> {
    let failure = |problems: String| Failure::new(Exit::Failed, "POLICIES", problems);
    let decider = up::policy().map_err(|error| failure(error.to_string()))?;
    replacements::install_configured(decider.replaceable(), config.mesh_dir.as_deref(), context)?;
    let cluster = config.mesh.cluster.get();
    let home = config.mesh.trust_domain.get();
    let store = PolicyStore::open(decider, &up::sources(files), cluster, home);
    let store = store.map_err(|error| failure(error.to_string()))?;
    match store.status().problems.as_slice() {
        [] => Ok(Arc::new(store)),
        problems => Err(failure(problems.join("\n"))),
    }
}

/// Loads the configuration of the running mesh, or else of [`Context::default_mesh_dir`].
pub(super) fn config(context: &Context) -> Result<Config, Failure> {
    config_in(replacements::mesh_dir(context), context)
}

/// Loads the configuration in `mesh_dir`, or else in the current folder.
pub(super) fn config_in(mesh_dir: Option<PathBuf>, context: &Context) -> Result<Config, Failure> {
    let start = Start {
        data_dir: context.data_dir.clone(),
        mesh_dir,
        verbosity: 0,
    };
    Config::load(&context.environment, start).map_err(|problems| failure_of(&problems))
}

/// Reads the agents and training input of a stopped mesh from its state.
fn stored(
    data_dir: &Path,
    config: &Config,
) -> Result<(Vec<(String, Card)>, TrainingInput), Failure> {
    let failure = |error: &dyn std::fmt::Display| {
        let message = format!("cannot read the mesh's agents: {error}");
        Failure::new(Exit::Failed, "STATE", message).hint("kgents check")
    };
    let built_in =
        kgents_nucleus::builtin_agents::cards().map_err(|error| failure(&error.message))?;
    let mut input = TrainingInput {
        files: config.example_files.clone(),
        ..TrainingInput::default()
    };
    let path = data_dir.join(STATE_FILE);
    let store = Arc::new(match kgents_cli_base::state::open(data_dir)?.tables() {
        Some(tables) => Store::in_database(tables, data_dir),
        None if path.is_file() => Store::open(&path).map_err(|error| failure(&error))?,
        // Opening would create the file.
        None => return Ok((built_in, input)),
    });
    let feedback = Feedback::open(Arc::clone(&store)).map_err(|error| failure(&error))?;
    input.feedback = feedback.all();
    let embedder = Embedder::new(None, Arc::clone(&store));
    let cluster = config.mesh.cluster.get();
    let registry =
        Registry::open(store, embedder, cluster, built_in).map_err(|error| failure(&error))?;
    let directory = registry.directory();
    let agents = directory.agents();
    let agents = agents.map(|agent| (agent.name.clone(), agent.card.clone()));
    Ok((agents.collect(), input))
}

fn invalid(mistakes: &[FileError]) -> Failure {
    let lines: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
    Failure::new(Exit::Failed, "CANDIDATE_INVALID", lines.join("\n"))
        .hint("correct these lines; `kgents schema candidate` prints the schema")
}

fn text(replay: &Replay, columns: Option<usize>, style: &Style) -> String {
    let number = |number: u64| count(usize::try_from(number).unwrap_or(usize::MAX));
    let differ = match replay.differ {
        0 if replay.replayed == 0 => style.yellow("no comparison is possible"),
        0 => style.green("none would be routed differently"),
        some => style.bold(&format!("{} would be routed differently", number(some))),
    };
    let mut lines = vec![format!(
        "{} of {} questions replayed: {differ}",
        number(replay.replayed),
        number(replay.questions),
    )];
    let agent_name = |agent: &Option<String>| agent.as_deref().map_or("nobody".to_owned(), safe);
    let rows: Vec<Vec<String>> = replay
        .differences
        .iter()
        .take(DIFFERENCES_SHOWN)
        .map(|one| {
            vec![
                number(one.count),
                agent_name(&one.was),
                percent(one.confidence),
                agent_name(&one.would_be),
                percent(one.would_be_confidence),
                safe(&one.method),
                safe(&one.event),
            ]
        })
        .collect();
    if !rows.is_empty() {
        let head = [
            "TIMES",
            "WENT TO",
            "CONFIDENCE",
            "WOULD GO TO",
            "CONFIDENCE",
            "BY",
            "FOR EXAMPLE",
        ];
        let plain = |_: usize, _: usize, cell: &str| cell.to_owned();
        lines.push(table(style, columns, &head, &rows, plain));
    }
    let more = replay.differences.len().saturating_sub(DIFFERENCES_SHOWN);
    if more > 0 {
        lines.push(style.dim(&format!("{more} more: --output json")));
    }
    for open in &replay.untold {
        let why = open.why.words();
        let line = format!("{} could not be replayed: {why}", number(open.count));
        lines.push(style.yellow(&line));
    }
    if replay.left_out > 0 {
        let line = format!(
            "{} were not recorded because of overload",
            number(replay.left_out)
        );
        lines.push(style.yellow(&line));
    }
    if replay.damaged > 0 {
        let line = format!("{} history records are damaged", number(replay.damaged));
        lines.push(style.yellow(&line));
    }
    if let Some(begins) = replay
        .begins
        .as_ref()
        .filter(|begins| **begins > replay.since)
    {
        lines.push(style.dim(&format!("history begins at {begins}")));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_evaluation::replay::report::Open;
    use kgents_evaluation::replay::{Difference, Undetermined};

    #[test]
    fn the_report_shows_differences_and_unreplayable_decisions() {
        let difference = Difference {
            was: Some("planner".to_owned()),
            would_be: None,
            count: 1_200,
            event: "evt-1".to_owned(),
            confidence: 0.84,
            would_be_confidence: 0.0,
            method: "fallback".to_owned(),
        };
        let open = Open {
            why: Undetermined::Absent,
            count: 3,
            event: "evt-2".to_owned(),
        };
        let mut replay = Replay {
            since: "2026-01-01T00:00:00.000Z".to_owned(),
            questions: 5_003,
            replayed: 5_000,
            differ: 1_200,
            differences: vec![difference],
            untold: vec![open],
            left_out: 2,
            damaged: 0,
            begins: Some("2026-01-02T00:00:00.000Z".to_owned()),
        };
        assert_eq!(
            text(&replay, None, &Style::plain()),
            "5,000 of 5,003 questions replayed: 1,200 would be routed differently\n\
             TIMES  WENT TO  CONFIDENCE  WOULD GO TO  CONFIDENCE  BY        FOR EXAMPLE\n\
             1,200  planner  84 %        nobody       0 %         fallback  evt-1\n\
             3 could not be replayed: their original decision is no longer in history\n\
             2 were not recorded because of overload\n\
             history begins at 2026-01-02T00:00:00.000Z"
        );
        replay.differ = 0;
        replay.differences.clear();
        replay.untold.clear();
        replay.left_out = 0;
        replay.begins = None;
        assert_eq!(
            text(&replay, None, &Style::plain()),
            "5,000 of 5,003 questions replayed: none would be routed differently"
        );
        replay.replayed = 0;
        assert!(text(&replay, None, &Style::plain()).ends_with(": no comparison is possible"));
    }
}
