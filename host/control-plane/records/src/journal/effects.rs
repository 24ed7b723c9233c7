//! The effects that an audit record carries.

use super::standbys::Origin;
use itoa::Buffer;
use kgents_audit::{Record, needs_escaping};
use kgents_budget::Entry;
use kgents_budget::lease::{Advance, Grant};
use kgents_ports::Reservation;
use kgents_ports::delegation::ChainEffects;
use kgents_ports::ownership::TaskOwner;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// The effects stored in an audit record, with everything needed to replay them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct RecordEffects {
    /// Milliseconds since the epoch; selects the budget window.
    pub at_ms: u64,
    /// The applied ledger entries, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ledger: Vec<Entry>,
    /// A task that began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub task: Option<TaskOwner>,
    /// Conversations that began.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conversations: Vec<TaskOwner>,
    /// The changes of the call's request.
    #[serde(default, skip_serializing_if = "ChainEffects::is_empty")]
    pub chain: ChainEffects,
    /// A change to a sidecar's state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sidecar: Option<SidecarChange>,
    /// The new total of an identity's charges without a report.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advance: Option<Advance>,
    /// Set if a standby serves the call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub standby: Option<Origin>,
}

/// The new state of a sidecar's account.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct SidecarChange {
    pub id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shipped: Option<u64>,
    /// Applies together with `shipped`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant: Option<Grant>,
    /// Ledger entries of the lease, whose reservation outlasts this record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ledger: Vec<Entry>,
}

fn effects_of(record: &Record) -> RecordEffects {
    let carried = match record {
        Record::Intent(intent) => &intent.carried,
        Record::Outcome(outcome) => &outcome.carried,
    };
    let effects = carried
        .as_ref()
        .and_then(|raw| serde_json::from_str(raw.get()).ok());
    effects.unwrap_or_default()
}

/// The owners of the tasks and conversations that began with a record.
pub fn owners(record: &Record) -> Vec<TaskOwner> {
    let effects = effects_of(record);
    effects
        .task
        .into_iter()
        .chain(effects.conversations)
        .collect()
}

/// Returns the tokens that a record of the nucleus's trail charged to the ledger.
pub fn charged_tokens(record: &Record) -> u64 {
    let effects = effects_of(record);
    let of_lease = effects.sidecar.iter().flat_map(|change| &change.ledger);
    let tokens = effects
        .ledger
        .iter()
        .chain(of_lease)
        .map(|entry| match entry {
            Entry::Settle { used: tokens, .. } | Entry::Charge { tokens, .. } => *tokens,
            _ => 0,
        });
    tokens.fold(0, u64::saturating_add)
}

/// Returns the tokens that a record of the nucleus's trail reserved for a call.
pub fn reserved_tokens(record: &Record) -> u64 {
    let effects = effects_of(record);
    let tokens = effects.ledger.iter().map(|entry| match entry {
        Entry::Reserve(reservation) => reservation.tokens,
        _ => 0,
    });
    tokens.fold(0, u64::saturating_add)
}

impl RecordEffects {
    /// Its JSON; `None` if it has no effects.
    pub fn raw(&self) -> Option<Box<RawValue>> {
        let has_owners = self.task.is_some() || !self.conversations.is_empty();
        let has_sender = self.sidecar.is_some() || self.standby.is_some();
        let is_only_ledger =
            !has_owners && !has_sender && self.chain.is_empty() && self.advance.is_none();
        let plain = match self.ledger.as_slice() {
            [] if is_only_ledger => return None,
            [entry] if is_only_ledger => plain_json(self.at_ms, entry),
            _ => None,
        };
        plain.or_else(|| serde_json::value::to_raw_value(self).ok())
    }
}

/// The JSON of effects that only reserve or settle tokens, as those of most records do. It takes a
/// third of the time of `Serialize`. `None` for any other entry.
fn plain_json(at_ms: u64, entry: &Entry) -> Option<Box<RawValue>> {
    let mut at = Buffer::new();
    let mut reserved_tokens = Buffer::new();
    let mut used_tokens = Buffer::new();
    let (reserved, before, [after, used]) = match entry {
        Entry::Reserve(reserved) => (reserved, r#""reserve","#, ["", ""]),
        Entry::Settle { reserved, used } => (
            reserved,
            r#""settle","reserved":{"#,
            [r#"},"used":"#, used_tokens.format(*used)],
        ),
        _ => return None,
    };
    let Reservation {
        account,
        consumer,
        tokens,
        cost_micros: 0,
        namespace: None,
        user_accounts,
    } = reserved
    else {
        return None;
    };
    if !user_accounts.is_empty() || needs_escaping(account) || needs_escaping(consumer) {
        return None;
    }
    #[rustfmt::skip]
    let json = [
        r#"{"at_ms":"#, at.format(at_ms), r#","ledger":[{"op":"#, before,
        r#""account":""#, account, r#"","consumer":""#, consumer,
        r#"","tokens":"#, reserved_tokens.format(*tokens), after, used, "}]}",
    ];
    // SAFETY: these parts are one JSON object without white space, since the texts need no escaping.
    Some(unsafe { RawValue::from_string_unchecked(json.concat()) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effects_are_encoded_exactly_as_serde_json_does() {
        let plain = Reservation {
            account: "mesh".into(),
            consumer: "é".into(),
            tokens: 7,
            ..Reservation::default()
        };
        for reserved in [
            Reservation {
                account: "a\"b".into(),
                ..plain.clone()
            },
            Reservation {
                consumer: "a\nb".into(),
                ..plain.clone()
            },
            Reservation {
                cost_micros: 1,
                ..plain.clone()
            },
            Reservation {
                namespace: Some("team".into()),
                ..plain.clone()
            },
            Reservation {
                user_accounts: vec!["ada".into()],
                ..plain.clone()
            },
            plain,
        ] {
            let settle = Entry::Settle {
                reserved: reserved.clone(),
                used: u64::MAX,
            };
            for ledger in [
                vec![Entry::Reserve(reserved)],
                vec![settle.clone()],
                vec![settle; 2],
            ] {
                let effects = RecordEffects {
                    at_ms: 5,
                    ledger,
                    ..RecordEffects::default()
                };
                assert_eq!(
                    effects.raw().unwrap().get(),
                    serde_json::to_string(&effects).unwrap()
                );
            }
        }
    }
}
