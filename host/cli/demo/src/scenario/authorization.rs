//! Steps that show refusals: by policy, without a token, and for a stopped agent.

use kgents_types::FailureKind;

use super::Callers;
use crate::reporter::Reporter;
use crate::requests::{self, Caller, DirectCall, ExpectedRefusal, RoutedRequest, refused};

/// The shell prompt of the visitor, a user without any extra permissions.
pub const VISITOR: &str = "visitor>";

/// Shows what the visitor may and may not do.
pub async fn show(reporter: &mut Reporter, callers: &Callers, has_model: bool) {
    let visitor = Caller {
        prompt: VISITOR,
        mesh: &callers.visitor,
    };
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
    let expected = ExpectedRefusal {
        status: 403,
        reason: FailureKind::Denied,
    };
    let outcome = refused(
        reporter,
        &mut step,
        &callers.visitor,
        Some("b-gent"),
        text,
        expected,
    )
    .await;
    reporter.end(step, outcome);

    let mut step = reporter.begin("An agent that the visitor may not call is reported as unknown");
    let text = "which agents are there?";
    reporter.command(&mut step, format!("{VISITOR} call l-gent \"{text}\""));
    let expected = ExpectedRefusal {
        status: 404,
        reason: FailureKind::UnknownAgent,
    };
    let outcome = refused(
        reporter,
        &mut step,
        &callers.visitor,
        Some("l-gent"),
        text,
        expected,
    )
    .await;
    reporter.end(step, outcome);

    let sum = RoutedRequest {
        title: "The visitor's requests are routed only to permitted agents",
        // One of the card's examples, so it matches even before the classifier is trained.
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
    let expected = ExpectedRefusal {
        status: 401,
        reason: FailureKind::Unauthenticated,
    };
    let outcome = refused(
        reporter,
        &mut step,
        &callers.anonymous,
        None,
        text,
        expected,
    )
    .await;
    reporter.end(step, outcome);
}

/// Calls an agent that has stopped.
pub async fn unreachable(reporter: &mut Reporter, callers: &Callers) {
    let mut step = reporter.begin("A call to a stopped agent fails as unreachable");
    let text = "how many words are in \"nobody is listening\"?";
    reporter.command(&mut step, format!("$ kgents call text-stats '{text}'"));
    let expected = ExpectedRefusal {
        status: 200,
        reason: FailureKind::Unreachable,
    };
    let outcome = refused(
        reporter,
        &mut step,
        &callers.operator,
        Some("text-stats"),
        text,
        expected,
    )
    .await;
    reporter.end(step, outcome);
}
