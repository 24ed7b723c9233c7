//! Why a proposal cannot be reviewed, written or verified.

use std::io;
use std::path::PathBuf;

use kgents_directory::Status;
use kgents_proposals::{Kind, Target, WriteError};
use kgents_types::Failure;

use crate::context::sentence;

/// A failure of a [`super::MeshFolder`], whose implementation defines the type.
pub type FolderError = Box<dyn std::error::Error + Send + Sync>;

/// Tells the creator of a Proposal resource how to state her groups.
const GROUPS_HINT: &str = "; set `spec.groups` to your groups, as `kubectl auth whoami` shows them";

/// Its message and sources become the detail of a check, or a step in a proposal's history.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("this mesh runs without a mesh folder; create one with `kgents init`")]
    NoFolder,
    #[error("a namespace needs a mesh in Kubernetes")]
    NamespaceNeedsKubernetes,
    #[error("{0:?} needs a mesh in Kubernetes")]
    KindNeedsKubernetes(Kind),
    #[error("only a Policy has tests, and they belong in `tests`")]
    MisplacedTests,
    #[error("policies in Kubernetes have no tests")]
    TestsInKubernetes,
    #[error("the content is about `{content}`, but the target is `{target}`")]
    OtherName { content: String, target: String },
    /// The findings of a parser, a compiler or the tests of policies.
    #[error("{}", .0.join("; "))]
    Mistakes(Vec<String>),
    #[error("fix the cards of the mesh folder first")]
    InvalidCards(#[source] Box<Self>),
    #[error(
        "`{name}` {origin}, and a rollback could not restore that; change it there, or first \
         define it in {own_place}"
    )]
    DefinedElsewhere {
        name: String,
        origin: String,
        own_place: String,
    },
    #[error(
        "`{}` defines `{name}`, but a proposal needs {target} alone in `{}`",
        file.display(),
        own_file.display()
    )]
    SharedFile {
        file: PathBuf,
        name: String,
        target: Box<Target>,
        own_file: PathBuf,
    },
    #[error("cannot write `{}`", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("cannot update `{}`", path.display())]
    Refresh { path: PathBuf, source: FolderError },
    #[error("cannot judge the effect of the change")]
    Effect(#[source] kgents_engine::Error),
    #[error("cannot copy the mesh folder")]
    CopyFolder(#[source] io::Error),
    #[error("`{0}` was not registered; see the mesh's log")]
    NotRegistered(String),
    #[error("`{name}` is {}: {reason}", status.name())]
    Unhealthy {
        name: String,
        status: Status,
        reason: String,
    },
    #[error("proposals are off in `{0}`; add it to the chart's `proposals.namespaces`")]
    NamespaceOff(String),
    #[error("the target must be in the Proposal's namespace")]
    OtherNamespace,
    #[error("{0} needs an existing Deployment, and content")]
    NoDeployment(Target),
    #[error("the content must be a number of pods")]
    NotPodCount,
    #[error("the Deployment has no such field")]
    NoSuchField,
    #[error("{target} was not ready within {seconds} s")]
    NotReady { target: Target, seconds: u64 },
    /// The resource's controller has refused it, with this message.
    #[error("{0}")]
    Condition(String),
    #[error("the policies depend on groups{GROUPS_HINT}")]
    UnknownGroups,
    #[error("the policy `{policy}` forbids it{}", if *has_groups { "" } else { GROUPS_HINT })]
    Forbidden { policy: String, has_groups: bool },
    /// The mesh refuses the content or the proposal. The message includes the hint.
    #[error("{}", sentence(.0))]
    Refused(Failure),
    #[error(transparent)]
    Failed(#[from] Failure),
    #[error(transparent)]
    Folder(FolderError),
    #[error(transparent)]
    Config(#[from] kgents_config::Problems),
    #[error(transparent)]
    Proposer(#[from] kgents_types::caller::Error),
    #[error(transparent)]
    Kubernetes(#[from] kgents_kubernetes_api::Error),
    #[error(transparent)]
    Decider(#[from] kgents_engine::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl Error {
    pub fn mistakes<T: ToString>(mistakes: impl IntoIterator<Item = T>) -> Self {
        Self::Mistakes(
            mistakes
                .into_iter()
                .map(|mistake| mistake.to_string())
                .collect(),
        )
    }
}

impl From<Error> for WriteError {
    fn from(error: Error) -> Self {
        Self::Failed(error.into())
    }
}
