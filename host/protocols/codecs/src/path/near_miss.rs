//! Names the right path for one with a missing or surplus `/v1`, which a wrong base URL causes.

use http::Method;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};

use super::{Refusal, match_path};
use crate::passthrough;

/// The metadata key of the right path.
const PATH_FACT: &str = "path";

/// Whether a failure names the right path. Paths are public, so an unauthenticated caller gets it
/// too: its key may be in a header that counts only on the right path.
#[must_use]
pub fn names_right_path(failure: &Failure) -> bool {
    let mut facts = failure.metadata.iter();
    failure.kind == FailureKind::UnknownMethod && facts.any(|(name, _)| name == PATH_FACT)
}

/// Replaces the refusal of an unknown path, in the format of the API that was meant.
pub(super) fn explain(method: &Method, path: &str, refusal: Refusal) -> Refusal {
    if refusal.failure.kind != FailureKind::UnknownMethod {
        return refusal;
    }
    let added = (format!("/v1{path}"), "add `/v1` to the client's base URL");
    let surplus = path
        .strip_prefix("/v1")
        .filter(|rest| rest.starts_with('/'));
    let removed = surplus.map(|rest| (rest.to_owned(), "remove `/v1` from the client's base URL"));
    for (right, hint) in removed.into_iter().chain([added]) {
        let reply = match match_path(method, &right) {
            Ok(route) => route.reply(),
            Err(_) if passthrough::server(&right).is_some() => refusal.reply.clone(),
            Err(_) => continue,
        };
        let path = clip(path, 128);
        let right = clip(&right, 128);
        let message = format!("no such path: `{path}`; this API is at `{right}`");
        let failure = Failure::new(FailureKind::UnknownMethod, message).hint(hint);
        return Refusal::new(failure.fact(PATH_FACT, right), reply);
    }
    refusal
}
