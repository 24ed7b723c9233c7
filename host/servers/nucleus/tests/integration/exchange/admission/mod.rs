//! Crosses each admission step with each kind of call and each deployment.
//!
//! The cases include faults that other gateways have had: a guard that a stream, a delegated call or
//! a second path to a tool bypasses; a call that is forwarded although it is refused; a refused call
//! that uses up a rate limit or a budget; a limit that is checked before the caller's identity; a
//! failed policy engine that lets calls pass; and a spent budget that blocks reads.

mod ports;
mod scene;

use kgents_exchange::EXEMPTIONS;
use scene::{Scene, Seen};

/// A reason to refuse a call, in the order of the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Identity,
    RequestReflex,
    UnknownTarget,
    PolicyOutage,
    Policy,
    TargetReflex,
    StoppedRequest,
    OriginKey,
    /// An agent calls without a chain.
    LoneCaller,
    /// The chain begins with an agent.
    LoneOrigin,
    Loop,
    TaskOwner,
    ItemPolicy,
    Approval,
    RequestState,
    RateLimit,
    Conversation,
    Cap,
    Budget,
}

/// A part of the refusal of another caller's id in a model call. Ids are checked with the reservation.
const FOREIGN_ID: &str = "no response to you has named";

/// Each step, and a part of the message with which it refuses.
const STEPS: [(Step, &str); 19] = [
    (Step::Identity, "bad credential"),
    (Step::RequestReflex, "the rule `early` denied"),
    (Step::UnknownTarget, "`nobody`"),
    (Step::PolicyOutage, "policies are down"),
    (Step::Policy, "`other` may not in"),
    (Step::TargetReflex, "the rule `late` denied"),
    (Step::StoppedRequest, "has been stopped"),
    (Step::OriginKey, "is no longer valid"),
    (Step::LoneCaller, "`other` may not use"),
    (Step::LoneOrigin, "`cron` may not use"),
    (Step::Loop, "times for one request"),
    (Step::TaskOwner, "task `theirs` not found"),
    (Step::ItemPolicy, "`fold` of `server`"),
    (Step::Approval, "needs approval"),
    (Step::RequestState, "was not issued to you"),
    (Step::RateLimit, "is rate-limiting"),
    (Step::Conversation, "conversation `theirs` not found"),
    (Step::Cap, "cap"),
    (Step::Budget, "`mesh`"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Message,
    StreamedMessage,
    /// An A2A message that calls a tool of an MCP server.
    MessageToServer,
    Tool,
    /// An MCP request that calls no tool.
    McpRead,
    Model,
    StreamedModel,
}

const KINDS: [Kind; 7] = [
    Kind::Message,
    Kind::StreamedMessage,
    Kind::MessageToServer,
    Kind::Tool,
    Kind::McpRead,
    Kind::Model,
    Kind::StreamedModel,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deployment {
    OneProcess,
    SpinGateway,
    SidecarOutbound,
    SidecarInbound,
    OtherCluster,
    Standby,
}

const DEPLOYMENTS: [Deployment; 6] = [
    Deployment::OneProcess,
    Deployment::SpinGateway,
    Deployment::SidecarOutbound,
    Deployment::SidecarInbound,
    Deployment::OtherCluster,
    Deployment::Standby,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Refused(&'static str),
    /// It waits for a person.
    Held,
    /// It is forwarded, under the exemption of this name.
    Exempt(&'static str),
    /// It is forwarded, since such a call cannot contain what the step checks.
    NothingToCheck,
}

#[rustfmt::skip]
fn expected((step, refusal): (Step, &'static str), kind: Kind, deployment: Deployment) -> Expected {
    use {Deployment::*, Expected::*, Kind::*, Step::*};
    match (step, kind, deployment) {
        (Identity, ..) => Refused(refusal),
        (_, Model | StreamedModel, SidecarOutbound) => Refused(ports::HANDED_OVER),
        (_, Model | StreamedModel, SidecarInbound) => Refused(ports::NOT_SERVED),
        (TargetReflex, Model | StreamedModel, _) => Exempt("named-model"),
        (Approval, Model | StreamedModel, _) => Exempt("model-approval"),
        (ItemPolicy | RequestState, Model | StreamedModel, _) => Exempt("model-provider"),
        (TaskOwner | Conversation, Model | StreamedModel, _) => Refused(FOREIGN_ID),
        // A model call needs no permit of the earlier callers.
        (LoneOrigin, Model | StreamedModel, _) => NothingToCheck,
        (TargetReflex, Tool | McpRead, _) => Exempt("mcp-named-server"),
        (Conversation, Tool | McpRead, _) => Exempt("mcp-session"),
        (StoppedRequest | OriginKey | LoneCaller | LoneOrigin | Loop, McpRead, _) => Exempt("mcp-read"),
        (RateLimit | Cap | Budget, McpRead, _) => Exempt("mcp-read"),
        (RequestState, Message | StreamedMessage | MessageToServer, _) => Exempt("message-state"),
        (TaskOwner, Tool, _) | (ItemPolicy, Message | StreamedMessage, _) => NothingToCheck,
        (OriginKey, _, SidecarOutbound | SidecarInbound) => Exempt("sidecar-api-keys"),
        (LoneOrigin, _, SidecarOutbound) => Exempt("outbound-origin"),
        (Cap | Budget, Message | StreamedMessage | MessageToServer | Tool, OtherCluster) => Exempt("other-cluster-pays"),
        (Approval, _, SidecarOutbound | Standby) => Refused(ports::HANDED_OVER),
        (Approval, _, OneProcess | SpinGateway | OtherCluster) => Held,
        _ => Refused(refusal),
    }
}

/// Makes one call that each of `steps` would refuse. Returns what differs from `expected`.
async fn check(
    scene: &Scene,
    steps: &[Step],
    kind: Kind,
    deployment: Deployment,
    expected: Expected,
) -> Option<String> {
    let account = scene.world.mesh();
    let (seen, ports) = scene.call(steps, kind, deployment).await;
    scene.world.is_quiet();
    let is_free = || scene.world.mesh() == account;
    let is_expected = match (expected, &seen) {
        (Expected::Refused(part), Seen::Refused(message)) => {
            let may_use_permit = part == FOREIGN_ID
                || steps
                    .iter()
                    .any(|step| *step >= Step::RateLimit && STEPS.contains(&(*step, part)));
            message.contains(part) && is_free() && (may_use_permit || !ports.has_used_permit())
        }
        (Expected::Held, Seen::Held) => is_free() && !ports.has_used_permit(),
        (Expected::Exempt(name), Seen::Forwarded) => EXEMPTIONS.iter().any(|it| it.name == name),
        (Expected::NothingToCheck, Seen::Forwarded) => true,
        _ => false,
    };
    (!is_expected).then(|| format!("{steps:?} {kind:?} {deployment:?}: {seen:?}, not {expected:?}"))
}

#[tokio::test]
async fn each_admission_step_refuses_each_kind_of_call_in_each_deployment_unless_it_is_exempt() {
    let scene = Scene::new().await;
    let mut faults = Vec::new();
    for deployment in DEPLOYMENTS {
        for kind in KINDS {
            for step in STEPS {
                let expected = expected(step, kind, deployment);
                faults.extend(check(&scene, &[step.0], kind, deployment, expected).await);
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test]
async fn of_two_admission_steps_that_would_refuse_the_earlier_one_does() {
    let scene = Scene::new().await;
    let mut faults = Vec::new();
    let deployment = Deployment::OneProcess;
    for kind in KINDS {
        let steps = STEPS.map(|step| (step.0, expected(step, kind, deployment)));
        let refusing = steps.into_iter().filter(|(step, expected)| {
            // A call without a chain cannot also have a fault in its chain.
            *step != Step::LoneCaller && matches!(expected, Expected::Refused(_) | Expected::Held)
        });
        let mut refusing: Vec<_> = refusing.collect();
        let is_model = matches!(kind, Kind::Model | Kind::StreamedModel);
        if is_model {
            // Only a caller who may use a model learns whether it is served.
            refusing[2..5].rotate_left(1);
            let owner = refusing
                .iter()
                .position(|it| it.0 == Step::TaskOwner)
                .unwrap();
            assert_eq!(refusing[owner + 1].0, Step::RateLimit);
            refusing.swap(owner, owner + 1);
        }
        for (index, (first, earlier)) in refusing.iter().enumerate() {
            for (second, later) in &refusing[index + 1..] {
                let steps = [*first, *second];
                let expected = match steps {
                    // A reflex's denial would reveal an agent, so the caller must be able to list it.
                    [
                        Step::RequestReflex,
                        Step::UnknownTarget | Step::PolicyOutage,
                    ] if !is_model => later,
                    _ => earlier,
                };
                faults.extend(check(&scene, &steps, kind, deployment, *expected).await);
            }
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test]
async fn only_the_process_that_hands_a_call_to_an_agent_issues_its_chain_token() {
    let scene = Scene::new().await;
    for deployment in DEPLOYMENTS {
        for kind in KINDS {
            let (_, ports) = scene.call(&[], kind, deployment).await;
            let is_exempt = deployment == Deployment::SidecarOutbound
                || matches!(kind, Kind::McpRead | Kind::Model | Kind::StreamedModel);
            assert_eq!(
                ports.has_opened_chain(),
                !is_exempt,
                "{kind:?} {deployment:?}"
            );
        }
    }
}
