//! The exchange over fake ports (who calls, what policies say, what agents
//! answer) and over the true trail on a simulated disk: whatever happens to an
//! interaction, the trail tells of it once, and what was set aside is settled.
//!
//! Reading order: `fakes`, `world` (a mesh over them), `calls`, `cancelled`, `late`, `streams`, `disk`,
//! `tasks`, `lists`, `push`, `hidden`, `own`, `changes`, `feedback`, `reflexes`, `described`.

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
mod streams;
mod tasks;
mod world;
