//! Steps that send a request and check the routing decision and the response.

use std::time::Instant;

use serde_json::json;

use super::reporter::{Outcome, Reporter, Step, ensure, milliseconds};
use kgents_cli_base::client::{Answer, Error, Head, Mesh, Message, MessageId, exit_of};
use kgents_cli_base::clock;
use kgents_cli_base::exit::Failure;
use kgents_cli_base::output::{Said, attribution, said};
use kgents_core_commands::ask::Printed;
use kgents_core_commands::route::{Route, explanation};

/// How often a question that was decided is asked, until it comes from the cache. The mesh is
/// still learning the new cards, and each model that comes into force forgets what was decided.
const ATTEMPTS_MAX: usize = 3;

/// Who calls: how a line that they type begins, and the mesh as they see it.
pub type Caller<'a> = (&'a str, &'a Mesh);

/// A message to an agent by its name.
pub struct DirectCall<'a> {
    /// The step's title.
    pub title: &'static str,
    /// Who calls.
    pub caller: Caller<'a>,
    /// The agent.
    pub agent: &'a str,
    /// The message.
    pub text: &'a str,
    /// Whether the answer is taken event by event.
    pub stream: bool,
}

/// A question to whoever fits.
pub struct RoutedRequest {
    /// The step's title.
    pub title: &'static str,
    /// The question.
    pub text: &'static str,
    /// Who shall answer it.
    pub agent: &'static str,
    /// What the answer shall hold.
    pub expected: &'static str,
    /// Whether words alone may not find the agent.
    pub needs_model: bool,
}

/// Calls an agent; what it says shall hold all of `expected`.
pub async fn call(reporter: &mut Reporter, plain: &DirectCall<'_>, expected: &[&str]) {
    let mut step = reporter.begin(plain.title);
    let stream = if plain.stream { "--stream " } else { "" };
    let (prompt, mesh) = plain.caller;
    reporter.command(
        &mut step,
        format!("{prompt} call {stream}{} \"{}\"", plain.agent, plain.text),
    );
    let heard = if plain.stream {
        listen(reporter, &mut step, plain).await
    } else {
        send(reporter, &mut step, mesh, Some(plain.agent), plain.text).await
    };
    let outcome = heard.map_err(message).and_then(|(head, said)| {
        expect_agent(&head, plain.agent)?;
        ensure(!said.is_failed(), || {
            format!("the agent failed: `{}`", said.text)
        })?;
        expect_text(&said.text, expected)
    });
    reporter.end(step, outcome);
}

/// Decides a question, then asks it: the decision is the same, and remembered.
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
    (prompt, mesh): Caller<'_>,
    request: &RoutedRequest,
    has_model: bool,
) -> Outcome {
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
        let (head, said) = send(reporter, step, mesh, None, request.text)
            .await
            .map_err(message)?;
        expect_agent(&head, request.agent)?;
        expect_text(&said.text, &[request.expected])?;
        if head.method.as_deref() == Some("cache") {
            return Ok(());
        }
        let anew = "not from the cache, which is cleared when the mesh finishes training";
        reporter.print(&reporter.style().dim(anew));
    }
    Err(format!("no cache hit in {ATTEMPTS_MAX} attempts"))
}

/// A question that nobody here answers is told as that, and nobody is called.
pub async fn unroutable(reporter: &mut Reporter, (prompt, mesh): Caller<'_>, text: &str) {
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
        (mesh, None),
        text,
        (200, "NOBODY_FOUND"),
    )
    .await;
    reporter.end(step, outcome.and(refused));
}

/// Sends what shall be refused with this status and reason. JSON-RPC answers
/// with 200 what is about the request and not about who may.
pub async fn refused(
    reporter: &Reporter,
    step: &mut Step,
    (mesh, agent): (&Mesh, Option<&str>),
    text: &str,
    (status, reason): (u16, &str),
) -> Outcome {
    let refusal = match mesh.send(agent, &words(text, false)).await {
        Err(Error::Refused(refusal)) => refusal,
        Err(error) => return Err(message(error)),
        Ok(answer) => {
            let said = said(&answer.result).text;
            return Err(format!("expected a refusal, got `{said}`"));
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
    let is_expected = refusal.reason == reason && refusal.status == status;
    let came = format!("{} with HTTP {}", refusal.reason, refusal.status);
    step.refusal = Some(Failure::from(Error::Refused(refusal)));
    ensure(is_expected, || {
        format!("expected {reason} with HTTP {status}, got {came}")
    })
}

async fn route(reporter: &Reporter, mesh: &Mesh, text: &str) -> Result<Route, Error> {
    let body = json!({ "text": text }).to_string().into_bytes();
    let asked = Instant::now();
    let route: Route = mesh.post("/v1/route", body).await?;
    let took_ms = milliseconds(asked.elapsed());
    reporter.print(&explanation(&route, reporter.style()));
    reporter.print(&reporter.style().dim(&format!("routed in {took_ms:.1} ms")));
    Ok(route)
}

async fn send(
    reporter: &Reporter,
    step: &mut Step,
    mesh: &Mesh,
    agent: Option<&str>,
    text: &str,
) -> Result<(Head, Said), Error> {
    let asked = Instant::now();
    let Answer { head, result } = mesh.send(agent, &words(text, false)).await?;
    let took_ms = milliseconds(asked.elapsed());
    let said = said(&result);
    reporter.print(said.text.trim_end());
    print_attribution(reporter, &head, &said, took_ms);
    step.answer = Some(said.text.clone());
    step.head = Some(head.clone());
    Ok((head, said))
}

async fn listen(
    reporter: &Reporter,
    step: &mut Step,
    plain: &DirectCall<'_>,
) -> Result<(Head, Said), Error> {
    let asked = Instant::now();
    let mut stream = plain
        .caller
        .1
        .stream(Some(plain.agent), &words(plain.text, true))
        .await?;
    let head = stream.head.clone();
    let mut printed = Printed::default();
    let mut whole = Said::default();
    while let Some(event) = stream.next().await? {
        let said = said(&event);
        let begins_line = !printed.is_mid_line();
        let piece = printed.piece(&event, &said.text);
        reporter.print_part(&piece, begins_line && !piece.is_empty());
        whole.text.push_str(&piece);
        whole.state = said.state.or(whole.state);
        whole.task = said.task.or(whole.task);
    }
    reporter.show(printed.gap());
    print_attribution(reporter, &head, &whole, milliseconds(asked.elapsed()));
    step.answer = Some(whole.text.clone());
    step.head = Some(head.clone());
    Ok((head, whole))
}

fn print_attribution(reporter: &Reporter, head: &Head, said: &Said, took_ms: f64) {
    let style = reporter.style();
    let who = attribution(head, said, style);
    reporter.print(&format!(
        "{who} {}",
        style.dim(&format!("· answered in {took_ms:.1} ms"))
    ));
}

fn words(text: &str, stream: bool) -> Message<'_> {
    use std::sync::atomic::{AtomicU32, Ordering};
    static SENT: AtomicU32 = AtomicU32::new(0);
    let number = SENT.fetch_add(1, Ordering::Relaxed);
    Message {
        text,
        data: None,
        id: MessageId::new(clock::now_ms(), std::process::id(), number),
        stream,
    }
}

fn expect_agent(head: &Head, agent: &str) -> Outcome {
    ensure(head.agent.as_deref() == Some(agent), || {
        format!(
            "expected a response from {agent}, got one from {:?}",
            head.agent
        )
    })
}

fn expect_text(text: &str, expected: &[&str]) -> Outcome {
    let missing = expected.iter().find(|part| !text.contains(**part));
    match missing {
        None => Ok(()),
        Some(part) => Err(format!("expected `{part}` in the response `{text}`")),
    }
}

fn message(error: Error) -> String {
    Failure::from(error).message
}
