//! The router: chooses the agent for a request.
//!
//! It takes evidence and returns a decision, or names the stage whose evidence it still needs.
//! Pure, with no imports: no clock, network or randomness, so the same arguments give the same
//! result on every machine. It never fails: invalid input ends in a visible fallback.
//!
//! Reading order: [`question`] (inputs and outputs), [`context`], [`decide`] (the cascade), [`exact`],
//! [`stages`], [`conversation`], [`excerpt`] (pasted text), [`search`] with [`features`] and
//! [`calibration`]; the classifier in [`model`], [`rank`], [`classify`], `equivalence`, `confidence` and
//! `neighbours`; [`fast_path`] (classifier and cascade in one call); [`reason`] (explanations);
//! [`locality`] (other clusters); [`copies`]; [`steer`] (failures and pheromones);
//! [`weighing`] (names in a search); [`doubts`] (evidence to leave out); [`teaching`], [`topics`] and
//! [`author_weights`] (examples); [`votes`] (rejections);
//! [`builtin`] (keyword rules); numeric support in `quantized`, `softmax`, `top_k` and
//! [`sort`]; `allocator`.
//!
//! Design:
//! - A question is ranked, scored and decided in one call, and policy is checked afterwards.
//!   Entering the component three times would cost more than the work.
//! - The search cannot overrule the classifier for an agent that was trained from examples.
//! - The best scores are found by counting against a floor, and e^x uses integers (exact to
//!   1e-4). Branches on scores are unpredictable, and each float result is checked for NaN.

#[cfg(any(target_family = "wasm", test))]
mod allocator;
pub mod author_weights;
pub mod builtin;
pub mod calibration;
pub mod classify;
mod confidence;
pub mod context;
pub mod conversation;
pub mod copies;
pub mod decide;
pub mod doubts;
mod equivalence;
pub mod exact;
pub mod excerpt;
pub mod fast_path;
pub mod features;
pub mod locality;
pub mod mesh_question;
pub mod model;
#[path = "../../model_name.rs"]
mod model_name;
mod neighbours;
mod quantized;
pub mod question;
pub mod rank;
pub mod reason;
pub mod search;
mod softmax;
pub mod sort;
pub mod stages;
pub mod steer;
pub mod teaching;
mod ties;
mod top_k;
pub mod topics;
#[path = "../../typo.rs"]
mod typo;
pub mod votes;
pub mod weighing;

#[cfg(target_family = "wasm")]
mod component;

pub use decide::{decide, decide_in_context, decide_turn};
