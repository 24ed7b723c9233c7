//! The arguments of `kgents router`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use kgents_types::caller::CallerName;

use kgents_config::values::{Example, Label};

use crate::{DeciderFile, decider};

/// `kgents router …`
#[derive(Debug, Subcommand)]
pub enum RouterCommand {
    /// Measure routing accuracy on labeled questions
    ///
    /// Each line of the file is {"query": "…", "route": "NAME"}; a null route marks an
    /// out-of-scope question. The routes are the agents of the running mesh (found through
    /// KGENTS_DATA or the user's data folder). With --train or --cards the routes come from
    /// that file, and no running mesh is needed.
    ///
    /// Reports top-1 accuracy before any threshold (accuracy), out-of-scope detection
    /// (oos_auroc, fpr95, and oos_f1 at a threshold that was not fitted on these questions),
    /// and expected calibration error (ece).
    #[command(
        after_help = "Examples:\n  kgents router eval --data questions.jsonl\n  kgents router eval --train train.jsonl --calibrate validation.jsonl --data test.jsonl --output json\n  kgents router eval --cards agents.jsonl --data questions.jsonl --tier search"
    )]
    Eval(EvalArgs),
    /// Find the confidence threshold that reaches a target precision
    ///
    /// Of the thresholds that reach the target, picks the one that accepts the most questions.
    /// Prints its coverage and the setting for mesh.yaml. Exits with 1 if no threshold reaches
    /// the target.
    #[command(
        after_help = "Examples:\n  kgents router fit --target-precision 0.95\n  kgents router fit --data questions.jsonl\n  kgents router fit --target-precision 0.99 --train train.jsonl --data validation.jsonl"
    )]
    Fit(FitArgs),
    /// Check agent cards for routing problems and suggest fixes
    ///
    /// Reports cards without examples, agents that are hard to distinguish, skills whose own
    /// examples are routed to another agent, and examples that match another card better.
    #[command(
        after_help = "Examples:\n  kgents router lint\n  kgents router lint --cards agents.jsonl --strict"
    )]
    Lint(LintArgs),
    /// Have a language model draft examples for agents that have few
    ///
    /// Prints RoutingExamples resources to review and save in routing/. Changes nothing.
    #[command(
        after_help = "Examples:\n  kgents router suggest --model gpt-4o-mini\n  kgents router suggest planner --model gpt-4o-mini"
    )]
    Suggest {
        /// The agent [default: each one with fewer than three examples on its card]
        agent: Option<Label>,
        /// The model's name, as configured under `providers` in mesh.yaml
        #[arg(long)]
        model: String,
    },
    /// Show the version and metrics of the running mesh's routing model
    ///
    /// The metrics come from cross-validation during the last full training run. Also lists the
    /// skills whose examples were misrouted most often, and reports if a newer model was
    /// rejected because it scored worse.
    #[command(after_help = "Examples:\n  kgents router model\n  kgents router model --output json")]
    Model,
    /// Mark a routing decision as right or wrong, or list feedback
    ///
    /// ID is the decision ID printed by `kgents route`, or the `kgents-event` header of any
    /// response. The router learns from feedback immediately, for all callers. Feedback is
    /// stored with the question text and its author until you undo it, which restores your
    /// previous feedback on the same question. Without arguments, lists your feedback, or with
    /// the permission `audit` everyone's.
    ///
    /// The mesh remembers the questions of the latest 4,096 decisions, each available only to
    /// the caller who asked. For other decisions, pass --text and --agent in place of the ID.
    #[command(
        after_help = "Examples:\n  kgents router feedback ID --right\n  kgents router feedback ID --wrong --should-be planner\n  kgents router feedback --text \"is my flight late?\" --agent weather --wrong\n  kgents router feedback\n  kgents router feedback ID --undo"
    )]
    Feedback(FeedbackArgs),
    /// Add training examples or counter-examples for an agent
    ///
    /// Writes the examples to routing/taught-AGENT.yaml in the running mesh's folder, and the
    /// mesh picks them up shortly afterwards. Edit that file to change or remove them.
    #[command(
        after_help = "Examples:\n  kgents router teach planner \"rent me a bike\" \"where can I get a scooter?\"\n  kgents router teach planner --not \"what did my last trip cost?\""
    )]
    Teach(TeachArgs),
    /// Replay past routing decisions against a candidate configuration
    ///
    /// The mesh keeps a week of routing decisions, without the question text. Replay routes
    /// them again with the candidate's thresholds, fallback, added or removed agents, policies
    /// or router component, and reports only the differences. Decisions that cannot be replayed
    /// are counted by reason, never guessed. Exits with 1 if none can be replayed.
    ///
    /// Works with or without a running mesh.
    #[command(
        after_help = "Examples:\n  kgents router replay --since 1d --with candidate.yaml\n  kgents router replay --decider router=router.wasm\n  kgents schema candidate"
    )]
    Replay(ReplayArgs),
    /// Erase a caller's question text from the routing history and from feedback
    ///
    /// Destroys the key that encrypts the history's text, and deletes the caller's feedback.
    /// An email address stands for its user under every identity provider, in any case, and for
    /// each login that has had it.
    #[command(
        after_help = "Examples:\n  kgents router forget ada@example.com\n  kgents router forget /agents/planner"
    )]
    Forget(ForgetArgs),
}

/// The routes to choose among.
#[derive(Clone, Debug, Args)]
pub struct RoutesArgs {
    /// Train on these labeled questions; their labels are the routes
    #[arg(long, value_name = "FILE", conflicts_with = "cards")]
    pub train: Option<PathBuf>,
    /// Route among these agents: JSON Lines of {"name": "…", "description": "…"}, with optional
    /// "skills" as in a card
    #[arg(long, value_name = "FILE")]
    pub cards: Option<PathBuf>,
    /// Fit calibration and thresholds on these labeled questions [default: cross-validation on
    /// the examples]
    #[arg(long, value_name = "FILE")]
    pub calibrate: Option<PathBuf>,
    /// Which models routing may use
    #[arg(long, value_enum, default_value_t, value_name = "TIER")]
    pub tier: Tier,
}

/// `kgents router eval`
#[derive(Debug, Args)]
pub struct EvalArgs {
    /// Labeled questions (JSON Lines)
    #[arg(long, value_name = "FILE")]
    pub data: PathBuf,
    /// The routes to choose among.
    #[command(flatten)]
    pub routes: RoutesArgs,
}

/// `kgents router fit`
#[derive(Debug, Args)]
pub struct FitArgs {
    /// Labeled questions that the mesh was not trained on [default: hold out a fifth of the
    /// examples]
    #[arg(long, value_name = "FILE")]
    pub data: Option<PathBuf>,
    /// Fraction of accepted questions that must be routed correctly, above 0 and below 1
    #[arg(long, default_value_t = 0.95, value_name = "SHARE", value_parser = precision)]
    pub target_precision: f64,
    /// The routes to choose among.
    #[command(flatten)]
    pub routes: RoutesArgs,
}

impl FitArgs {
    /// Returns the question file. If `--data` names a folder, it is the data folder instead.
    pub fn questions(&self) -> Option<&Path> {
        self.data.as_deref().filter(|path| !path.is_dir())
    }
}

/// `kgents router lint`
#[derive(Debug, Args)]
pub struct LintArgs {
    /// Lint these agents instead of the running mesh's: JSON Lines of {"name": "…",
    /// "description": "…"}, with optional "skills" as in a card
    #[arg(long, value_name = "FILE")]
    pub cards: Option<PathBuf>,
    /// Exit with 1 if there are any findings
    #[arg(long)]
    pub strict: bool,
}

/// `kgents router replay`
#[derive(Debug, Args)]
pub struct ReplayArgs {
    /// How much history to replay
    #[arg(long, default_value = "1d", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub since: Duration,
    /// Candidate configuration file (see `kgents schema candidate`)
    #[arg(long, value_name = "FILE", required_unless_present = "decider")]
    pub with: Option<PathBuf>,
    /// Candidate router component
    #[arg(long, value_name = "router=FILE", value_parser = decider::router)]
    pub decider: Option<DeciderFile>,
}

/// `kgents router forget`
#[derive(Debug, Args)]
pub struct ForgetArgs {
    /// A user's name or email address, a path such as /agents/planner, or a SPIFFE ID
    pub caller: CallerName,
}

/// `kgents router feedback`
#[derive(Debug, Args)]
#[command(group(clap::ArgGroup::new("verdict").args(["right", "wrong", "undo"]).requires("decision")))]
#[command(group(clap::ArgGroup::new("decision").args(["id", "text"]).multiple(true).requires("verdict")))]
pub struct FeedbackArgs {
    /// Decision ID; with --undo, the feedback ID
    #[arg(value_parser = decision_id)]
    pub id: Option<String>,
    /// The chosen agent was right
    #[arg(long)]
    pub right: bool,
    /// The chosen agent was wrong
    #[arg(long)]
    pub wrong: bool,
    /// Withdraw the feedback
    #[arg(long, requires = "id")]
    pub undo: bool,
    /// The agent that should have been chosen
    #[arg(long, value_name = "AGENT", requires = "wrong", conflicts_with_all = ["right", "undo"])]
    pub should_be: Option<String>,
    /// ID of the agent's skill that the question is about
    #[arg(
        long,
        value_name = "ID",
        requires = "decision",
        conflicts_with = "undo"
    )]
    pub skill: Option<String>,
    /// The question text, if the mesh no longer remembers the decision
    #[arg(long, conflicts_with = "undo")]
    pub text: Option<String>,
    /// The agent that was chosen, if the mesh no longer remembers the decision
    #[arg(long, requires = "decision", conflicts_with = "undo")]
    pub agent: Option<String>,
}

/// `kgents router teach`
#[derive(Debug, Args)]
pub struct TeachArgs {
    /// The agent's name in this mesh
    pub agent: Label,
    /// Example questions, each in quotes
    #[arg(required = true, value_name = "EXAMPLE")]
    pub examples: Vec<Example>,
    /// Add counter-examples: questions that must not be routed to this agent
    #[arg(long)]
    pub not: bool,
}

/// Which models routing may use
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Tier {
    /// The sentence encoder (or the mesh's `encoder`), the static encoder and keyword search.
    #[default]
    Full,
    /// The static encoder and keyword search: takes microseconds and needs no download.
    Static,
    /// Search only, as when there are no examples to train a classifier on.
    Search,
}

fn precision(text: &str) -> Result<f64, String> {
    match text.parse() {
        Ok(share) if share > 0.0 && share < 1.0 => Ok(share),
        _ => Err("must be a number above 0 and below 1, such as 0.95".to_owned()),
    }
}

fn decision_id(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    if !text.is_empty() && text.chars().all(is_allowed) {
        return Ok(text.to_owned());
    }
    Err("invalid decision ID; `kgents route TEXT --output json` prints one".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Cli, Command};
    use clap::Parser as _;

    fn parse(line: &str) -> Result<RouterCommand, String> {
        let words = std::iter::once("kgents").chain(line.split(' '));
        match Cli::try_parse_from(words) {
            Ok(Cli {
                command: Command::Router(command),
                ..
            }) => Ok(command),
            Ok(_) => Err("another command".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    #[test]
    fn the_defaults_are_the_full_tier_and_95_percent() {
        let Ok(RouterCommand::Fit(args)) = parse("router fit --data d.jsonl") else {
            panic!("not a fit");
        };
        assert_eq!(
            (args.target_precision, args.routes.tier),
            (0.95, Tier::Full)
        );
    }

    #[test]
    fn the_target_precision_is_between_0_and_1_exclusive() {
        for share in ["0", "1", "95", "-1", "NaN", "much"] {
            let error = parse(&format!("router fit --data d --target-precision={share}"));
            assert!(
                error.unwrap_err().contains("above 0 and below 1"),
                "{share}"
            );
        }
    }

    #[test]
    fn train_and_cards_exclude_each_other() {
        let error = parse("router eval --data d --train t --cards c").unwrap_err();
        assert!(error.contains("--cards"), "{error}");
        assert!(
            parse("router eval --train t")
                .unwrap_err()
                .contains("--data")
        );
        assert!(
            parse("router eval --data d --tier best")
                .unwrap_err()
                .contains("static")
        );
    }

    #[test]
    fn teach_needs_an_agent_and_an_example() {
        let Ok(RouterCommand::Teach(args)) = parse("router teach planner --not bike scooter")
        else {
            panic!("not teaching");
        };
        assert_eq!((args.agent.get(), args.examples.len()), ("planner", 2));
        assert!(args.not);
        for (wrong, expected) in [
            ("router teach planner", "EXAMPLE"),
            ("router teach planner ?!", "contains no words"),
            ("router teach Planner bike", "is not a valid name"),
        ] {
            assert!(parse(wrong).unwrap_err().contains(expected), "{wrong}");
        }
    }

    #[test]
    fn feedback_needs_one_decision_and_one_verdict() {
        let Ok(RouterCommand::Feedback(args)) = parse("router feedback e-1 --wrong --should-be b")
        else {
            panic!("not feedback");
        };
        assert_eq!(args.id.as_deref(), Some("e-1"));
        assert!(args.wrong && !args.right && !args.undo);
        for wrong in [
            "router feedback e-1",
            "router feedback --right",
            "router feedback e-1 --right --wrong",
            "router feedback e-1 --right --should-be b",
            "router feedback e-1 --undo --text x",
            "router feedback --text x",
            "router feedback a/b --right",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
        assert!(parse("router feedback").is_ok(), "lists");
        assert!(parse("router feedback --text x --agent a --wrong").is_ok());
    }
}
