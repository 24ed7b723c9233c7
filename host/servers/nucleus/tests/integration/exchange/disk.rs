//! With the audit disk full, every call fails. Service resumes once there is space.

use super::world::*;
use kgents_types::FailureKind;

#[tokio::test]
async fn a_failed_intent_write_stops_the_call() {
    let world = World::new();
    world.disk.set_space(Some(0));
    let failed = failure(world.ask("helper", send("hello")).await);
    assert_eq!(failed.kind, FailureKind::Unavailable);
    assert_eq!(world.agent.calls(), 0);
    assert!(failed.hint.is_some());
    world.is_quiet();
    assert_recovers(&world).await;
}

#[tokio::test]
async fn a_failed_outcome_write_fails_the_call_but_charges_it() {
    let world = World::new();
    let (answer, later) = tokio::sync::oneshot::channel();
    world.agent.set_behavior(AgentBehavior::Later(later));
    // The disk fills while the agent works. A mesh that notices earlier does not forward the call.
    let fill_disk = async {
        until(|| world.agent.calls() == 1).await;
        world.disk.set_space(Some(0));
        answer.send(costly(42)).unwrap();
    };
    let (reply, ()) = tokio::join!(world.ask("helper", send("hello")), fill_disk);
    assert_eq!(failure(reply).kind, FailureKind::Unavailable);
    assert_eq!(
        world.mesh().spent,
        42,
        "usage is charged despite the failure"
    );
    world.is_quiet();
    assert_recovers(&world).await;
}

#[tokio::test]
async fn a_failed_write_rolls_back_a_ledger_change() {
    let world = World::new();
    world.disk.set_space(Some(0));
    let failed = failure(
        world
            .ask("b-gent", send("allocate 200 tokens to ada"))
            .await,
    );
    assert_eq!(failed.kind, FailureKind::Unavailable);
    assert_eq!(world.mesh().free(), BUDGET);
    assert_eq!(world.journal.ledger(|l| l.account("ada", 0)), None);
    assert_recovers(&world).await;
}

#[tokio::test]
async fn a_refusal_that_cannot_be_audited_is_reported_as_unavailable() {
    let world = World::new();
    world.disk.set_space(Some(0));
    let failed = failure(world.ask("nobody", send("hello")).await);
    assert_eq!(failed.kind, FailureKind::Unavailable);
    assert_recovers(&world).await;
}

async fn assert_recovers(world: &World) {
    world.disk.set_space(None);
    let before = world.outcomes().len();
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("helper", send("again")).await).unwrap();
    assert_eq!(world.outcomes().len(), before + 1);
    world.is_quiet();
}
