//! Tests the life cycle on an in-memory target, with a simulated crash at each `World` call.

use std::path::Path;
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, pending, ready};
use kgents_types::Failure;
use tokio::sync::Notify;

use crate::*;

#[derive(Default)]
struct State {
    text: Option<String>,
    now_ms: u64,
    approvals: u8,
    breaks: bool,
    /// `World` calls left until the simulated crash. Each call takes effect before the crash.
    calls_left: Option<u32>,
}

#[derive(Clone, Default)]
struct Memory(Arc<Mutex<State>>, Arc<Notify>);

impl Memory {
    fn call<T: Send + 'static>(&self, act: impl FnOnce(&mut State) -> T) -> BoxFuture<'static, T> {
        let mut state = self.0.lock().unwrap();
        let result = act(&mut state);
        if state.calls_left == Some(0) {
            self.1.notify_one();
            return Box::pin(pending());
        }
        state.calls_left = state.calls_left.map(|left| left - 1);
        Box::pin(ready(result))
    }

    fn open(&self, dir: &Path) -> Arc<Proposals> {
        Proposals::open(dir, Box::new(self.clone())).unwrap()
    }
}

impl World for Memory {
    fn review<'a>(&'a self, proposal: &'a Proposal) -> BoxFuture<'a, Review> {
        self.call(|state| Review {
            before: state.text.clone(),
            after: proposal.content.clone(),
            checks: Vec::new(),
            effect: Effect::default(),
        })
    }

    fn assess(
        &self,
        _: &Proposal,
        _: Effect,
        _: u32,
        others_ms: Vec<u64>,
    ) -> Result<Risk, WorldError> {
        let approvals = self.0.lock().unwrap().approvals;
        Ok(Risk {
            score: others_ms.len() as f64,
            level: String::new(),
            terms: Vec::new(),
            widens_rights: false,
            approvals,
            needs_person: approvals == 2,
        })
    }

    fn write<'a>(
        &'a self,
        _: &'a Target,
        from: Option<&'a str>,
        to: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), WriteError>> {
        self.call(|state| {
            if [from, to].contains(&state.text.as_deref()) {
                state.text = to.map(Into::into);
                Ok(())
            } else {
                Err(WriteError::Changed)
            }
        })
    }

    fn verify<'a>(&'a self, proposal: &'a Proposal) -> BoxFuture<'a, Result<(), WorldError>> {
        if proposal.target.name == "stuck" {
            self.1.notify_one();
            return Box::pin(pending());
        }
        self.call(|state| {
            if state.breaks {
                Err("broken".into())
            } else {
                Ok(())
            }
        })
    }

    fn record<'a>(
        &'a self,
        _: &'a Proposal,
        _: Option<&'a str>,
    ) -> BoxFuture<'a, Result<String, Failure>> {
        self.call(|_| Ok("evt".into()))
    }

    fn now_ms(&self) -> u64 {
        self.0.lock().unwrap().now_ms
    }
}

async fn proposed(state: State, dir: &Path) -> (Memory, Arc<Proposals>) {
    let world = Memory(
        Arc::new(Mutex::new(State {
            text: Some("old".into()),
            ..state
        })),
        Arc::default(),
    );
    let proposals = world.open(dir);
    propose(&proposals, "p", "Budget/a", None).await.unwrap();
    (world, proposals)
}

async fn propose(
    proposals: &Proposals,
    id: &str,
    target: &str,
    tenant: Option<&str>,
) -> Result<Arc<Proposal>, Failure> {
    let draft = Draft {
        target: target.to_owned().try_into().unwrap(),
        content: Some(format!("new{}", tenant.unwrap_or_default())),
        delete: false,
        tests: None,
        reason: "r".into(),
    };
    let author = Author {
        proposer: "spiffe://m/agents/a".into(),
        tenant: tenant.map(Into::into),
        source: None,
    };
    proposals.create(id.into(), draft, author).await
}

async fn outcome(world: &Memory, proposals: Arc<Proposals>) -> (Phase, String) {
    Arc::clone(&proposals).advance("p".into()).await;
    (
        proposals.get("p").unwrap().phase,
        world.0.lock().unwrap().text.clone().unwrap(),
    )
}

#[tokio::test]
async fn a_crash_at_any_point_ends_as_if_there_was_none() {
    for (breaks, phase, text) in [(false, Phase::Merged, "new"), (true, Phase::Failed, "old")] {
        for calls in 0..11 {
            let dir = tempfile::tempdir().unwrap();
            let (world, proposals) = proposed(
                State {
                    breaks,
                    ..State::default()
                },
                dir.path(),
            )
            .await;
            world.0.lock().unwrap().calls_left = Some(calls);
            tokio::select! { () = proposals.advance("p".into()) => {}, () = world.1.notified() => {} }
            world.0.lock().unwrap().calls_left = None;
            assert_eq!(
                outcome(&world, world.open(dir.path())).await,
                (phase, text.into()),
                "after {calls} calls"
            );
        }
    }
}

#[tokio::test]
async fn a_critical_change_needs_distinct_approvers_and_a_person() {
    let dir = tempfile::tempdir().unwrap();
    let (world, proposals) = proposed(
        State {
            approvals: 2,
            ..State::default()
        },
        dir.path(),
    )
    .await;
    Arc::clone(&proposals).advance("p".into()).await;
    for (by, phase) in [
        ("agents/a", None),
        ("agents/b", Some(Phase::Reviewing)),
        ("agents/b", None),
        ("agents/c", Some(Phase::Reviewing)),
        ("users/d", Some(Phase::Approved)),
    ] {
        assert_eq!(
            proposals
                .approve("p", &format!("spiffe://m/{by}"), "")
                .await
                .ok()
                .map(|one| one.phase),
            phase,
            "{by}"
        );
    }
    world.0.lock().unwrap().text = Some("edited".into());
    assert_eq!(
        outcome(&world, proposals).await,
        (Phase::Superseded, "edited".into())
    );
}

#[tokio::test]
async fn an_unapproved_proposal_expires() {
    let dir = tempfile::tempdir().unwrap();
    let (world, proposals) = proposed(
        State {
            approvals: 1,
            ..State::default()
        },
        dir.path(),
    )
    .await;
    assert_eq!(
        outcome(&world, Arc::clone(&proposals)).await.0,
        Phase::Reviewing
    );
    world.0.lock().unwrap().now_ms = 24 * 3_600_000;
    assert_eq!(
        outcome(&world, proposals).await,
        (Phase::Expired, "old".into())
    );
}

#[tokio::test]
async fn a_change_whose_effect_grew_since_the_review_waits_for_more_approvals() {
    let dir = tempfile::tempdir().unwrap();
    let state = State {
        approvals: 1,
        ..State::default()
    };
    let (world, proposals) = proposed(state, dir.path()).await;
    Arc::clone(&proposals).advance("p".into()).await;
    proposals
        .approve("p", "spiffe://m/users/b", "")
        .await
        .unwrap();
    world.0.lock().unwrap().approvals = 2;
    assert_eq!(
        outcome(&world, Arc::clone(&proposals)).await,
        (Phase::Reviewing, "old".into())
    );
    proposals
        .approve("p", "spiffe://m/users/c", "")
        .await
        .unwrap();
    assert_eq!(
        outcome(&world, proposals).await,
        (Phase::Merged, "new".into())
    );
}

#[tokio::test]
async fn a_tenants_proposals_do_not_limit_delay_or_raise_the_risk_of_anothers() {
    let dir = tempfile::tempdir().unwrap();
    let world = Memory::default();
    let proposals = world.open(dir.path());
    for number in 0..=20 {
        let made = propose(
            &proposals,
            &format!("a{number}"),
            "Scale/a/stuck",
            Some("a"),
        )
        .await;
        assert_eq!(made.is_ok(), number < 20);
    }
    let stuck = tokio::spawn(Arc::clone(&proposals).advance("a0".into()));
    world.1.notified().await;
    propose(&proposals, "p", "Scale/b/web", Some("b"))
        .await
        .unwrap();
    let merging = outcome(&world, Arc::clone(&proposals));
    let merged = tokio::time::timeout(std::time::Duration::from_secs(30), merging).await;
    assert_eq!(merged.unwrap().0, Phase::Merged);
    // This fake's risk score is the number of other proposals that count against the proposal.
    let others = |id| proposals.get(id).unwrap().risk.as_ref().unwrap().score;
    assert_eq!([others("a0"), others("p")], [19.0, 0.0]);
    stuck.abort();
}
