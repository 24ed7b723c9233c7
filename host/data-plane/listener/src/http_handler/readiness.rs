//! Derives the `/readyz` response from the state of policies and reflexes.

use http::StatusCode;
use kgents_authorization::PolicyStatus;

/// The problems of a mesh's reflexes, one line each.
#[derive(Debug, Default)]
pub struct ReflexStatus {
    /// The operator's rules that could deny, redact or set, and are not in force.
    pub missing_guards: Vec<String>,
    /// The files that failed to load.
    pub problems: Vec<String>,
}

/// The mesh is not ready if broken policies left none loaded, or a guard is not in force.
pub(super) fn of(policies: &PolicyStatus, reflexes: &ReflexStatus) -> (StatusCode, String) {
    let ready = StatusCode::OK;
    let unready = StatusCode::SERVICE_UNAVAILABLE;
    let (status, summary, lines) = if !policies.problems.is_empty() && policies.in_force == 0 {
        let summary = "no policy is loaded, so all requests are denied:";
        (unready, summary, &policies.problems)
    } else if !reflexes.missing_guards.is_empty() {
        let summary = "a reflex is not in force, so the calls that it guards are denied:";
        (unready, summary, &reflexes.missing_guards)
    } else if !policies.problems.is_empty() {
        let summary = "ready, but the latest policies failed to load:";
        (ready, summary, &policies.problems)
    } else if !reflexes.problems.is_empty() {
        let summary = "ready, but the latest reflexes failed to load:";
        (ready, summary, &reflexes.problems)
    } else {
        return (ready, "ready\n".to_owned());
    };
    (status, format!("{summary}\n{}\n", lines.join("\n")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mesh_whose_broken_policies_leave_none_in_force_is_not_ready() {
        let check = |in_force, problems: &[&str]| {
            let problems = problems.iter().map(ToString::to_string).collect();
            of(
                &PolicyStatus { in_force, problems },
                &ReflexStatus::default(),
            )
        };
        assert_eq!(check(0, &[]), (StatusCode::OK, "ready\n".to_owned()));
        let (status, message) = check(0, &["a.cedar:1: no"]);
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(
            message,
            "no policy is loaded, so all requests are denied:\na.cedar:1: no\n"
        );
        let (status, message) = check(1, &["a.cedar:1: no"]);
        assert_eq!(status, StatusCode::OK);
        assert!(message.starts_with("ready, but"), "{message}");
    }
}
