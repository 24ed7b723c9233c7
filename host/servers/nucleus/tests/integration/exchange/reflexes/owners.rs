//! How a reflex's owner determines its order and scope, and how broken deny rules behave.

use super::*;
use kgents_directory::Origin;

/// `helper` belongs to the tenant `acme`, and `other` to `rival`.
fn tenants() -> World {
    let world = World::new();
    for (name, namespace) in [("helper", "acme"), ("other", "rival")] {
        let mut entry = entry(name);
        entry.source = Origin::source_in(namespace);
        world.registry.withdraw(name).unwrap();
        world.registry.release_name(name, None).unwrap();
        world.registry.put(vec![entry]).unwrap();
    }
    world.agent.behave(|_, _| AgentBehavior::Answer(costly(1)));
    world
}

fn acme() -> Owner {
    Owner::Tenant("acme".into())
}

fn guarding(agent: &str) -> Trigger {
    let to = Some(agent.to_owned());
    Trigger::Request { to, from: None }
}

fn deny() -> ReflexAction {
    ReflexAction::Deny("no".into())
}

fn mark(agent: &str, status: Status) -> ReflexAction {
    ReflexAction::Mark(Mark {
        agent: agent.into(),
        status,
        lasts: 60 * NANOS,
        reason: "a test".into(),
    })
}

fn block(agent: Option<&str>) -> ReflexAction {
    ReflexAction::Limit(Limit {
        agent: agent.map(str::to_owned),
        caller: None,
        allowance: Allowance::Factor(0.0),
        lasts: 60 * NANOS,
    })
}

impl World {
    fn deploy_as(&self, owner: Owner, rule: Fake) {
        self.reflexes.deploy(Arc::new(rule), owner).unwrap();
    }

    /// The policy or reflex that refuses a message, if one does.
    async fn refused_by(&self, target: &str, text: &str) -> Option<String> {
        once(self.ask(target, send(text)).await).err()?;
        Some(self.outcomes().pop().unwrap().spec.decision.policy.into())
    }
}

#[tokio::test]
async fn a_tenants_reflex_runs_after_the_operators_in_both_phases() {
    for owner in [Owner::Folder, Owner::Application, Owner::MeshNamespace] {
        for (trigger, reads_skill) in [
            (ANY_REQUEST, false),
            (ANY_REQUEST, true),
            (guarding("helper"), false),
        ] {
            let world = tenants();
            let mut guard = rule("z-guard", trigger, always(vec![deny()]));
            guard.manifest.reads_skill = reads_skill;
            guard.manifest.may = vec![May::Deny];
            world.deploy_as(owner.clone(), guard);
            let passes = always(vec![count(), ReflexAction::Allow]);
            world.deploy_as(acme(), rule("acme--pass", guarding("helper"), passes));
            for target in ["helper", ""] {
                let refused = world.refused_by(target, "helper").await;
                assert_eq!(refused.as_deref(), Some("reflex:z-guard"));
            }
            assert_eq!(world.seen("acme--pass"), 0);
        }
    }
}

#[tokio::test]
async fn an_allow_skips_only_the_rules_of_its_owner() {
    let world = tenants();
    world.deploy(rule(
        "a-pass",
        ANY_REQUEST,
        always(vec![ReflexAction::Allow]),
    ));
    world.deploy(rule("b-guard", ANY_REQUEST, always(vec![deny()])));
    world.deploy_as(
        acme(),
        rule("acme--b", guarding("helper"), always(vec![deny()])),
    );
    let get = || Operation::GetTask(task_call("t1"));
    assert_eq!(
        world.refused_by("helper", "hi").await.unwrap(),
        "reflex:acme--b"
    );
    assert_eq!(
        failure(world.ask("helper", get()).await).kind,
        FailureKind::Denied
    );
    world.deploy_as(
        acme(),
        rule(
            "acme--a",
            guarding("helper"),
            always(vec![ReflexAction::Allow]),
        ),
    );
    assert_eq!(world.refused_by("helper", "hi").await, None);
    world.reflexes.withdraw("a-pass");
    assert_eq!(
        failure(world.ask("helper", get()).await).kind,
        FailureKind::Denied
    );
}

#[tokio::test]
async fn a_tenants_reflex_affects_only_its_agents_whatever_policies_permit() {
    let warn = |target: Option<&str>| {
        let ReflexAction::Emit(emission) = emit("WARNING") else {
            unreachable!()
        };
        let target = target.map(str::to_owned);
        ReflexAction::Emit(Emission { target, ..emission })
    };
    for (deed, is_done) in [
        (block(Some("helper")), true),
        (mark("helper", Status::Failed), true),
        (warn(Some("helper")), true),
        (block(Some("other")), false),
        (block(None), false),
        (mark("other", Status::Failed), false),
        (warn(Some("other")), false),
        (warn(None), false),
    ] {
        let world = tenants();
        world.deploy_as(
            acme(),
            rule(
                "acme--r",
                sense("STATE"),
                always(vec![count(), deed.clone()]),
            ),
        );
        world.tick(1);
        assert_eq!(world.seen("acme--r"), u64::from(is_done), "{deed:?}");
    }
    let world = tenants();
    for (name, trigger) in [
        ("acme--all", ANY_REQUEST),
        ("acme--theirs", guarding("other")),
    ] {
        let grabs = always(vec![count(), ReflexAction::Route("helper".into())]);
        world.deploy_as(acme(), rule(name, trigger, grabs));
        let reply = world.ask("", send("other")).await;
        assert_eq!(
            (reply.head.agent.as_deref(), world.seen(name)),
            (Some("other"), 0)
        );
    }
}

#[tokio::test]
async fn a_tenants_mark_does_not_replace_the_operators() {
    let world = tenants();
    let marks = |status| always(vec![mark("helper", status)]);
    world.deploy(rule(
        "quarantine",
        guarding("helper"),
        marks(Status::Failed),
    ));
    world.deploy_as(
        acme(),
        rule("acme--fine", guarding("helper"), marks(Status::Healthy)),
    );
    world.ask("helper", send("hello")).await;
    assert_eq!(world.status("acme--fine")["fired"], 1);
    let shown = value(&once(world.ask("helper", Operation::DescribeAgent).await).unwrap());
    assert_eq!(shown["health"], "failed");
}

#[tokio::test]
async fn a_deny_rule_without_a_policy_works_in_the_folder_and_is_inactive_elsewhere() {
    for owner in [
        Owner::Folder,
        Owner::Application,
        Owner::MeshNamespace,
        acme(),
    ] {
        let world = tenants();
        let is_folder = owner == Owner::Folder;
        let mut guard = rule("guard", guarding("helper"), always(vec![deny()]));
        guard.manifest.may = vec![May::Deny];
        world.deploy_as(owner, guard);
        assert!(!world.reflexes.is_any_unenforced());
        world.policy.forbid("guard", Action::Screen, "helper");
        assert_eq!(world.refused_by("helper", "hi").await.is_some(), is_folder);
        assert_eq!(world.reflexes.is_any_unenforced(), !is_folder);
        let status = world.status("guard");
        assert_eq!(
            status["state"],
            if is_folder { "running" } else { "inactive" }
        );
        assert_eq!(
            status["quiet"]
                .to_string()
                .contains("no policy permits it to screen"),
            !is_folder
        );
    }
}

#[tokio::test]
async fn a_denial_counts_when_another_action_of_the_rule_is_refused() {
    for other in [
        count(),
        block(Some("nobody")),
        mark("helper", Status::Failed),
    ] {
        let world = tenants();
        world.policy.forbid("guard", Action::Report, "mesh");
        world.policy.forbid("guard", Action::Mark, "helper");
        world.deploy_as(
            Owner::MeshNamespace,
            rule("guard", ANY_REQUEST, always(vec![other, deny()])),
        );
        assert_eq!(
            world.refused_by("helper", "hi").await.unwrap(),
            "reflex:guard"
        );
        assert!(world.reflexes.is_any_unenforced());
    }
}

#[tokio::test]
async fn a_deny_rule_refuses_while_it_is_broken_or_suspended() {
    let world = tenants();
    let runs = Arc::new(AtomicUsize::new(0));
    world.deploy(rule("guard", guarding("helper"), move |_, _| {
        match runs.fetch_add(1, Ordering::Relaxed) {
            0 => does_not_fire(),
            _ => Err(trap("guard")),
        }
    }));
    for _ in 0..3 {
        assert_eq!(
            world.refused_by("helper", "hi").await.unwrap(),
            "reflex:guard"
        );
    }
    assert_eq!(world.refused_by("other", "hi").await, None);
}
