//! Budgets and rate limits across replicas.

use kgents_tests::{Mesh, Sidecar, until};

use super::{Pair, is_answered, reflex, setup};

#[test]
fn replicas_spend_one_budget_to_its_end_and_no_further() {
    let mut setup = setup("");
    let budget = "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: { name: planner }\nspec: { account: planner, tokens: 5000 }\n";
    setup
        .files
        .push(("budgets/planner.yaml".to_owned(), budget.to_owned()));
    let mut pair = Pair::in_mesh(Mesh::with(setup));
    let mut replicas = [(); 2].map(|()| Sidecar::join(&pair.mesh, "planner", None));
    let spend = |sidecar: &Sidecar| {
        (0..60)
            .filter(|_| is_answered(&sidecar.client().say("/agents/parrot", "use 100")))
            .count()
    };
    let mut answered = spend(&pair.planner) + replicas.iter().map(spend).sum::<usize>();
    replicas.iter_mut().for_each(Sidecar::stop);
    until("the rest of the budget", || {
        answered += spend(&pair.planner);
        (answered >= 50).then_some(())
    });
    assert_eq!(answered + spend(&pair.planner), 50);
    let refused = pair.until_refused("use 100", "BUDGET_EXHAUSTED");
    assert!(
        refused.header("retry-after").is_some(),
        "{:?}",
        refused.text()
    );

    pair.planner.stop();
    pair.mesh.kill();
    pair.mesh.up();
    let as_planner = kgents_tests::Client::new(
        pair.mesh.url(),
        Some(&pair.mesh.token(&["--agent", "planner"])),
    );
    let refused = as_planner.say("/agents/parrot", "hello");
    assert_eq!(refused.refusal().reason, "BUDGET_EXHAUSTED");
    assert!(
        refused
            .header("retry-after")
            .unwrap()
            .parse::<u32>()
            .unwrap()
            > 0
    );
}

#[test]
fn a_rate_limit_does_not_multiply_by_replicas() {
    let mut setup = setup("");
    let spec = "  trigger: { request: { from: busy } }\n  then: [{ limit: { caller: busy, rate: 5/h, for: 1h } }]\n";
    setup
        .files
        .push(("reflexes/slow.yaml".to_owned(), reflex("slow", spec)));
    let pair = Pair::in_mesh(Mesh::with(setup));
    let replicas = [(); 3].map(|()| Sidecar::join(&pair.mesh, "busy", None));
    let answers: Vec<_> = replicas
        .iter()
        .cycle()
        .take(30)
        .map(|one| one.client().say("/agents/parrot", "hello"))
        .collect();
    assert_eq!(
        answers.iter().filter(|answer| is_answered(answer)).count(),
        5
    );
    for refused in answers.iter().filter(|answer| !is_answered(answer)) {
        assert_eq!(refused.refusal().reason, "RATE_LIMITED");
        assert!(refused.header("retry-after").is_some());
    }
}

#[test]
fn an_idle_caller_has_its_share_of_a_rate_as_soon_as_the_nucleus_is_killed() {
    let mut setup = setup("");
    let spec = "  trigger: { request: { from: busy } }\n  then: [{ limit: { caller: busy, rate: 8/h, for: 1h } }]\n";
    setup
        .files
        .push(("reflexes/slow.yaml".to_owned(), reflex("slow", spec)));
    let mut pair = Pair::in_mesh(Mesh::with(setup));
    let busy = Sidecar::join(&pair.mesh, "busy", None);
    let say = || busy.client().say("/agents/parrot", "hello");
    until("an answer", || is_answered(&say()).then_some(()));
    pair.mesh.kill();
    // Three sidecars and the nucleus share the burst.
    for _ in 0..2 {
        let answer = say();
        assert!(is_answered(&answer), "{:?}", answer.text());
    }
    for _ in 0..5 {
        assert_eq!(say().refusal().reason, "RATE_LIMITED");
    }
}
