//! `kgents router`: dispatches the subcommands, and loads the agents, questions and encoder
//! that the offline evaluations share.

mod eval;
mod feedback;
mod fit;
mod forget;
mod lint;
mod model;
mod replay;
mod suggest;
mod teach;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kgents_codecs::Card;
use kgents_encoder::Encoder;
use kgents_evaluation::figures::check_routes;
use kgents_evaluation::lines::{Described, Labelled, check_single, described, labelled};
use kgents_evaluation::{AllowAll, Error, LINES_MAX, Plan, Tier, TrainingInput, Trial, fleet};
use kgents_registry::Encode;
use kgents_types::NucleusOperation::{ListAgents, ListFeedback};
use kgents_types::Payload;
use kgents_types::error_chain;
use serde_json::Value;

use super::progress::Progress;
use super::{Context, replacements};
use crate::cli::{self, RouterCommand, RoutesArgs};
use crate::client::{self};
use crate::config::Problems;
use crate::config::encoder::EncoderFile;
use crate::config::folder::{read_examples, read_mesh};
use crate::config::run::{self, Found};
use crate::config::values::Span;
use crate::exit::{Exit, Failure};
use crate::up;

/// The minimum timeout for the embeddings endpoint, which may have to load its model first.
const ENCODER_TIMEOUT: Duration = Duration::from_secs(30);

pub async fn run(command: RouterCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        RouterCommand::Eval(args) => eval::run(&args, context).await,
        RouterCommand::Fit(args) => fit::run(&args, context).await,
        RouterCommand::Lint(args) => lint::run(&args, context).await,
        RouterCommand::Suggest { agent, model } => {
            suggest::run(agent.as_ref().map(|name| name.get()), &model, context).await
        }
        RouterCommand::Model => model::run(context).await,
        RouterCommand::Feedback(args) => feedback::run(&args, context).await,
        RouterCommand::Teach(args) => teach::run(&args, context).await,
        RouterCommand::Replay(args) => replay::run(&args, context).await,
        RouterCommand::Forget(args) => forget::run(&args, context).await,
    }
}

/// An offline router, with labelled questions to test it on.
struct Bench {
    trial: Trial,
    data: Vec<Labelled>,
    calibrate: Vec<Labelled>,
}

impl Bench {
    /// Reads and validates all files first, so that errors appear before the slow training, then
    /// builds the router. Without `data`, the questions are held out from the examples.
    async fn open(
        data: Option<&Path>,
        routes: &RoutesArgs,
        context: &Context,
        progress: &Progress,
    ) -> Result<Self, Failure> {
        let resolve = |file: &PathBuf| context.environment.current_dir.join(file);
        let read = |file: &Path| labelled(file).map_err(|error| failed(&error.into()));
        let data_file = data.map(|file| context.environment.current_dir.join(file));
        let mut questions = data_file.as_deref().map_or(Ok(Vec::new()), read)?;
        let calibrate_file = routes.calibrate.as_ref().map(resolve);
        let calibrate = calibrate_file.as_deref().map_or(Ok(Vec::new()), read)?;
        if let Some(file) = &calibrate_file {
            check_single(file, &calibrate, "`--calibrate`")
                .map_err(|error| failed(&error.into()))?;
        }
        let (mut agents, input) = agents(
            routes.train.as_ref().map(resolve).as_deref(),
            routes.cards.as_ref().map(resolve).as_deref(),
            context,
        )
        .await?;
        if data.is_none() {
            questions = held_out(&mut agents, context)?;
        }
        note_overlap(&questions, &calibrate, context);
        let tier = tier(routes.tier);
        // Check the route names before training, too.
        let files = [
            (data_file.as_ref(), &questions),
            (calibrate_file.as_ref(), &calibrate),
        ];
        for (file, lines) in files {
            let Some(file) = file else { continue };
            check_routes(file, lines, agents.iter().map(|(name, _)| name.as_str()))
                .map_err(|error| failed(&error.into()))?;
        }
        let uses_running_mesh = routes.train.is_none() && routes.cards.is_none();
        let mesh_dir = mesh_dir(uses_running_mesh, context);
        let encoder = encoder(tier, mesh_dir.as_deref(), context);
        let plan = Plan {
            agents,
            training_input: input,
            tier,
            encoder: encoder.map_err(|error| failed(&error))?,
            router: router(mesh_dir.as_deref(), context)?,
            policy: Arc::new(AllowAll::default()),
            calibrate: &calibrate,
        };
        let trial = Trial::open(plan, progress).map_err(|error| failed(&error))?;
        if let Some(why) = trial.training_error() {
            context
                .output
                .note(&format!("routing uses search only: {why}"));
        }
        Ok(Self {
            trial,
            data: questions,
            calibrate,
        })
    }
}

/// Warns if over 1 % of the test questions are also calibration questions. Independent samples
/// may share a few.
fn note_overlap(questions: &[Labelled], calibrate: &[Labelled], context: &Context) {
    let seen: HashSet<&str> = calibrate.iter().map(|line| line.query.as_str()).collect();
    let both = questions
        .iter()
        .filter(|line| seen.contains(&*line.query))
        .count();
    if both * 100 > questions.len() {
        context.output.note(&format!(
            "{both} of the {} questions are also in --calibrate, so the scores and timings are \
             better than for unseen questions",
            questions.len()
        ));
    }
}

fn held_out(agents: &mut [(String, Card)], context: &Context) -> Result<Vec<Labelled>, Failure> {
    let lines = kgents_evaluation::fit::hold_out(agents);
    if lines.is_empty() {
        let message = "no skill has four examples, so none can be held out";
        let failure = Failure::new(Exit::Failed, "NO_EXAMPLES", message);
        return Err(failure.hint("pass labeled questions with --data"));
    }
    context.output.note(
        "no --data given: testing on a held-out fifth of the examples; real questions are harder",
    );
    Ok(lines)
}

/// Returns the agents to route among, and their training input: the labels of `train`, the agents
/// of `cards`, or else the running mesh's agents that the operator may see.
async fn agents(
    train: Option<&Path>,
    cards: Option<&Path>,
    context: &Context,
) -> Result<(Vec<(String, Card)>, TrainingInput), Failure> {
    let agents = match (train, cards) {
        (Some(train), _) => labelled(train).map_err(Error::from).and_then(|lines| {
            check_single(train, &lines, "`--train`")?;
            let without = lines.iter().filter(|line| line.route.is_none()).count();
            if without > 0 {
                context.output.note(&format!(
                    "ignoring {without} lines of --train that have no route; pass out-of-scope \
                     questions with --calibrate"
                ));
            }
            if lines.len() - without > LINES_MAX {
                context.output.note(&format!(
                    "--train exceeds the limit of {LINES_MAX} training examples; using the last \
                     examples of each route"
                ));
            }
            fleet::of_examples(&lines)
        }),
        (None, Some(cards)) => described(cards)
            .map_err(Error::from)
            .and_then(|agents: Vec<Described>| fleet::of_descriptions(&agents)),
        (None, None) => return from_running_mesh(context).await,
    };
    let agents = agents.map_err(|error| failed(&error))?;
    let input = TrainingInput {
        is_set: train.is_some(),
        ..TrainingInput::default()
    };
    Ok((agents, input))
}

/// Fetches the running mesh's agent cards, example files and feedback.
async fn from_running_mesh(
    context: &Context,
) -> Result<(Vec<(String, Card)>, TrainingInput), Failure> {
    let mesh = context.mesh().map_err(|error| {
        let is_not_running = matches!(error, client::ConnectError::NotRunning(_));
        let failure = Failure::from(error);
        // `--data` is the file of questions here.
        let hint = match &failure.hint {
            Some(hint) if !is_not_running => hint.clone(),
            _ => "start a mesh with `kgents up`, or set KGENTS_DATA to its data folder".to_owned(),
        };
        failure.hint(format!(
            "{hint}, or pass --train or --cards, which need no mesh"
        ))
    })?;
    let listing: Value = mesh.call_route(ListAgents.route(), "", &()).await?;
    let listed = listing.get("agents").and_then(Value::as_array);
    let mut agents = Vec::new();
    for agent in listed.into_iter().flatten() {
        let Some(name) = agent.get("name").and_then(Value::as_str) else {
            continue;
        };
        let path = format!("/agents/{name}/.well-known/agent-card.json");
        let card: Value = mesh.get(&path).await?;
        let mut card = Card::parse(Payload::of(&card)).map_err(|failure| {
            let message = format!("cannot read the card of `{name}`: {}", failure.message);
            Failure::new(Exit::Failed, "CARD", message)
        })?;
        // Policies may depend on labels, which served cards omit.
        let labels = agent.get("labels").cloned().unwrap_or_default();
        card.labels = serde_json::from_value(labels).unwrap_or_default();
        agents.push((name.to_owned(), card));
    }
    Ok((agents, training_input(&mesh, context).await))
}

/// Reads the mesh's example files and feedback. Anything unavailable is skipped with a note; for
/// example, the user may not be allowed to read feedback.
async fn training_input(mesh: &client::Mesh, context: &Context) -> TrainingInput {
    let mut input = TrainingInput::default();
    if context.remote.is_some() {
        let note = "continuing without the remote mesh's example files and `encoder` setting";
        context.output.note(note);
    }
    if let Some(folder) = &mesh.run().mesh_dir {
        match read_examples(folder) {
            Ok(files) => input.files = files,
            Err(mistakes) => {
                let first = mistakes.first().map(ToString::to_string);
                let first = first.unwrap_or_default();
                context
                    .output
                    .note(&format!("continuing without the example files: {first}"));
            }
        }
    }
    let listed: Result<Value, client::Error> = mesh.call_route(ListFeedback.route(), "", &()).await;
    let listed = listed
        .map_err(|error| error_chain(&error))
        .and_then(|mut listed| {
            if feedback::is_withheld(&listed) {
                let note = format!("continuing with your own feedback: {}", feedback::WITHHELD);
                context.output.note(&note);
            }
            let all = listed.get_mut("feedback").map(Value::take);
            serde_json::from_value(all.unwrap_or_default()).map_err(|error| error.to_string())
        });
    match listed {
        Ok(feedback) => input.feedback = feedback,
        Err(why) => context
            .output
            .note(&format!("continuing without routing feedback: {why}")),
    }
    input
}

/// Returns the local mesh's folder, if the agents come from that mesh.
fn mesh_dir(uses_running_mesh: bool, context: &Context) -> Option<PathBuf> {
    match run::find(&context.data_dir) {
        Found::Running(run) if uses_running_mesh && context.remote.is_none() => run.mesh_dir,
        _ => None,
    }
}

/// Returns the encoder for `tier`: the endpoint in the mesh.yaml of `mesh_dir`, or else the
/// installed model. The static tier needs none.
fn encoder(
    tier: Tier,
    mesh_dir: Option<&Path>,
    context: &Context,
) -> Result<Option<Arc<dyn Encode>>, Error> {
    if tier == Tier::Static {
        return Ok(None);
    }
    if let Some(dir) = mesh_dir {
        let invalid = |found| Error::Less(Problems::Mistakes(found).to_string());
        let mesh = read_mesh(dir).map_err(invalid)?;
        if let Some(file) = mesh.encoder {
            return Ok(Some(endpoint(file, dir)?));
        }
    }
    Ok(installed(context))
}

/// Opens and probes an embeddings endpoint. Its timeout is longer than in the mesh, because no
/// caller is waiting.
fn endpoint(file: EncoderFile, dir: &Path) -> Result<Arc<dyn Encode>, Error> {
    let file = EncoderFile {
        timeout: Span::of(file.timeout.get().max(ENCODER_TIMEOUT)),
        ..file
    };
    let endpoint = up::open_endpoint(&file, Some(dir));
    let endpoint = endpoint.map_err(|failure| Error::Less(failure.message))?;
    let probe = endpoint.encode(&["which agent does this?"]);
    probe.map_err(|error| {
        let model = &file.model;
        let url = &file.url;
        Error::Less(format!(
            "cannot get embeddings from `{model}` at {url}: {error}"
        ))
    })?;
    Ok(Arc::new(endpoint))
}

/// Opens the sentence encoder. Without one, prints a note that routing uses keywords only.
fn installed(context: &Context) -> Option<Arc<dyn Encode>> {
    let path = context.environment.model_path();
    let Some(path) = path.filter(|path| path.is_file()) else {
        context.output.note(
            "continuing without the sentence encoder; install it with `kgents encoder install`",
        );
        return None;
    };
    match Encoder::open(&path) {
        Ok(encoder) => Some(Arc::new(encoder)),
        Err(error) => {
            let why = error_chain(&error);
            context.output.note(&format!(
                "continuing without the sentence encoder, which failed to load: {why}; reinstall \
                 it with `kgents encoder install`"
            ));
            None
        }
    }
}

/// Loads the router of the mesh folder: its replacement, or else the built-in one.
fn router(mesh_dir: Option<&Path>, context: &Context) -> Result<kgents_engine::Router, Failure> {
    let router = up::router().map_err(|error| failed(&Error::Decider(error)))?;
    replacements::install_configured(router.replaceable(), mesh_dir, context)?;
    Ok(router)
}

const fn tier(tier: cli::Tier) -> Tier {
    match tier {
        cli::Tier::Full => Tier::Full,
        cli::Tier::Static => Tier::Static,
        cli::Tier::Search => Tier::Search,
    }
}

fn failed(error: &Error) -> Failure {
    let failure = Failure::new(Exit::Failed, error.code(), error_chain(error));
    match error.fix() {
        Some(fix) => failure.hint(fix),
        None => failure,
    }
}

/// Formats a fraction as a percentage, such as `95.4 %`.
fn share(share: f64) -> String {
    format!("{:.1} %", share * 100.0)
}

/// Formats a number with thousands separators.
fn count(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (resolve, digit) in digits.chars().enumerate() {
        if resolve > 0 && (digits.len() - resolve).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_evaluation::lines::FileError;

    #[test]
    fn a_file_error_has_its_fix_as_the_hint() {
        let file = Path::new("d.jsonl");
        let error = FileError::at(file, 3, "`query` is missing".into(), "add it");
        let failure = failed(&error.into());
        assert_eq!(
            (failure.code.as_str(), failure.exit),
            ("FILE", Exit::Failed)
        );
        assert_eq!(failure.message, "`d.jsonl` line 3: `query` is missing");
        assert_eq!(failure.hint.as_deref(), Some("add it"));
    }

    #[test]
    fn numbers_have_thousands_separators() {
        let counts = [0, 999, 1_000, 1_234_567].map(count);
        assert_eq!(counts, ["0", "999", "1,000", "1,234,567"]);
        assert_eq!(share(0.9537), "95.4 %");
    }
}
