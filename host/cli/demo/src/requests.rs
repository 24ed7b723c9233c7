//! Steps that send a request and check the routing decision and the response.

use std::time::Instant;

use kgents_types::FailureKind;
use kgents_types::audit::RoutingMethod;
use serde_json::json;

use super::commands::eventually;
use super::reporter::{Outcome, Reporter, Step, ensure, milliseconds};
use kgents_agent_commands::ask::StreamPrinter;
use kgents_agent_commands::route::{Route, explanation};
use kgents_cli_base::client::{Answer, Error, Head, Mesh, Message, MessageId, exit_of};
use kgents_cli_base::clock;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::{Content, attribution, content_of};

/// How often a routed question is sent before it must hit the route cache. The mesh is still
/// training on the new cards, and each new model clears the cache.
const ATTEMPTS_MAX: usize = 3;

/// A user of the demo's mesh.
#[derive(Clone, Copy)]
pub struct Caller<'a> {
    /// The text before each of the user's commands.
    pub prompt: &'a str,
    /// A client with the user's identity.
    pub mesh: &'a Mesh,
}

/// The refusal that a step expects. JSON-RPC uses status 200 for errors about the request
/// itself, as opposed to authentication or authorization.
pub struct ExpectedRefusal {
    /// The HTTP status.
    pub status: u16,
    /// The error code.
    pub reason: FailureKind,
}

/// A message to an agent by its name.
pub struct DirectCall<'a> {
    /// The step's title.
    pub title: &'static str,
    /// The user who sends the message.
    pub caller: Caller<'a>,
    /// The agent.
    pub agent: &'a str,
    /// The message.
    pub text: &'a str,
    /// Whether to stream the response.
    pub stream: bool,
}

/// A question that the mesh routes to an agent.
pub struct RoutedRequest {
    /// The step's title.
    pub title: &'static str,
    /// The question.
    pub text: &'static str,
    /// The agent that must answer.
    pub agent: &'static str,
    /// Text that the answer must contain.
    pub expected: &'static str,
    /// Whether keyword search alone may miss the agent.
    pub needs_model: bool,
}

/// Calls an agent, and checks that its answer contains all of `expected`.
pub async fn call(reporter: &mut Reporter, request: &DirectCall<'_>, expected: &[&str]) {
    let mut step = reporter.begin(request.title);
    let stream = if request.stream { "--stream " } else { "" };
    let Caller { prompt, mesh } = request.caller;
    reporter.command(
        &mut step,
        format!(
            "{prompt} call {stream}{} \"{}\"",
            request.agent, request.text
        ),
    );
    let response = if request.stream {
        send_streaming(reporter, &mut step, request).await
    } else {
        send(reporter, &mut step, mesh, Some(request.agent), request.text).await
    };
    let outcome = response.map_err(message).and_then(|(head, content)| {
        expect_agent(&head, request.agent)?;
        ensure(!content.is_failed(), || {
            format!("the agent failed: `{}`", content.text)
        })?;
        expect_text(&content.text, expected)
    });
    reporter.end(step, outcome);
}

/// Routes a question, then sends it, and checks that the cached decision is reused.
pub async fn ask(
    reporter: &mut Reporter,
    caller: Caller<'_>,
    request: &RoutedRequest,
    has_model: bool,
) {
    let mut step = reporter.begin(request.title);
    let outcome = route_and_send(reporter, &mut step, caller, request, has_model).await;
    reporter.end(step, outcome);
}

async fn route_and_send(
    reporter: &Reporter,
    step: &mut Step,
    Caller { prompt, mesh }: Caller<'_>,
    request: &RoutedRequest,
    has_model: bool,
) -> Outcome {
    if has_model {
        until_embedded(mesh).await?;
    }
    reporter.command(step, format!("{prompt} route \"{}\"", request.text));
    let route = route(reporter, mesh, request.text).await.map_err(message)?;
    let found = route.agent().map(str::to_owned);
    step.decision = Some(route);
    let Some(found) = found else {
        reporter.print(
            &reporter
                .style()
                .dim("no card has these keywords; routing by meaning would find the agent"),
        );
        return ensure(request.needs_model && !has_model, || {
            format!("expected a route to {}, found none", request.agent)
        });
    };
    ensure(found == request.agent, || {
        format!("expected a route to {}, found {found}", request.agent)
    })?;
    for _ in 0..ATTEMPTS_MAX {
        reporter.command(step, format!("{prompt} ask \"{}\"", request.text));
        let (head, content) = send(reporter, step, mesh, None, request.text)
            .await
            .map_err(message)?;
        expect_agent(&head, request.agent)?;
        expect_text(&content.text, &[request.expected])?;
        if head.method.as_deref().map(RoutingMethod::from) == Some(RoutingMethod::Cache) {
            return Ok(());
        }
        let note = "not from the cache, which is cleared when the mesh finishes training";
        reporter.print(&reporter.style().dim(note));
    }
    Err(format!("no cache hit in {ATTEMPTS_MAX} attempts"))
}

/// The mesh embeds cards in the background after its start, and finds them by keywords until then.
async fn until_embedded(mesh: &Mesh) -> Outcome {
    eventually(async || {
        let metrics = mesh.admin("/metrics").await.map_err(message)?;
        let is_done = metrics.contains("\nkgents_agents_without_vectors 0\n");
        ensure(is_done, || {
            "the agents' cards are not embedded yet".to_owned()
        })
    })
    .await
}

/// Checks that a question with no matching agent is refused.
pub async fn unroutable(reporter: &mut Reporter, Caller { prompt, mesh }: Caller<'_>, text: &str) {
    let mut step = reporter.begin("A request that matches no agent is refused");
    reporter.command(&mut step, format!("{prompt} route \"{text}\""));
    let outcome = match route(reporter, mesh, text).await {
        Ok(route) => {
            let outcome = ensure(route.agent().is_none() && route.is_fallback(), || {
                format!("expected no route, found {:?}", route.agent())
            });
            step.decision = Some(route);
            outcome
        }
        Err(error) => Err(message(error)),
    };
    reporter.command(&mut step, format!("{prompt} ask \"{text}\""));
    let refused = refused(
        reporter,
        &mut step,
        mesh,
        None,
        text,
        ExpectedRefusal {
            status: 200,
            reason: FailureKind::NobodyFound,
        },
    )
    .await;
    reporter.end(step, outcome.and(refused));
}

/// Sends a message, and checks that the mesh refuses it as expected.
pub async fn refused(
    reporter: &Reporter,
    step: &mut Step,
    mesh: &Mesh,
    agent: Option<&str>,
    text: &str,
    ExpectedRefusal { status, reason }: ExpectedRefusal,
) -> Outcome {
    let refusal = match mesh.send(agent, &new_message(text, false)).await {
        Err(Error::Refused(refusal)) => refusal,
        Err(error) => return Err(message(error)),
        Ok(answer) => {
            let content = content_of(&answer.result).text;
            return Err(format!("expected a refusal, got `{content}`"));
        }
    };
    let style = reporter.style();
    let exit = exit_of(&refusal).code();
    reporter.print(&format!(
        "{} {} {}",
        style.yellow("refused:"),
        kgents_cli_base::output::safe(&refusal.message),
        style.dim(&format!(
            "({}, HTTP {}, exit code {exit})",
            refusal.reason, refusal.status
        )),
    ));
    let is_expected = refusal.kind() == Some(reason) && refusal.status == status;
    let actual = format!("{} with HTTP {}", refusal.reason, refusal.status);
    step.refusal = Some(Failure::from(Error::Refused(refusal)));
    ensure(is_expected, || {
        format!(
            "expected {} with HTTP {status}, got {actual}",
            reason.code()
        )
    })
}

/// Prints and returns the routing decision for a question.
pub async fn route(reporter: &Reporter, mesh: &Mesh, text: &str) -> Result<Route, Error> {
    let body = json!({ "text": text }).to_string().into_bytes();
    let started = Instant::now();
    let route: Route = mesh.post("/v1/route", body).await?;
    let took_ms = milliseconds(started.elapsed());
    reporter.print(&explanation(&route, reporter.style()));
    reporter.print(&reporter.style().dim(&format!("routed in {took_ms:.1} ms")));
    Ok(route)
}

/// Sends a message, and prints and records the response.
pub async fn send(
    reporter: &Reporter,
    step: &mut Step,
    mesh: &Mesh,
    agent: Option<&str>,
    text: &str,
) -> Result<(Head, Content), Error> {
    let started = Instant::now();
    let Answer { head, result } = mesh.send(agent, &new_message(text, false)).await?;
    let took_ms = milliseconds(started.elapsed());
    let content = content_of(&result);
    reporter.print(content.text.trim_end());
    print_attribution(reporter, &head, &content, took_ms);
    step.answer = Some(content.text.clone());
    step.head = Some(head.clone());
    Ok((head, content))
}

async fn send_streaming(
    reporter: &Reporter,
    step: &mut Step,
    request: &DirectCall<'_>,
) -> Result<(Head, Content), Error> {
    let started = Instant::now();
    let mut stream = request
        .caller
        .mesh
        .stream(Some(request.agent), &new_message(request.text, true))
        .await?;
    let head = stream.head.clone();
    let mut printer = StreamPrinter::default();
    let mut combined = Content::default();
    while let Some(event) = stream.next().await? {
        let content = content_of(&event);
        let begins_line = !printer.is_mid_line();
        let piece = printer.piece(&event, &content.text);
        reporter.print_part(&piece, begins_line && !piece.is_empty());
        combined.text.push_str(&piece);
        combined.state = content.state.or(combined.state);
        combined.task = content.task.or(combined.task);
    }
    reporter.show(printer.gap());
    print_attribution(reporter, &head, &combined, milliseconds(started.elapsed()));
    step.answer = Some(combined.text.clone());
    step.head = Some(head.clone());
    Ok((head, combined))
}

fn print_attribution(reporter: &Reporter, head: &Head, content: &Content, took_ms: f64) {
    let style = reporter.style();
    let source = attribution(head, content, style);
    reporter.print(&format!(
        "{source} {}",
        style.dim(&format!("· answered in {took_ms:.1} ms"))
    ));
}

/// Builds a text message with a new id.
pub fn new_message(text: &str, stream: bool) -> Message<'_> {
    use std::sync::atomic::{AtomicU32, Ordering};
    static SENT: AtomicU32 = AtomicU32::new(0);
    let number = SENT.fetch_add(1, Ordering::Relaxed);
    Message {
        text,
        data: None,
        reply_to: None,
        id: MessageId::new(clock::now_ms(), std::process::id(), number),
        stream,
    }
}

/// Checks which agent answered.
pub fn expect_agent(head: &Head, agent: &str) -> Outcome {
    ensure(head.agent.as_deref() == Some(agent), || {
        format!(
            "expected a response from {agent}, got one from {:?}",
            head.agent
        )
    })
}

/// Checks that `text` contains all of `expected`.
pub fn expect_text(text: &str, expected: &[&str]) -> Outcome {
    let missing = expected.iter().find(|part| !text.contains(**part));
    match missing {
        None => Ok(()),
        Some(part) => Err(format!("expected `{part}` in the response `{text}`")),
    }
}

/// The error as a command would print it.
pub fn message(error: Error) -> String {
    Failure::from(error).message
}
