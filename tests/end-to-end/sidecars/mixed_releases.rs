//! Direct calls between a sidecar of the previous release and one of this release.

mod replicas {
    use std::path::Path;

    use kgents_tests::{Agent, Mesh, Sidecar, until};

    use crate::sidecars::{Pair, event_of, is_answered, reflex, setup};

    /// A second pass would add another `!` to the request, or another `#` to the response.
    const RULES: [(&str, &str); 3] = [
        (
            "mark-request",
            "  trigger: { request: { calls: [messages] } }\n  then: [{ redact: { pattern: '[?]', with: '?!' } }]\n",
        ),
        (
            "mark-response",
            "  trigger: { response: { calls: [messages] } }\n  then: [{ redact: { pattern: '%', with: '%#' } }]\n",
        ),
        (
            "slow",
            "  trigger: { request: { from: busy } }\n  then: [{ limit: { caller: busy, rate: 5/h, for: 1h } }]\n",
        ),
    ];

    fn restart_as(sidecar: &mut Sidecar, release: Option<&Path>) {
        sidecar.stop();
        sidecar.release = release.map(Path::to_owned);
        sidecar.up();
    }

    fn check(caller: Option<&Path>, callee: Option<&Path>) {
        let mut setup = setup("");
        for (name, spec) in RULES {
            let path = format!("reflexes/{name}.yaml");
            setup.files.push((path, reflex(name, spec)));
        }
        let mut pair = Pair::in_mesh(Mesh::with(setup));
        restart_as(&mut pair.parrot, callee);
        restart_as(&mut pair.planner, caller);
        let mut busy = Sidecar::join(&pair.mesh, "busy", None);
        restart_as(&mut busy, caller);
        pair.until_answered();

        let answer = pair.say("why? 5%").text();
        assert!(last_request(&pair.agent).contains("why?! 5%\""));
        assert!(answer.contains("5%#\""), "{answer}");

        let say = |text| busy.client().say("/agents/parrot", text);
        until("the first call", || {
            is_answered(&say("use 100")).then_some(())
        });
        let answered = (0..8).filter(|_| is_answered(&say("use 100"))).count();
        assert_eq!(answered, 4);
        busy.stop();
        pair.parrot.stop();
        assert_eq!(pair.mesh.json(&["budget", "show", "mesh"])["used"], 500);
    }

    /// An old caller that cannot load a reflex relays its calls, so this mesh has none.
    fn check_direct(caller: &Path) {
        let mut pair = Pair::start("reflexes: { shipped: [] }");
        restart_as(&mut pair.planner, Some(caller));
        pair.until_answered();
        // These exceed the first lease.
        for _ in 0..5 {
            event_of(&pair.say("use 20000"));
        }
        pair.mesh.kill();
        event_of(&pair.say("use 500"));
        pair.mesh.up();
        pair.event_with("/metadata/name", &event_of(&pair.say("hello")));
        pair.planner.stop();
        pair.parrot.stop();
        let used = &pair.mesh.json(&["budget", "show", "mesh"])["used"];
        assert_eq!(used, 100_500);
    }

    fn last_request(agent: &Agent) -> String {
        let mut seen = agent.seen().into_iter();
        seen.rfind(|one| one.line.starts_with("POST"))
            .unwrap()
            .text()
    }

    #[test]
    #[ignore = "slow"]
    fn beside_the_previous_release_a_call_is_charged_limited_and_redacted_once() {
        let Some(previous) = kgents_tests::previous_release() else {
            return;
        };
        check(Some(&previous), None);
        check(None, Some(&previous));
        check_direct(&previous);
    }
}
