//! Collects the alerts and what each is about, and tells a viewer the names that it may see.
//!
//! The `agents` decider has the thresholds. The other alerts only show a state, such as a failing
//! audit log, and must also fire while that decider fails.

use std::collections::HashSet;
use std::time::Instant;

use kgents_budget::user_of;
use kgents_engine::Error;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_status::{Alert, AlertName, Status};
use kgents_types::caller::display;
use kgents_types::json::{clip, escape_invisible};

use crate::monitor::budgets::BudgetView;
use crate::monitor::findings::Finding;
use crate::monitor::status::Statuses;
use crate::monitor::{agents, database, upkeep};

/// The subjects that are kept for one alert. Each costs a viewer at most one policy check.
const SUBJECTS_MAX: usize = 1000;
/// The subjects that a viewer is told.
const NAMED_MAX: usize = 5;
const SUBJECT_CHARS_MAX: usize = 200;

/// The state of one alert.
pub(crate) struct Condition {
    pub name: AlertName,
    pub fires: bool,
    /// Holds no name that some viewer of the status may not see.
    pub message: String,
    /// The agents, callers, accounts or files that it is about.
    pub subjects: Vec<String>,
}

impl Condition {
    /// An alert that fires while it has a subject.
    pub fn about(name: AlertName, message: impl Into<String>, subjects: Vec<String>) -> Self {
        Self {
            name,
            fires: !subjects.is_empty(),
            message: message.into(),
            subjects,
        }
    }

    /// An alert about the mesh as a whole.
    pub fn when(name: AlertName, fires: bool, message: impl Into<String>) -> Self {
        Self {
            fires,
            ..Self::about(name, message, Vec::new())
        }
    }

    fn into_alert(self, cluster: &str) -> Alert {
        // A sidecar or another cluster can choose a name, and the metrics encoder does not escape labels.
        let printable = |subject: &String| {
            escape_invisible(&clip(subject, SUBJECT_CHARS_MAX)).replace(['"', '\\'], "?")
        };
        let mut seen = HashSet::new();
        let subjects = self.subjects.iter().map(printable);
        let distinct = subjects.filter(|subject| seen.insert(subject.clone()));
        Alert {
            name: self.name,
            cluster: cluster.to_owned(),
            message: self.message,
            subjects: distinct.take(SUBJECTS_MAX).collect(),
        }
    }
}

impl Statuses {
    /// The firing alerts, with all their subjects. `failure` is the decider's in computing `status`.
    pub(super) fn alerts(
        &self,
        status: &Status,
        budgets: &[BudgetView],
        failure: Option<Error>,
    ) -> Vec<Alert> {
        let judged = failure.map_or_else(|| self.of_thresholds(status, budgets), Err);
        let judged = judged.inspect_err(|error| tracing::error!(%error, "cannot check for alerts"));
        let mut all = Vec::from(agents::alerts(&status.agents));
        all.extend(of_anomalies(&self.anomalies()));
        all.extend(self.of_components(status));
        all.push(self.of_staleness(status, judged.is_err()));
        let (backlog, of_budgets) = judged.unwrap_or_default();
        all.extend(self.of_rules(backlog));
        all.extend(of_budgets);
        all.extend(database::alerts(&self.database.lock(), Instant::now()));
        all.extend(upkeep::alerts(&self.upkeep.lock()));
        all.push(self.of_prices(status, budgets));
        let firing = all.into_iter().filter(|condition| condition.fires);
        let cluster = self.handles.context.cluster();
        firing
            .map(|condition| condition.into_alert(cluster))
            .collect()
    }

    /// The message of `ProposalBacklog` if it fires, and the alerts about budgets.
    fn of_thresholds(
        &self,
        status: &Status,
        budgets: &[BudgetView],
    ) -> Result<(Option<String>, Vec<Condition>), Error> {
        let backlog = self
            .handles
            .decider
            .check_backlog(status.proposals.human_queue)?;
        Ok((backlog, self.budgets.alerts(budgets)?.into()))
    }

    fn of_staleness(&self, status: &Status, has_decider_failed: bool) -> Condition {
        if self.follower.state.lock().is_unreadable {
            let message = "the audit trail cannot be read; run `kgents audit verify`";
            return Condition::when(AlertName::StatusStale, true, message);
        }
        let is_unchecked = |warning: &upkeep::Warning| warning.cause == upkeep::Cause::Decider;
        let is_detection_failing = self.follower.state.lock().detection_failed_ms.is_some();
        if has_decider_failed || is_detection_failing || self.upkeep.lock().iter().any(is_unchecked)
        {
            let message =
                "the decider `agents` fails, so anomalies or alerts are missing; see the log";
            return Condition::when(AlertName::StatusStale, true, message);
        }
        Condition::when(
            AlertName::StatusStale,
            status.requests.is_none(),
            "the audit trail is still being read",
        )
    }

    fn anomalies(&self) -> Vec<Finding> {
        let directory = self.handles.registry.directory();
        let state = self.follower.state.lock();
        state
            .findings
            .anomalies(|name| directory.agent(name).is_some())
    }

    fn of_components(&self, status: &Status) -> [Condition; 6] {
        let silent = status.peers.iter().filter(|peer| peer.state != "live");
        let silent: Vec<String> = silent.map(|peer| peer.cluster.clone()).collect();
        let down = status.components.iter().filter(|one| one.problem.is_some());
        let down: Vec<String> = down.map(|component| component.name.clone()).collect();
        let refused_joins = self.follower.state.lock().findings.refused_joins();
        [
            Condition::when(
                AlertName::AuditFailing,
                self.handles.log.is_failing(),
                "the audit log cannot be written",
            ),
            Condition::about(
                AlertName::ClusterUnreachable,
                format!("not live: {}", silent.join(", ")),
                silent,
            ),
            Condition::about(
                AlertName::DecidersUnreachable,
                format!("deciders that are down: {}", down.join(", ")),
                down,
            ),
            Condition::when(
                AlertName::EncoderFailing,
                self.handles.registry.embedder().failure().is_some(),
                "the encoder fails, so questions are routed by keywords only; see the log",
            ),
            Condition::when(
                AlertName::RetentionFailing,
                (self.is_retention_failing)(),
                "archiving or expiry fails; see the log",
            ),
            Condition {
                name: AlertName::SidecarNotJoined,
                fires: refused_joins.is_some(),
                message: "a sidecar was refused; restart it with a token from `kgents identity join AGENT`"
                    .to_owned(),
                subjects: refused_joins.unwrap_or_default(),
            },
        ]
    }

    fn of_prices(&self, status: &Status, budgets: &[BudgetView]) -> Condition {
        let has_cost_limit = budgets.iter().any(|view| {
            let per_user = view.per_user.and_then(|limits| limits.cost_limit);
            view.cost_limit.or(per_user).is_some()
        });
        let unpriced = &self.follower.state.lock().unpriced;
        Condition::about(
            AlertName::UsageUnpriced,
            "model calls may cost more than they are charged; add the missing prices to mesh.yaml",
            unpriced.missing(&self.handles.models, has_cost_limit, status.at_ms),
        )
    }

    fn of_rules(&self, backlog: Option<String>) -> [Condition; 3] {
        let handles = &self.handles;
        let problems = handles.policies.status().problems;
        // A problem begins with its file, and may go on to quote the policy.
        let files = problems.iter().filter_map(|line| line.split(':').next());
        let resources = handles.policies.invalid_resources();
        [
            Condition::about(
                AlertName::PoliciesInvalid,
                "the latest policies are not in force",
                files.map(str::to_owned).chain(resources).collect(),
            ),
            Condition::when(
                AlertName::ProposalBacklog,
                backlog.is_some(),
                backlog.unwrap_or_default(),
            ),
            Condition {
                name: AlertName::ReflexesNotInForce,
                fires: handles.reflexes.is_any_unenforced(),
                message: handles.reflexes.unenforced_summary(),
                subjects: handles.reflexes.unenforced_names(),
            },
        ]
    }

    /// Keeps the first subjects that the viewer may know, and names them in the messages.
    pub(super) fn name_subjects(&self, alerts: &mut [Alert], viewer: &Principal, may_audit: bool) {
        for alert in alerts {
            let subjects = std::mem::take(&mut alert.subjects).into_iter();
            let known = subjects.filter(|name| self.may_know(viewer, may_audit, &alert.name, name));
            alert.subjects = known.take(NAMED_MAX).collect();
            if !alert.subjects.is_empty() && !names_its_subjects(&alert.name) {
                alert.message = format!("{} ({})", alert.message, alert.subjects.join(", "));
            }
            if alert.name == AlertName::Anomalies
                && may_audit
                && let Some(latest) = self.anomalies().first()
            {
                alert.message = format!("{}; latest: {}", alert.message, describe(latest));
            }
        }
    }

    fn may_know(
        &self,
        viewer: &Principal,
        may_audit: bool,
        alert: &AlertName,
        subject: &str,
    ) -> bool {
        let may = |action, resource| {
            let request = PolicyRequest::new(action, resource);
            self.handles.context.may(viewer, request).unwrap_or(false)
        };
        match alert {
            AlertName::AgentCallsFailing | AlertName::AgentsFailed => {
                let directory = self.handles.registry.directory();
                directory.agent(subject).is_some_and(|agent| {
                    let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
                    self.handles.context.may(viewer, request).unwrap_or(false)
                })
            }
            // A default budget has the name of its user.
            AlertName::BudgetExceeded
            | AlertName::BudgetNearLimit
            | AlertName::BudgetProjectedOver
                if user_of(subject).is_none() =>
            {
                may(Action::Balance, Resource::Account(subject))
            }
            _ => may_audit || names_its_subjects(alert),
        }
    }
}

/// Whether the alert's own message has its subjects, which every viewer may see.
const fn names_its_subjects(alert: &AlertName) -> bool {
    matches!(
        alert,
        AlertName::ClusterUnreachable
            | AlertName::ConfigurationDiffers
            | AlertName::DecidersUnreachable
            | AlertName::ReflexesNotInForce
    )
}

/// `Anomalies` and `LoopDetected`, from the findings that still stand, newest first.
fn of_anomalies(findings: &[Finding]) -> [Condition; 2] {
    let changes = findings.iter().filter(|one| one.is_tool_change()).count();
    let message = match changes {
        0 => "unusual access in the last hour",
        _ if changes == findings.len() => "a tool change in the last hour",
        _ => "unusual access and a tool change in the last hour",
    };
    let subject = |one: &Finding| match &one.anomaly.target {
        Some(tool) if one.is_tool_change() => tool.clone(),
        _ => display(&one.anomaly.caller).into_owned(),
    };
    let anomalies = findings.iter().map(|one| &one.anomaly);
    let loops = anomalies.filter(|anomaly| anomaly.request.is_some());
    let request = loops.clone().find_map(|anomaly| anomaly.request.as_deref());
    let request = request.unwrap_or_default();
    [
        Condition::about(
            AlertName::Anomalies,
            message,
            findings.iter().map(subject).collect(),
        ),
        Condition::about(
            AlertName::LoopDetected,
            format!("a request reached a loop limit; see `kgents audit tree {request}`"),
            loops.filter_map(|anomaly| anomaly.target.clone()).collect(),
        ),
    ]
}

/// The anomaly in words. Those of a tool change and of a loop end with a command already.
fn describe(finding: &Finding) -> String {
    let anomaly = &finding.anomaly;
    let text = anomaly.display_text();
    let event = anomaly.events.first();
    escape_invisible(&match event {
        Some(event) if !finding.is_tool_change() && anomaly.request.is_none() => {
            format!("{text}; see `kgents why {event}`")
        }
        _ => text,
    })
}
