//! The arguments of `kgents tasks`.

use clap::{Args, Subcommand};

use kgents_config::values::Label;

/// `kgents tasks …`
#[derive(Debug, Subcommand)]
pub enum TasksCommand {
    /// List your tasks, newest first
    #[command(after_help = "Examples:\n  kgents tasks list --agent planner")]
    List(TaskListArgs),
    /// Show a task's state and its answer so far
    #[command(after_help = "Examples:\n  kgents tasks get 7f3a --output json")]
    Get(TaskArgs),
    /// Ask the agent to cancel a task
    #[command(after_help = "Examples:\n  kgents tasks cancel 7f3a")]
    Cancel(TaskArgs),
    /// Wait until a task ends or needs input, then print its answer
    ///
    /// Exits with 1 when the task failed, was rejected or was canceled.
    #[command(after_help = "Examples:\n  kgents tasks watch 7f3a")]
    Watch(TaskArgs),
    /// Reply to a task that needs input, and print the answer
    #[command(after_help = "Examples:\n  kgents tasks reply 7f3a \"40 EUR\"")]
    Reply {
        /// The task.
        #[command(flatten)]
        task: TaskArgs,
        /// The reply, with or without quotes; `-` reads it from stdin
        #[arg(required = true)]
        text: Vec<String>,
    },
}

/// `kgents tasks list`
#[derive(Debug, Args)]
pub struct TaskListArgs {
    /// List only this agent's tasks
    #[arg(long, value_name = "NAME")]
    pub agent: Option<Label>,
    /// Maximum number of tasks to list
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100))]
    pub limit: u32,
}

/// A task by its id.
#[derive(Debug, Args)]
pub struct TaskArgs {
    /// Task ID
    pub id: String,
    /// The task's agent; needed only if two agents issued the same ID
    #[arg(long, value_name = "NAME")]
    pub agent: Option<Label>,
}
