//! How well are questions routed? Labelled questions take the way that the mesh's
//! own take (names, what was learnt, search, the router's decision), among agents
//! that need not exist, and what became of them is told in figures.
//!
//! In reading order: [`lines`] (files of questions and agents), [`fleet`] (agents
//! made into a directory by the mesh's registry), `learn` (what they teach),
//! [`trial`] (the mesh's routing over them, [`clock`] and [`everybody`] around it), then
//! what is told of many questions: [`figures`], [`fit`], [`lint`] over `likeness`,
//! `misplaced` and `names`; and of the past: [`replay`] (what would have become of its questions) and
//! [`rehearsal`] (what a reflex would have done).
//!
//! Invariant: nothing here decides or gathers evidence. A figure is of the routing,
//! the registry and the model of the mesh, or it is not worth knowing.

pub mod allow_all;
pub mod clock;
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

pub use allow_all::Everybody;
pub use error::Error;
pub use figures::{Evaluation, evaluate};
pub use fit::{Fit, fit};
pub use fleet::Fleet;
pub use kgents_learn::LINES_MAX;
pub use lint::{Finding, Lint, lint};
pub use progress::{Step, Told};
pub use trial::{Plan, Said, Tier, Trial};
