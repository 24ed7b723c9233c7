//! Steps about who may do what, and about an agent that is away.

use super::questions::{self, Plain, Question, refused};
use super::script::Callers;
use super::stage::Stage;

/// How a line begins that somebody types who has no rights of their own.
const VISITOR: &str = "visitor>";

/// Shows what somebody else may and may not.
pub async fn show(stage: &mut Stage, callers: &Callers, has_model: bool) {
    let visitor = (VISITOR, &callers.visitor);
    let balance = Plain {
        title: "A visitor may read a balance, as policies/visitors.cedar permits",
        caller: visitor,
        agent: "b-gent",
        text: "what is the balance of translation?",
        stream: false,
    };
    questions::call(stage, &balance, &["2,000"]).await;

    let mut step = stage.begin(
        "The visitor may not allocate tokens: policies cover each operation, not only the call",
    );
    let text = "allocate 500 tokens to visitor";
    stage.ask(&mut step, format!("{VISITOR} call b-gent \"{text}\""));
    let to = (&callers.visitor, Some("b-gent"));
    let kept = refused(stage, &mut step, to, text, (403, "DENIED")).await;
    stage.end(step, kept);

    let mut step = stage.begin("An agent that the visitor may not call is reported as unknown");
    let text = "which agents are there?";
    stage.ask(&mut step, format!("{VISITOR} call l-gent \"{text}\""));
    let to = (&callers.visitor, Some("l-gent"));
    let kept = refused(stage, &mut step, to, text, (404, "UNKNOWN_AGENT")).await;
    stage.end(step, kept);

    let sum = Question {
        title: "The visitor's requests are routed only to permitted agents",
        // One of the card's examples, so it is found at every stage of the classifier's training.
        text: "add up the numbers 12, 30 and 38",
        agent: "calc",
        says: "80",
        needs_model: false,
    };
    questions::ask(stage, visitor, &sum, has_model).await;

    let mut step = stage.begin("A caller without a token is rejected");
    let text = "how many tokens are left?";
    stage.ask(
        &mut step,
        format!("$ curl {} …  (no token)", callers.nobody.run().listen),
    );
    let to = (&callers.nobody, None);
    let kept = refused(stage, &mut step, to, text, (401, "UNAUTHENTICATED")).await;
    stage.end(step, kept);
}

/// Calls an agent that has gone away.
pub async fn unreachable(stage: &mut Stage, callers: &Callers) {
    let mut step = stage.begin("A call to a stopped agent fails as unreachable");
    let text = "how many words are in \"nobody is listening\"?";
    stage.ask(&mut step, format!("$ kgents call text-stats '{text}'"));
    let to = (&callers.operator, Some("text-stats"));
    let kept = refused(stage, &mut step, to, text, (200, "UNREACHABLE")).await;
    stage.end(step, kept);
}
