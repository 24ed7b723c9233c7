//! Says what to do after a failure, with the command that mends it or checks the repair.

use kgents_caller::{USER_ACCOUNT_PREFIX, display_account, is_spiffe_id, shell_word};

use super::diagnosis::{Step, other_cluster};
use super::{advice, permission};
use crate::bindings::explaining::{Advice, Call, Ending, Request, Surroundings};
use crate::codes::{Cause, Reason, RoutingMethod};

const CHECK: &str = "kgents check";

/// Each code of a cause, with the operator's repair. `{}` is the target's address, or else its name.
#[rustfmt::skip]
const REPAIRS: [(Cause, &str); 16] = [
    (Cause::NameNotResolved, "correct the host name of {}"),
    (Cause::ConnectionRefused, "start {}, or correct the port in its URL"),
    (Cause::NoRoute, "check the host, firewall and network policies of {}"),
    (Cause::ConnectionClosed, "read the log of {}, which may have crashed"),
    (Cause::CertificateExpired, "renew the certificate of {}"),
    (Cause::CertificateWrongName, "use a host name that the certificate of {} covers, or reissue it"),
    (Cause::CertificateUntrusted, "trust the CA of {} with `caFile` or `SSL_CERT_FILE`"),
    (Cause::CaFileUnusable, "correct the `caFile` of {}"),
    (Cause::TlsNotServed, "change https to http in the URL of {}"),
    (Cause::TlsFailed, "use http in the URL of {} if its port has no TLS, or else check its TLS settings"),
    (Cause::TlsRequired, "change http to https in the URL of {}"),
    (Cause::WrongPath, "correct the path in the URL of {}"),
    (Cause::WrongProtocol, "correct the URL or the protocol in the card of {}"),
    (Cause::CredentialsRejected, "set valid `credentials` in the card of {}"),
    (Cause::SecretMissing, "provide the file or variable in the `credentials` of {}"),
    (Cause::ProgramNotStarted, "install the program of {} and make it executable, or correct its `command`, `cwd` or `env`"),
];

/// The repairs that differ for a provider of models, which has no card.
#[rustfmt::skip]
const PROVIDER_REPAIRS: [(Cause, &str); 4] = [
    (Cause::CertificateUntrusted, "trust the CA of {} with `SSL_CERT_FILE`"),
    (Cause::WrongPath, "correct the `url` of {} in mesh.yaml (OpenAI's API ends in `/v1`) and restart the mesh"),
    (Cause::CredentialsRejected, "put a valid key into the `key_file` of {}"),
    (Cause::SecretMissing, "put the key into the `key_file` of {}"),
];

/// The advice after the failure of `call` in `step`.
pub(super) fn after_failure(call: &Call, step: Step, is_operator: bool) -> Advice {
    let ask_operator = || {
        let command = format!("kgents why {}", shell_word(&call.event));
        advice("ask an operator to run", command)
    };
    let is_operators =
        matches!(step, Step::Connection | Step::Mesh) && call.cause() != Cause::Paused;
    if !is_operator && (is_operators || call.depth > 0 && step != Step::Login) {
        return ask_operator();
    }
    let hint = || Some(advice(call.hint.trim_end_matches('.'), None));

    let found = specific(call, step, is_operator)
        .or_else(|| hint().filter(|hint| !hint.text.is_empty()))
        .or_else(|| general(call, step, is_operator));
    let mut next = found.unwrap_or_else(|| {
        if is_operator {
            advice("look for the cause with", CHECK.to_owned())
        } else {
            ask_operator()
        }
    });
    if let Some(cluster) = other_cluster(call) {
        next.text = format!("in the cluster `{cluster}`, {}", next.text);
    }
    next
}

/// The target's name in the cluster that decided the outcome.
fn name_at_home(call: &Call) -> &str {
    let strip = |cluster| call.target.strip_suffix(cluster)?.strip_suffix("--");
    other_cluster(call).and_then(strip).unwrap_or(&call.target)
}

/// The operator's repair for the call's cause.
fn repair(call: &Call) -> Option<String> {
    let (own, place): (&[_], _) = match call.target.strip_prefix("model:") {
        Some(model) => (&PROVIDER_REPAIRS, format!("the provider of `{model}`")),
        None if call.address.starts_with("http") => {
            (&[], format!("`{}` ({})", call.target, call.address))
        }
        None => (&[], format!("`{}`", call.target)),
    };
    let mut repairs = own.iter().chain(&REPAIRS);
    let (_, repair) = repairs.find(|(code, _)| *code == call.cause())?;
    Some(repair.replace("{}", &place))
}

/// How to raise the limit of the account that refused a call.
fn larger_budget(call: &Call) -> Advice {
    let account = &call.account;
    let raise = match account.strip_prefix("namespace.") {
        Some(namespace) => {
            format!("raise the share of `{namespace}` under `budget.shares` in the chart's values")
        }
        None if account.starts_with(USER_ACCOUNT_PREFIX) => {
            "raise `perUser` in the Budget of `mesh`, or give the user a Budget".to_owned()
        }
        None => format!("raise `tokens` or `cost` in the Budget of `{account}`"),
    };
    let resets = call.hint.split("; ").find(|part| part.contains("resets"));
    let wait = resets.map_or_else(String::new, |resets| format!(", or wait ({resets})"));
    advice(
        format!("{raise}{wait}; for its use, run"),
        format!(
            "kgents budget show {}",
            shell_word(&display_account(account))
        ),
    )
}

/// Advice that is more exact than the error's own hint.
fn specific(call: &Call, step: Step, is_operator: bool) -> Option<Advice> {
    let target = shell_word(&call.target);
    let run = if is_operator {
        "run"
    } else {
        "ask an operator to run"
    };
    // The errors of a sidecar's own port name its SPIFFE ID.
    let is_sidecar = call.message.strip_prefix('`').is_some_and(is_spiffe_id);
    if call.cause() == Cause::ConnectionRefused && is_sidecar {
        let text = format!(
            "start the sidecar of `{}`, or correct its `--advertise`, then run",
            call.target
        );
        return is_operator.then(|| advice(text, "kgents sidecars list".to_owned()));
    }
    if let Some(repair) = repair(call) {
        // A health probe passes at a target that answers, and providers get none.
        let is_probed = call.status.is_none()
            && call.cause() != Cause::WrongProtocol
            && !call.target.starts_with("model:");
        return is_operator.then(|| {
            if is_probed {
                advice(format!("{repair}, then run"), CHECK.to_owned())
            } else {
                advice(format!("{repair}, then repeat the call"), None)
            }
        });
    }
    Some(match (step, call.cause()) {
        (_, Cause::Paused) => advice(
            format!("to end the pause, {run}"),
            format!("kgents agents resume {}", shell_word(name_at_home(call))),
        ),
        (_, Cause::ProgramExited) if is_operator => advice(
            "correct what the program reports (it gets only the variables in its `env`), then run",
            format!("kgents agents restart {target}"),
        ),
        (Step::Timeout, _) if is_operator && !call.was_sent && !call.approval.is_empty() => {
            approval(call)
        }
        (Step::Request, _) if call.policy == "conversation-owner" => advice(
            "send the message with a new `contextId`, or without one",
            None,
        ),
        (Step::Policy, _) => permission::advise(call, is_operator),
        (Step::Login, _) => advice(
            "the user logs in there with",
            format!("kgents connect {target}"),
        ),
        // The mesh gives this name to the placeholder of a guard that is not in force.
        (Step::Reflex, _) if call.policy.ends_with("---missing") => advice(
            format!("the request is not at fault; to see why the rule is not loaded, {run}"),
            "kgents reflex list".to_owned(),
        ),
        (Step::Reflex | Step::RateLimit, _) if is_operator => {
            let rule = shell_word(call.policy.strip_prefix("reflex:")?);
            let first = if step == Step::Reflex {
                "change the request"
            } else {
                "wait"
            };
            advice(
                format!("{first}, or edit the rule; to read it, run"),
                format!("kgents reflex explain {rule}"),
            )
        }
        (Step::Routing, _) if is_operator && call.reason() == Reason::UnknownAgent => {
            let (agent, cluster) = call.target.rsplit_once("--")?;
            let text = format!(
                "if `{cluster}` is a cluster, its policies must permit `export` of `{agent}`, which may \
                 need a label on its card, and this cluster's must permit `import`; to list the clusters, run"
            );
            advice(text, "kgents federation status".to_owned())
        }
        (Step::Budget, _) if is_operator && !call.account.is_empty() => larger_budget(call),
        _ => return None,
    })
}

/// Advice for a failure without a hint.
fn general(call: &Call, step: Step, is_operator: bool) -> Option<Advice> {
    let target = &call.target;
    Some(match step {
        Step::Mesh | Step::Request if call.cause() == Cause::SidecarRefused => {
            let text = format!(
                "read the log of the sidecar of `{}`; for its state, run",
                name_at_home(call)
            );
            is_operator.then(|| advice(text, "kgents sidecars list".to_owned()))?
        }
        Step::Target if target.starts_with("model:") && matches!(call.status, Some(402 | 429)) => {
            advice(
                "wait, or check the quota and the billing of the provider's account",
                None,
            )
        }
        Step::Target if call.status == Some(429) => advice("wait, and send fewer calls", None),
        Step::Target if target.starts_with("model:") && call.status >= Some(500) => advice(
            "try again later, or add another provider of this model",
            None,
        ),
        Step::Target | Step::Request if target.starts_with("model:") && call.was_sent => advice(
            "correct the request or its model, as the provider says",
            None,
        ),
        Step::Target => advice(
            format!("correct the request, or look in the log of `{target}` for the error"),
            None,
        ),
        Step::Timeout => advice(
            format!("find out why `{target}` is slow, or raise its caller's `timeout`"),
            None,
        ),
        Step::Caller => advice(
            "raise the timeout of the caller's own client, or find out whether the caller or its cluster has crashed",
            None,
        ),
        Step::Authentication if call.policy == "removed-user" => advice(
            "an administrator can undo that with `kgents access readmit-user`",
            None,
        ),
        Step::Authentication if ["no-receipt", "no-sidecar"].contains(&&*call.policy) => advice(
            "have the caller send its calls to its own sidecar, or to the nucleus",
            None,
        ),
        Step::Authentication if call.policy == "forged-receipt" => advice(
            "the caller's certificate may be stolen; revoke it with `kgents identity revoke`",
            None,
        ),
        Step::Authentication => advice(
            "have the client log in, or send a key from `kgents keys create` as its bearer token",
            None,
        ),
        Step::Routing => advice("list the agents with", "kgents agents list".to_owned()),
        Step::Approval => advice(
            "repeat the call to ask again; for the decision, run",
            format!("kgents approvals show {}", shell_word(&call.approval)),
        ),
        Step::Delegation if is_operator => advice(
            "see all calls of the request with",
            format!("kgents audit tree {}", shell_word(&call.event)),
        ),
        Step::Reflex | Step::Request => advice("change the request", None),
        Step::RateLimit | Step::Budget => advice("try again later", None),
        _ => return None,
    })
}

/// The advice for a request in which no call has failed, if it needs any.
pub(super) fn without_failure(request: &Request, focus: &Call) -> Option<Advice> {
    let calls = request.calls.as_slice();
    let is_waiting = |held: &&Call| {
        let has_run = |call: &Call| call.approval == held.approval && call.ending != Ending::Held;
        held.ending == Ending::Held && !held.approval.is_empty() && !calls.iter().any(has_run)
    };
    if let Some(held) = calls.iter().find(is_waiting) {
        return Some(if request.is_operator {
            approval(held)
        } else {
            advice(
                "wait for an approver; for the decision, run",
                format!("kgents approvals show {}", shell_word(&held.approval)),
            )
        });
    }
    let is_fallback = focus
        .routing
        .as_ref()
        .is_some_and(|routing| routing.method() == RoutingMethod::Fallback);
    let text =
        "add the question to an agent's examples; `kgents route QUESTION --explain` has the scores";
    is_fallback.then(|| advice(text, None))
}

fn approval(call: &Call) -> Advice {
    let id = shell_word(&call.approval);
    advice(
        format!("review the call with `kgents approvals show {id}`; to permit it, run"),
        format!("kgents approvals approve {id}"),
    )
}

/// A sentence and the advice, if something outside the request's tree may explain `call`.
pub(super) fn from_surroundings(call: &Call, around: &Surroundings) -> Option<(String, Advice)> {
    let target = &call.target;
    if around.has_restarted && call.ending != Ending::Ok {
        let line = "The mesh restarted or changed its leader during this call, which cut off the calls that it was serving.";
        let text = format!("check whether `{target}` has done the work, then repeat the call");
        return Some((line.to_owned(), advice(text, None)));
    }
    let (event, callee, reason) = around.unlinked.as_ref()?;
    let line = format!(
        "Meanwhile a call of `{target}` to `{callee}` got {reason}. It had no `baggage` header, so it may belong to this request."
    );
    let text = format!("have `{target}` pass on `baggage`; to explain its call, run");
    Some((
        line,
        advice(text, format!("kgents why {}", shell_word(event))),
    ))
}
