//! Records the data class, purpose and subject that requests and cards declare.

use crate::request_path::operation_facts::input;
use crate::request_path::{AuditContext, ControlPlane, Exchange};
use kgents_audit::Processing;
use kgents_codecs::card::declarations::{
    DATA_CLASS_LABEL, PURPOSE_LABEL, SUBJECT_LABEL, SUBJECT_RULE, is_subject,
};
use kgents_directory::Agent;
use kgents_ports::Audit;
use kgents_ports::delegation::UNREAD_SUBJECT;
use kgents_ports::principal::Principal;
use kgents_types::{Call, DATA_CLASS_HEADER, Failure, FailureKind, SUBJECT_HEADER, is_label};

const PURPOSE_HEADER: &str = "x-kgents-purpose";

pub(crate) fn header<'a>(call: &'a Call, name: &str) -> Option<&'a str> {
    call.headers
        .iter()
        .find(|(known, _)| known == name)
        .map(|(_, value)| value.as_str())
}

/// Attaches the data class and subject that the request declares to the principal.
pub(crate) fn with_data_class(principal: Principal, call: &Call) -> Result<Principal, Failure> {
    let is_invalid = |name: &&str| header(call, name).is_some_and(|value| !is_label(value));
    if let Some(name) = [DATA_CLASS_HEADER, PURPOSE_HEADER]
        .into_iter()
        .find(is_invalid)
    {
        return Err(Failure::new(
            FailureKind::InvalidParams,
            format!("`{name}` must be one RFC 1123 label"),
        )
        .hint("use lower-case letters, digits and `-`, for example `eu-personal`"));
    }
    let principal = match header(call, SUBJECT_HEADER) {
        Some(subject) if is_subject(subject) => principal.about(subject),
        Some(_) => {
            let message = format!("`{SUBJECT_HEADER}` {SUBJECT_RULE}");
            return Err(Failure::new(FailureKind::InvalidParams, message));
        }
        None => principal,
    };
    Ok(header(call, DATA_CLASS_HEADER)
        .into_iter()
        .fold(principal, Principal::declaring))
}

pub(crate) fn purpose(call: &Call) -> Option<String> {
    header(call, PURPOSE_HEADER)
        .filter(|value| is_label(value))
        .map(str::to_owned)
}

/// Records that the request is sent to `agent`, with its data class, purpose and regions.
/// `region` is that of this cluster.
pub(crate) fn note_sent(
    region: &Option<String>,
    processing: &mut Processing,
    principal: &Principal,
    agent: &Agent,
) {
    let home = principal.home_cluster();
    let label = |name| agent.card.labels.get(name).cloned();
    *processing = Processing {
        data_class: processing
            .data_class
            .take()
            .or_else(|| label(DATA_CLASS_LABEL)),
        purpose: processing.purpose.take().or_else(|| label(PURPOSE_LABEL)),
        from_region: home.map_or(region, |home| &home.region).clone(),
        to_region: if agent.is_remote() {
            &agent.region
        } else {
            region
        }
        .clone(),
        to_cluster: agent.is_remote().then(|| agent.cluster.to_string()),
        sent: true,
        tokens: None,
        ..std::mem::take(processing)
    };
}

impl Exchange {
    /// Notes the data subject that the agent's card names, unless the request has one.
    pub(crate) async fn note_card_subject(
        &self,
        audit_context: &mut AuditContext,
        principal: &Principal,
        agent: &Agent,
        call: &Call,
    ) -> Result<(), Failure> {
        match agent.card.labels.get(SUBJECT_LABEL) {
            Some(subject) if principal.subject().is_none() => {
                note_subject(&*self.audit, &*self.control, audit_context, subject, call).await
            }
            _ => Ok(()),
        }
    }
}

/// The failure of a call whose data subject's key cannot be read.
pub(crate) fn unreadable_subject_key() -> Failure {
    let message = "cannot open the key of the data subject";
    Failure::new(FailureKind::Unavailable, message).hint("try again; the mesh's log has the cause")
}

/// Pseudonymizes the event with the data subject's key. A sidecar has no such keys, so it
/// records no hash of the input.
pub(crate) async fn note_subject(
    audit: &dyn Audit,
    control: &dyn ControlPlane,
    audit_context: &mut AuditContext,
    subject: &str,
    call: &Call,
) -> Result<(), Failure> {
    audit_context.action.input_hash = audit.input_hash(&[]);
    let hop = audit_context.trace.hop.as_ref();
    if hop.is_some_and(|hop| hop.has_subject(UNREAD_SUBJECT)) {
        return Err(unreadable_subject_key());
    }
    if let Some(subjects) = control.subjects().cloned() {
        let subject = subject.trim().to_owned();
        let key = kgents_ports::blocking(move || {
            subjects.get_or_create(&subject).map_err(|error| {
                tracing::error!(%error, "cannot open the key of a data subject");
                unreadable_subject_key()
            })
        });
        let key = key.await?;
        audit_context.processing.subject = Some(key.pseudonym());
        audit_context.action.input_hash = key.input_hash(input(&call.operation));
    }
    Ok(())
}
