//! Decides what a provider's error says about the provider, and what the caller sees of it. Pure.

use std::time::Duration;

use kgents_engine::deciders::health::{self, Progress};
use kgents_http_client::{Diagnosis, asks_for_tls};
use kgents_types::cause::excerpt;
use kgents_types::fault::AGENT_STATUS;
use kgents_types::json::well_formed;
use kgents_types::{Cause, Failure, FailureKind, ProviderError};
use kgents_upstream::masking::Secrets;
use reqwest::header::HeaderMap;
use serde_json::Value;

/// How errors about the provider's account begin, in their message or one of their codes.
#[rustfmt::skip]
const ACCOUNT_FAULTS: [&str; 14] = [
    "account_deactivated", "api key expired", "api key not valid", "api_key_invalid",
    "authentication_error", "billing_", "failed_precondition", "incorrect api key",
    "insufficient balance", "insufficient_quota", "invalid_api_key",
    "this organization has been disabled", "you have reached your specified", "your credit balance",
];
/// Those of them that are about its key.
#[rustfmt::skip]
const KEY_FAULTS: [&str; 5] = [
    "api key ", "api_key_invalid", "authentication_error", "incorrect api key", "invalid_api_key",
];
/// The same for errors about the request, where a stream has no status to say so.
#[rustfmt::skip]
const REQUEST_FAULTS: [&str; 9] = [
    "400", "422", "badrequest", "content_filter", "context_length_exceeded", "exceed_context",
    "image_", "invalid_", "request_too_large",
];
/// How a 429 begins that no pause would cure, because the request alone exceeds the limit.
const TOO_LARGE: [&str; 2] = ["request too large", "request_too_large"];
/// Where errors have their message and codes. Gemini wraps its error in an array.
const LABELS: [&str; 5] = ["/message", "/code", "/type", "/status", "/details/0/reason"];
const ERRORS: [&str; 4] = ["/error", "/0/error", "/response/error", ""];

/// A failed attempt.
#[derive(Debug)]
pub(crate) struct Fault {
    pub failure: Failure,
    /// The evidence for the health decider. `None` if the fault says nothing about the provider.
    pub blame: Option<Progress>,
    /// The pause that the provider asked for.
    pub retry_after: Option<Duration>,
    /// Whether another provider might succeed.
    pub may_fail_over: bool,
}

impl Fault {
    /// The mesh refuses what the provider sent, so no other provider is tried.
    pub const fn refused(failure: Failure) -> Self {
        Self {
            failure,
            blame: None,
            retry_after: None,
            may_fail_over: false,
        }
    }

    const fn down(failure: Failure, blame: Progress) -> Self {
        Self {
            failure,
            blame: Some(blame),
            retry_after: None,
            may_fail_over: true,
        }
    }

    /// The mesh cannot use the provider's key, headers or URL.
    pub const fn unusable(failure: Failure) -> Self {
        Self::down(failure, Progress::Failed(health::Fault::Credentials))
    }

    /// The provider gave no usable response. `why` continues a sentence about it.
    pub fn invalid(provider: &str, why: &str) -> Self {
        let message = format!("the provider `{provider}` {why}");
        let failure = Failure::new(FailureKind::InvalidAgentResponse, message);
        Self::down(failure, Progress::Failed(health::Fault::Malformed))
    }

    /// The provider gave no response. `detail` has its URL and the error's sources.
    pub fn unreachable(
        provider: &str,
        diagnosis: &Diagnosis,
        detail: &str,
        is_connected: bool,
    ) -> Self {
        let failure = diagnosis.failure(&format!("the provider `{provider}`"));
        let blame = if is_connected {
            Progress::Failed(health::Fault::Unreachable)
        } else {
            Progress::NoConnection
        };
        Self::down(failure.with_detail(detail), blame)
    }

    /// The provider exceeded the time limit that `setting` names.
    pub fn late(provider: &str, limit: Duration, setting: &str) -> Self {
        let seconds = limit.as_secs_f32();
        let message = format!("the provider `{provider}` took longer than {seconds} s");
        let mut failure = Failure::new(FailureKind::TimedOut, message);
        failure.hint = Some(format!("raise its `{setting}` in mesh.yaml"));
        Self::down(failure, Progress::Failed(health::Fault::Timeout))
    }

    /// The provider sent an error. `retry_after` is the pause that it asked for.
    pub fn of(provider: &str, error: ProviderError, retry_after: Option<Duration>) -> Self {
        let status = error.status;
        let labels = labels(&error.body);
        let says = |starts: &[&str]| {
            labels
                .iter()
                .any(|label| starts.iter().any(|start| label.starts_with(start)))
        };
        let is_account = matches!(status, 401 | 402 | 407) || says(&ACCOUNT_FAULTS);
        let failed = |fault| Some(Progress::Failed(fault));
        let (blame, may_fail_over) = match status {
            _ if is_account => (failed(health::Fault::Credentials), true),
            400 | 413 | 422 => (None, false),
            200 if says(&REQUEST_FAULTS) => (None, false),
            429 if says(&TOO_LARGE) => (None, true),
            429 => (Some(Progress::RateLimited), true),
            300..=399 => (failed(health::Fault::Unreachable), true),
            200..=299 | 408 | 500.. => (failed(health::Fault::ServerError), true),
            // Such as 404, which any invented name of a model gets.
            _ => (None, true),
        };
        let kind = match status {
            200 => FailureKind::InvalidAgentResponse,
            400 | 404 | 413 | 422 => FailureKind::InvalidParams,
            429 => FailureKind::RateLimited,
            // The caller gets the mesh's own 502 for these, as for an agent.
            300..=399 | 401 | 407 => FailureKind::Unreachable,
            _ => FailureKind::Agent,
        };
        let failure = |why: &str| Failure::new(kind, format!("the provider `{provider}` {why}"));
        let detail = format!("HTTP {status}: {}", excerpt(error.body.as_bytes()));
        let cause = cause_of(status, says(&KEY_FAULTS), &error.body);
        let mut failure = match status {
            // The caller's client would blame its own key, and the body may quote part of the mesh's.
            401 | 407 => failure("refused the mesh's key").hint("check its `key_file`"),
            300..=399 => failure("answered with a redirect").hint("check its `url`"),
            _ => Failure {
                provider_error: Some(Box::new(error)),
                ..failure(&format!("answered {status} with an error"))
            },
        };
        if status != 200 {
            failure = failure.fact(AGENT_STATUS, status.to_string());
        }
        Self {
            failure: cause
                .into_iter()
                .fold(failure.with_detail(&detail), Failure::caused_by),
            blame,
            retry_after,
            may_fail_over,
        }
    }
}

fn cause_of(status: u16, blames_key: bool, body: &str) -> Option<Cause> {
    Some(match status {
        407 => Cause::Proxy,
        _ if status == 401 || blames_key => Cause::CredentialsRejected,
        // A 404 that names the model comes from the right path.
        404 if body.to_lowercase().contains("model") => return None,
        300..=399 | 404 | 405 => Cause::WrongPath,
        _ if asks_for_tls(status, body) => Cause::ExpectsTls,
        _ => return None,
    })
}

/// The message and codes of an error, in lower case. Only their beginnings are compared, since the
/// rest may quote the caller.
fn labels(body: &str) -> Vec<String> {
    let body: Value = serde_json::from_slice(&well_formed(body.as_bytes())).unwrap_or_default();
    let errors = ERRORS.iter().filter_map(|pointer| body.pointer(pointer));
    let values = errors.flat_map(|error| {
        LABELS
            .iter()
            .filter_map(|label| error.pointer(label))
            .chain([error])
    });
    let text = |value: &Value| match value {
        Value::String(text) => Some(text.to_lowercase()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    values.filter_map(text).collect()
}

/// The provider's response headers that the caller gets: request ids, rate limits and advice on
/// retries. Others name the operator's account, or set cookies.
pub(crate) fn passed_headers(headers: &HeaderMap, secrets: &Secrets) -> Vec<(String, String)> {
    let is_passed = |name: &str| {
        let parts = [
            "ratelimit",
            "rate-limit",
            "retry-after",
            "request-id",
            "requestid",
        ];
        let names = [
            "x-should-retry",
            "openai-model",
            "openai-processing-ms",
            "openai-version",
        ];
        !name.starts_with(kgents_codecs::headers::PREFIX)
            && (parts.iter().any(|part| name.contains(part)) || names.contains(&name))
    };
    let passed = headers.iter().filter(|(name, _)| is_passed(name.as_str()));
    passed
        .filter_map(|(name, value)| {
            Some((name.to_string(), secrets.mask_error(value.to_str().ok()?)))
        })
        .collect()
}

/// The pause that a response asks for.
pub(crate) fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = |name, unit: f64| {
        let number: f64 = headers.get(name)?.to_str().ok()?.trim().parse().ok()?;
        Duration::try_from_secs_f64(number * unit).ok()
    };
    seconds("retry-after-ms", 0.001).or_else(|| seconds("retry-after", 1.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_faults_of_the_provider_count_against_it() {
        let healthy = None;
        let account = Some(Progress::Failed(health::Fault::Credentials));
        let down = Some(Progress::Failed(health::Fault::ServerError));
        #[rustfmt::skip]
        let cases = [
            (400, r#"{"error":{"code":"context_length_exceeded"}}"#, healthy, false),
            (400, r#"{"error":{"message":"bad value `Your credit balance`"}}"#, healthy, false),
            (400, r#"{"error":{"message":"Your credit balance is too low"}}"#, account, true),
            (400, r#"[{"error":{"details":[{"reason":"API_KEY_INVALID"}]}}]"#, account, true),
            (404, r#"{"error":{"code":"DeploymentNotFound"}}"#, healthy, true),
            (429, r#"{"error":{"code":"insufficient_quota"}}"#, account, true),
            (429, r#"{"error":{"message":"Rate limit reached"}}"#, Some(Progress::RateLimited), true),
            (429, r#"{"error":{"message":"Request too large for gpt-5"}}"#, healthy, true),
            (500, "", down, true),
            (529, "<html>", down, true),
            (200, r#"{"type":"error","error":{"type":"overloaded_error"}}"#, down, true),
            (200, r#"{"response":{"error":{"code":"invalid_prompt"}}}"#, healthy, false),
        ];
        for (status, body, blame, may_fail_over) in cases {
            let error = ProviderError {
                status,
                body: body.to_owned(),
            };
            let fault = Fault::of("p", error.clone(), None);
            assert_eq!(
                (fault.blame, fault.may_fail_over),
                (blame, may_fail_over),
                "{body}"
            );
            assert_eq!(fault.failure.provider_error, Some(Box::new(error)));
        }
    }

    #[test]
    fn a_refused_key_is_not_the_callers_fault() {
        let error = ProviderError {
            status: 401,
            body: "sk-ab***cd".to_owned(),
        };
        let failure = Fault::of("p", error, None).failure;
        assert_eq!(
            (failure.codes().status, failure.provider_error),
            (502, None)
        );
    }
}
