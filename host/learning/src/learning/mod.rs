//! Learning: what do cards, operators and callers teach about who takes which
//! request?
//!
//! Reading order: `taught` and `feedback` (what people say), `rejections` and
//! `lesson` (that and the cards, as what is learnt from; how much of it counts is in
//! `voices` over `disputes`), `course` over `difference` (how, and whether it is good enough),
//! `training` over `judge` and `sentences`, `teacher` (whose thread does it, when the `bell`
//! rings), `whose` (the agents behind what was learnt); and `conversations`, which remembers
//! who answered whom.

mod bell;
pub mod course;
mod difference;
mod disputes;
pub mod feedback;
pub mod judge;
pub mod lesson;
pub mod rejections;
mod saying;
pub mod sentences;
pub mod taught;
pub mod teacher;
mod training;
mod voices;

pub use feedback::{Decided, Feedback, Given, Saying};
pub use kgents_learn::{Calibrated, Report, RouteReport, TierReport};
pub use taught::Taught;
pub use teacher::{Standing, State, Teacher};
