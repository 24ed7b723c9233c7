//! Evaluation errors.

use crate::lines::FileError;

/// An evaluation or replay failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An input file is invalid.
    #[error(transparent)]
    File(#[from] FileError),
    /// There are no agents.
    #[error("there are no agents to route to")]
    NoAgents,
    /// A line of an input file does not make a valid card.
    #[error("cannot build a card for `{name}`: {problem}")]
    Card {
        /// Name of the agent.
        name: String,
        /// What is wrong.
        problem: String,
    },
    /// The temporary directory cannot be created.
    #[error("cannot create a temporary directory: {0}")]
    Folder(#[source] std::io::Error),
    /// The temporary registry's store failed.
    #[error("cannot build a registry from the agents")]
    Registry(#[from] kgents_records::store::Error),
    /// Training failed.
    #[error("training failed: {0}")]
    Learn(#[from] kgents_classifier_training::Error),
    /// The router decider rejected the model.
    #[error("the router rejected the trained model: {0}")]
    Model(#[from] kgents_engine::LoadModelError),
    /// A decider failed.
    #[error("the router failed: {0}")]
    Decider(#[from] kgents_engine::Error),
    /// The decision history cannot be read.
    #[error("cannot read history: {0}")]
    History(#[source] std::io::Error),
    /// The reflex's trigger has `calls`.
    #[error(
        "a rule whose trigger has `calls` cannot be replayed, because the history has no tool \
         arguments, model calls or responses; deploy it with `mode: audit` to see what it would do"
    )]
    CallReflex,
    /// The policies cannot be loaded.
    #[error("cannot load the active policies")]
    NoPolicies,
    /// Routing is degraded, for example without its encoder, so figures would be misleading.
    #[error("cannot route questions the way the mesh does: {0}")]
    Less(String),
    /// The routing pipeline failed.
    #[error("cannot route a question: {0}")]
    Routing(#[from] kgents_types::Failure),
}

impl Error {
    /// Stable name.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::File(_) => "FILE",
            Self::NoAgents => "NO_AGENTS",
            Self::Card { .. } => "CARD",
            Self::Folder(_) => "FOLDER",
            Self::Registry(_) => "REGISTRY",
            Self::Learn(_) => "LEARN",
            Self::Model(_) => "MODEL",
            Self::Less(_) => "ENCODER",
            Self::NoPolicies => "POLICIES",
            Self::CallReflex => "REFLEX_REPLAY",
            Self::History(_) => "HISTORY",
            Self::Decider(_) | Self::Routing(_) => "ROUTER",
        }
    }

    /// Returns a hint for the user, if there is one.
    pub fn fix(&self) -> Option<&str> {
        match self {
            Self::File(error) => Some(&error.fix),
            Self::NoAgents => {
                Some("register one with `kgents agents add URL`, or pass --train or --cards")
            }
            Self::Folder(_) | Self::Registry(_) => {
                Some("set TMPDIR to a directory with free space")
            }
            Self::Less(_) => Some(
                "start the service that `encoder` in mesh.yaml names, or correct the \
                     setting; run `kgents check`",
            ),
            Self::Learn(kgents_classifier_training::Error::Calibration { .. }) => {
                Some("--calibrate needs both lines with a route and lines with a null route")
            }
            _ => None,
        }
    }
}
