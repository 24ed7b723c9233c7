//! Steps that show refusals: by policy, without a token, and for a stopped agent.

use super::reporter::Reporter;
use super::requests::{self, DirectCall, RoutedRequest, refused};
use super::scenario::Callers;

/// How a line begins that somebody types who has no rights of their own.
const VISITOR: &str = "visitor>";

/// Shows what somebody else may and may not.
pub async fn show(reporter: &mut Reporter, callers: &Callers, has_model: bool) {
    let visitor = (VISITOR, &callers.visitor);
    let balance = DirectCall {
        title: "A visitor may read a balance, as policies/visitors.cedar permits",
        caller: visitor,
        agent: "b-gent",
        text: "what is the balance of translation?",
        stream: false,
    };
    requests::call(reporter, &balance, &["2,000"]).await;

    let mut step = reporter.begin(
        "The visitor may not allocate tokens: policies cover each operation, not only the call",
    );
    let text = "allocate 500 tokens to visitor";
    reporter.command(&mut step, format!("{VISITOR} call b-gent \"{text}\""));
    let to = (&callers.visitor, Some("b-gent"));
    let outcome = refused(reporter, &mut step, to, text, (403, "DENIED")).await;
    reporter.end(step, outcome);

    let mut step = reporter.begin("An agent that the visitor may not call is reported as unknown");
    let text = "which agents are there?";
    reporter.command(&mut step, format!("{VISITOR} call l-gent \"{text}\""));
    let to = (&callers.visitor, Some("l-gent"));
    let outcome = refused(reporter, &mut step, to, text, (404, "UNKNOWN_AGENT")).await;
    reporter.end(step, outcome);

    let sum = RoutedRequest {
        title: "The visitor's requests are routed only to permitted agents",
        // One of the card's examples, so it is found at every stage of the classifier's training.
        text: "add up the numbers 12, 30 and 38",
        agent: "calc",
        expected: "80",
        needs_model: false,
    };
    requests::ask(reporter, visitor, &sum, has_model).await;

    let mut step = reporter.begin("A caller without a token is rejected");
    let text = "how many tokens are left?";
    reporter.command(
        &mut step,
        format!("$ curl {} …  (no token)", callers.anonymous.run().listen),
    );
    let to = (&callers.anonymous, None);
    let outcome = refused(reporter, &mut step, to, text, (401, "UNAUTHENTICATED")).await;
    reporter.end(step, outcome);
}

/// Calls an agent that has gone away.
pub async fn unreachable(reporter: &mut Reporter, callers: &Callers) {
    let mut step = reporter.begin("A call to a stopped agent fails as unreachable");
    let text = "how many words are in \"nobody is listening\"?";
    reporter.command(&mut step, format!("$ kgents call text-stats '{text}'"));
    let to = (&callers.operator, Some("text-stats"));
    let outcome = refused(reporter, &mut step, to, text, (200, "UNREACHABLE")).await;
    reporter.end(step, outcome);
}
