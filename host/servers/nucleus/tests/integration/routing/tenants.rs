//! The reach of a tenant's policies, with the real policy decider.

use super::*;
use kgents_authorization::Scope;
use kgents_directory::Origin;

const ON_AGENTS: [&str; 16] = [
    "list",
    "route",
    "invoke",
    "read-task",
    "cancel-task",
    "register",
    "remove",
    "export",
    "import",
    "lead",
    "screen",
    "limit",
    "mark",
    "record-event",
    "annotate",
    "scale",
];

/// A mesh with these policies, in which `boats` is an agent of the tenant `acme`.
fn tenant_world(operator: &str, tenant: &str) -> World {
    let world = world(None);
    let boats = Entry {
        source: Origin::source_in("acme"),
        ..entry("boats", "Fold paper boats", "Folds boats out of paper")
    };
    world.registry.withdraw("boats").unwrap();
    world.registry.release_name("boats", None).unwrap();
    world.registry.put(vec![boats]).unwrap();
    world.policies.reload(&sources(operator)).unwrap();
    let set = world.policies.load_namespace("acme", &sources(tenant));
    world
        .policies
        .install(Scope::Tenant("acme".into()), Some(set.unwrap()));
    world
}

/// The actions on `boats` that are allowed to each kind of principal.
fn allowed(operator: &str, tenant: &str) -> [Vec<&'static str>; 5] {
    let world = tenant_world(operator, tenant);
    let directory = world.registry.directory();
    let boats = directory.agent("boats").unwrap();
    let principal = |path: &str| {
        Principal::parse(&format!("spiffe://mesh.local/{path}"), "mesh.local").unwrap()
    };
    let (users, rest) = ON_AGENTS.split_at(7);
    let (gateways, reflexes) = rest.split_at(2);
    [
        (principal("users/ada"), users),
        (principal("gateways/federation"), gateways),
        (
            principal("reflexes/acme--own").in_namespace("acme"),
            reflexes,
        ),
        (principal("reflexes/acme--only-by-name"), reflexes),
        (
            principal("reflexes/rival--own").in_namespace("rival"),
            reflexes,
        ),
    ]
    .map(|(principal, actions)| {
        let is_allowed = |name: &&str| {
            let action = *Action::ALL.iter().find(|one| one.name() == *name).unwrap();
            let ask = PolicyRequest {
                replicas: (action == Action::Scale).then_some(1),
                ..PolicyRequest::new(action, Resource::Agent(boats))
            };
            world.policies.judge(&principal, &[ask]).unwrap()[0].allowed
        };
        actions.iter().copied().filter(is_allowed).collect()
    })
}

#[test]
fn a_tenants_policy_decides_only_the_use_of_its_agents_and_its_own_reflexes() {
    let permit = "permit (principal, action, resource);";
    let forbid = "forbid (principal, action, resource);";
    let using: &[&str] = &ON_AGENTS[..5];
    let governing: &[&str] = &ON_AGENTS[9..];
    assert_eq!(allowed("", permit), [using, &[], governing, &[], &[]]);
    assert_eq!(
        allowed(permit, forbid),
        [
            &["register", "remove"],
            &["import"][..],
            &[],
            governing,
            governing
        ]
    );
}

#[test]
fn a_decision_for_a_caller_without_its_namespace_is_not_reused_for_the_pod() {
    let world = tenant_world("", "permit (principal, action, resource);");
    let directory = world.registry.directory();
    let boats = Resource::Agent(directory.agent("boats").unwrap());
    let asks = [PolicyRequest::new(Action::Route, boats)];
    let replayed = Principal::parse("spiffe://mesh.local/agents/a.rival", "mesh.local").unwrap();
    let callers = [replayed.clone(), replayed.in_namespace("rival")];
    let may_route = callers.map(|it| world.policies.judge(&it, &asks).unwrap()[0].allowed);
    assert_eq!(may_route, [true, false]);
}
