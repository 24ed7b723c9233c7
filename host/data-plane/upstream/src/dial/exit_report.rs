//! Reports why the program of an MCP server is not running.

use super::launch::LastOutput;
use super::process_group::ExitWatch;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use futures_util::stream::{self, BoxStream, StreamExt as _};
use kgents_mcp::Fault;
use kgents_mcp::message::Message;
use kgents_types::{Cause, Failure, FailureKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long after the end of its output a program's exit status and last lines may take.
const EXIT_WAIT: Duration = Duration::from_millis(500);
/// How often the exit status is checked meanwhile.
const EXIT_POLL: Duration = Duration::from_millis(5);

/// Resolves to the failure of a program's calls. Await it only once the program's output has ended.
pub(super) type ExitReport = Shared<BoxFuture<'static, Failure>>;

/// The report of a process. The sender of `stderr_end` is dropped at the end of its standard error.
pub(super) fn of_process(
    name: String,
    exit: ExitWatch,
    stderr_end: oneshot::Receiver<()>,
    output: Arc<LastOutput>,
) -> ExitReport {
    let report = async move {
        let exiting = async {
            let _ = stderr_end.await;
            while exit.describe().is_none() {
                tokio::time::sleep(EXIT_POLL).await;
            }
        };
        let _ = tokio::time::timeout(EXIT_WAIT, exiting).await;
        let how = exit
            .describe()
            .unwrap_or_else(|| "stopped responding".to_owned());
        not_running(&name, &format!("its program {how}"), Cause::ProgramExited)
            .with_detail(&output.tail())
    };
    report.boxed().shared()
}

/// The failure of a server whose program is not running. `why` holds no path or output.
pub(super) fn not_running(name: &str, why: &str, cause: Cause) -> Failure {
    let message = format!("`{name}` is not running: {why}");
    Failure::new(FailureKind::Unreachable, message)
        .hint(format!(
            "an operator sees the reason with `kgents agents show {name}`"
        ))
        .caused_by(cause)
}

/// Ends the messages of a request with the report, if the program has gone before its response.
pub(super) fn unless_answered(
    messages: BoxStream<'static, Result<Message, Fault>>,
    report: ExitReport,
) -> BoxStream<'static, Result<Message, Fault>> {
    let next = |(mut messages, report): (BoxStream<'static, _>, Option<ExitReport>)| async move {
        let Some(message) = messages.next().await else {
            let fault = Fault::unreachable(report?.await);
            return Some((Err(fault), (stream::empty().boxed(), None)));
        };
        let is_answered = matches!(message, Ok(Message::Response { .. }));
        Some((message, (messages, report.filter(|_| !is_answered))))
    };
    stream::unfold((messages, Some(report)), next).boxed()
}
