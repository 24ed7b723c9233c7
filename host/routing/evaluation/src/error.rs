//! Evaluation errors.

use crate::lines::FileError;

/// Questions cannot be measured.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file is not as it must be.
    #[error(transparent)]
    File(#[from] FileError),
    /// There is nobody to choose.
    #[error("there are no agents to route to")]
    NoAgents,
    /// A card that stands for a line.
    #[error("cannot build a card for `{name}`: {problem}")]
    Card {
        /// Name of the agent.
        name: String,
        /// What is wrong.
        problem: String,
    },
    /// The folder for what is only needed meanwhile.
    #[error("cannot create a temporary directory: {0}")]
    Folder(#[source] std::io::Error),
    /// The registry's store.
    #[error("cannot build a registry from the agents")]
    Registry(#[from] kgents_store::store::Error),
    /// The model.
    #[error("training failed: {0}")]
    Learn(#[from] kgents_classifier_training::Error),
    /// The decider does not take the model.
    #[error("the router rejected the trained model: {0}")]
    Model(#[from] kgents_engine::LoadModelError),
    /// The decider.
    #[error("cannot load the router: {0}")]
    Decider(#[from] kgents_engine::Error),
    /// What is kept of the past.
    #[error("cannot read history: {0}")]
    History(#[source] std::io::Error),
    /// Nobody can be asked who may do what.
    #[error("cannot load the active policies")]
    NoPolicies,
    /// Something that the mesh decides by does not answer. Figures without it would be
    /// another mesh's.
    #[error("cannot route questions the way the mesh does: {0}")]
    Less(String),
    /// The mesh's routing.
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
            Self::History(_) => "HISTORY",
            Self::Decider(_) | Self::Routing(_) => "ROUTER",
        }
    }

    /// What to do about it, where we know.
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
