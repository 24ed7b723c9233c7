//! Records Kubernetes Events.

use k8s_openapi::api::core::v1::ObjectReference;
use kube::Client;
use kube::api::ApiResource;
use kube::runtime::events::{Event, EventType, Recorder};

use crate::{Error, request};

/// The API server refuses a longer message.
const NOTE_BYTES_MAX: usize = 1024;

/// An Event to record.
#[derive(Clone, Debug, PartialEq)]
pub struct Report {
    /// The object that it is about; see [`reference`].
    pub about: ObjectReference,
    /// Whether its type is `Warning`.
    pub is_warning: bool,
    /// One word in upper camel case.
    pub reason: String,
    /// The message; it is cut at 1 KiB.
    pub message: String,
}

/// Records Events, and counts repetitions instead of creating new objects.
#[derive(Clone)]
pub struct Events(Recorder);

/// A reference to an object. `kubectl describe` finds Events only if it has the uid.
pub fn reference(
    resource: &ApiResource,
    namespace: &str,
    name: &str,
    uid: Option<String>,
) -> ObjectReference {
    ObjectReference {
        api_version: Some(resource.api_version.clone()),
        kind: Some(resource.kind.clone()),
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        uid,
        ..ObjectReference::default()
    }
}

impl Events {
    /// Events whose source is `reporter`.
    pub fn new(client: Client, reporter: &str) -> Self {
        Self(Recorder::new(client, reporter.into()))
    }

    /// Records one. It counts as a repetition if `action`, reason and object are the same as
    /// in the last six minutes, and then keeps its first message.
    ///
    /// # Errors
    /// The API server's answer.
    pub async fn record(&self, action: &str, report: &Report) -> Result<(), Error> {
        let end = report.message.floor_char_boundary(NOTE_BYTES_MAX);
        let event = Event {
            type_: if report.is_warning {
                EventType::Warning
            } else {
                EventType::Normal
            },
            reason: report.reason.clone(),
            note: report.message.get(..end).map(str::to_owned),
            action: action.to_owned(),
            secondary: None,
        };
        request("record an Event", self.0.publish(&event, &report.about)).await
    }
}
