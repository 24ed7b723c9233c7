//! Offline evaluation of routing. Labelled questions go through the mesh's own pipeline (exact
//! names, classifier, search, router) over agents that need not be running.
//!
//! In reading order:
//! - [`lines`] and [`fleet`]: input files, and the directory built from them;
//! - [`trial`], with [`clock`] and [`allow_all`]: routing one question;
//! - [`figures`] with [`conversations`], [`fit`](mod@fit) and [`lint`](mod@lint): metrics, threshold fitting and card
//!   checks;
//! - [`replay`] and [`reflex_replay`]: history replayed under other settings, or through a
//!   reflex.
//!
//! INVARIANT: this crate has no routing logic of its own. Every figure comes from the mesh's
//! routing, registry and model.

pub mod allow_all;
pub mod clock;
pub mod conversations;
pub mod error;
pub mod figures;
pub mod fit;
pub mod fleet;
pub mod lines;
pub mod lint;
mod progress;
pub mod reflex_replay;
pub mod replay;
pub mod trial;
mod vector;

pub use allow_all::AllowAll;
pub use error::Error;
pub use figures::{Evaluation, evaluate};
pub use fit::{Fit, fit};
pub use fleet::Fleet;
pub use kgents_classifier_training::LINES_MAX;
pub use lint::{Finding, Lint, lint};
pub use progress::{ProgressSink, Step};
pub use trial::{Plan, Tier, TrainingInput, Trial};
