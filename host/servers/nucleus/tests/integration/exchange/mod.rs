//! The exchange over fake identity, policy and agents, with the real audit log on a simulated disk.
//! Every interaction must be recorded once, and its reservation settled.
//!
//! Reading order: `fakes`, `world` (a mesh over them), `calls`, `cancelled`, `late`, `streams`, `disk`,
//! `tasks`, `lists`, `push`, `hidden`, `own`, `changes`, `feedback`, `reflexes`, `described`, `spans`,
//! `admission`.

mod admission;
mod calls;
mod cancelled;
mod changes;
mod described;
mod disk;
mod fakes;
mod feedback;
mod hidden;
mod late;
mod lists;
mod own;
mod push;
mod reauthorize;
mod reflexes;
mod spans;
mod streams;
mod tasks;
mod world;
