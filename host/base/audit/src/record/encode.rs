//! Writes a record's JSON. serde_json would search every field name for characters to escape, and
//! names are half of a record. Here they are literals, and serde_json writes only the rare parts.
//!
//! INVARIANT: the bytes equal those of the derived `Serialize`. Each pattern names every field, so a
//! new field does not compile until it is written here.

use serde::Serialize;
use serde_json::Result;

use super::{Intent, Outcome, Record};
use crate::event::{
    Action, Agent, AgentAuditEvent, ApiVersion, Decision, Kind, Metadata, Routing, Spec, Trace,
};

/// Appends the JSON of `record` to `bytes`.
pub(super) fn record(record: &Record, bytes: &mut Vec<u8>) -> Result<()> {
    let mut json = Json(bytes);
    let carried = match record {
        Record::Intent(Intent {
            event,
            timestamp_ms,
            svid,
            action,
            target,
            trace_id,
            details,
            carried,
        }) => {
            json.text(r#"{"intent":{"event":"#, event)?;
            json.value(r#","timestamp_ms":"#, timestamp_ms)?;
            json.text(r#","svid":"#, svid)?;
            json.text(r#","action":"#, action.as_str())?;
            json.text(r#","target":"#, target)?;
            json.optional(r#","trace_id":"#, trace_id.as_ref())?;
            json.optional(r#","details":"#, details.as_ref())?;
            carried
        }
        Record::Outcome(Outcome { event, carried }) => {
            let AgentAuditEvent {
                api_version: ApiVersion::V1,
                kind: Kind::AgentAuditEvent,
                metadata,
                spec,
            } = &**event;
            json.raw(r#"{"outcome":{"event":{"apiVersion":"audit.kgents.io/v1","kind":"AgentAuditEvent""#);
            json.metadata(metadata)?;
            json.spec(spec)?;
            json.raw("}");
            carried
        }
    };
    json.optional(r#","carried":"#, carried.as_ref())?;
    json.raw("}}");
    Ok(())
}

/// Whether `text` has a character that a JSON string must escape. Source: RFC 8259 §7.
#[must_use]
pub fn needs_escaping(text: &str) -> bool {
    let is_special = |byte: &u8| (*byte < 0x20) | (*byte == b'"') | (*byte == b'\\');
    // With a fixed length and no early exit, the compiler checks a block at once.
    let has_special = |block: &[u8; 16]| {
        block
            .iter()
            .fold(false, |found, byte| found | is_special(byte))
    };
    let bytes = text.as_bytes();
    match bytes.last_chunk() {
        Some(last) => bytes.as_chunks().0.iter().any(has_special) || has_special(last),
        None => bytes.iter().any(is_special),
    }
}

/// Each method first writes `before`, which is the JSON up to the value.
struct Json<'a>(&'a mut Vec<u8>);

impl Json<'_> {
    fn metadata(&mut self, metadata: &Metadata) -> Result<()> {
        let Metadata {
            name,
            recorded_by,
            caller_event,
            caller_unverified,
            api_key,
            group_count,
            groups,
            groups_digest,
            chain,
            deciders,
        } = metadata;
        self.text(r#","metadata":{"name":"#, name)?;
        self.optional(r#","recordedBy":"#, recorded_by.as_ref())?;
        self.optional(r#","callerEvent":"#, caller_event.as_ref())?;
        self.optional(r#","callerUnverified":"#, caller_unverified.then_some(true))?;
        self.optional(r#","apiKey":"#, api_key.as_ref())?;
        self.optional(r#","groupCount":"#, *group_count)?;
        self.optional(r#","groups":"#, Some(groups).filter(|it| !it.is_empty()))?;
        self.optional(r#","groupsDigest":"#, groups_digest.as_ref())?;
        self.optional(r#","chain":"#, chain.as_ref())?;
        let deciders = (!deciders.is_empty()).then_some(deciders);
        self.optional(r#","deciders":"#, deciders)?;
        self.raw("}");
        Ok(())
    }

    fn spec(&mut self, spec: &Spec) -> Result<()> {
        let Spec {
            timestamp,
            agent:
                Agent {
                    name,
                    svid,
                    cluster,
                },
            action,
            decision,
            routing,
            trace: Trace { trace_id, span_id },
            processing,
        } = spec;
        self.text(r#","spec":{"timestamp":"#, timestamp)?;
        self.text(r#","agent":{"name":"#, name)?;
        self.text(r#","svid":"#, svid)?;
        self.text(r#","cluster":"#, cluster)?;
        self.raw("}");
        self.action(action)?;
        self.decision(decision)?;
        if let Some(Routing {
            method,
            confidence,
            fallback,
            latency_us,
            rule,
        }) = routing
        {
            self.text(r#","routing":{"method":"#, method.as_str())?;
            self.value(r#","confidence":"#, confidence)?;
            self.value(r#","fallback":"#, fallback)?;
            self.optional(r#","latency_us":"#, *latency_us)?;
            self.optional(r#","rule":"#, rule.as_ref())?;
            self.raw("}");
        }
        self.text(r#","trace":{"trace_id":"#, trace_id)?;
        self.text(r#","span_id":"#, span_id)?;
        self.raw("}");
        self.optional(
            r#","processing":"#,
            Some(processing).filter(|it| !it.is_empty()),
        )?;
        self.raw("}");
        Ok(())
    }

    fn action(&mut self, action: &Action) -> Result<()> {
        let Action {
            kind,
            target,
            method,
            operation,
            tool,
            prompt,
            resource,
            skill,
            approval,
            diff,
            input_hash,
        } = action;
        self.text(r#","action":{"type":"#, kind.as_str())?;
        self.text(r#","target":"#, target)?;
        self.text(r#","method":"#, method.as_str())?;
        self.optional(r#","operation":"#, operation.as_ref())?;
        self.optional(r#","tool":"#, tool.as_ref())?;
        self.optional(r#","prompt":"#, prompt.as_ref())?;
        self.optional(r#","resource":"#, resource.as_ref())?;
        self.optional(r#","skill":"#, skill.as_ref())?;
        self.optional(r#","approval":"#, approval.as_ref())?;
        self.optional(r#","diff":"#, diff.as_ref())?;
        self.text(r#","input_hash":"#, input_hash)?;
        self.raw("}");
        Ok(())
    }

    fn decision(&mut self, decision: &Decision) -> Result<()> {
        let Decision {
            outcome,
            policy,
            policies_checked,
            latency_ms,
            reason,
            shadow,
            audit_required,
            fault,
            retry_after_seconds,
            cause,
        } = decision;
        self.value(r#","decision":{"outcome":"#, outcome)?;
        self.text(r#","policy":"#, policy)?;
        self.value(r#","policies_checked":"#, policies_checked)?;
        self.value(r#","latency_ms":"#, latency_ms)?;
        self.optional(r#","reason":"#, reason.as_ref())?;
        self.optional(r#","shadow":"#, shadow.as_ref())?;
        self.optional(r#","audit_required":"#, audit_required.then_some(true))?;
        self.optional(r#","fault":"#, fault.as_ref())?;
        self.optional(r#","retry_after_seconds":"#, *retry_after_seconds)?;
        self.optional(r#","cause":"#, cause.as_ref())?;
        self.raw("}");
        Ok(())
    }

    fn raw(&mut self, json: &str) {
        self.0.extend_from_slice(json.as_bytes());
    }

    fn value(&mut self, before: &str, value: impl Serialize) -> Result<()> {
        self.raw(before);
        serde_json::to_writer(&mut *self.0, &value)
    }

    fn optional(&mut self, before: &str, value: Option<impl Serialize>) -> Result<()> {
        value.map_or(Ok(()), |value| self.value(before, value))
    }

    // Inlined, so that each `before` is copied without a call.
    #[inline(always)]
    fn text(&mut self, before: &str, text: &str) -> Result<()> {
        if needs_escaping(text) {
            return self.value(before, text);
        }
        self.raw(before);
        self.0.push(b'"');
        self.raw(text);
        self.0.push(b'"');
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    /// Replaces each text `"?"` by the next of `texts`, and drops the optional members that `keeps`
    /// says to. Their names start with `?`.
    fn fill(
        value: &mut Value,
        texts: &mut dyn Iterator<Item = String>,
        keeps: &mut dyn Iterator<Item = bool>,
    ) {
        match value {
            Value::String(text) if text == "?" => *text = texts.next().unwrap(),
            Value::Array(items) => items.iter_mut().for_each(|it| fill(it, texts, keeps)),
            Value::Object(members) => {
                for (name, mut member) in std::mem::take(members) {
                    if !name.starts_with('?') || keeps.next().unwrap() {
                        fill(&mut member, texts, keeps);
                        members.insert(name.replace('?', ""), member);
                    }
                }
            }
            _ => {}
        }
    }

    fn templates() -> [Value; 2] {
        let metadata = json!({
            "name": "?", "?recordedBy": "?", "?callerEvent": "?", "?callerUnverified": true,
            "?apiKey": "?", "?groupCount": 2, "?groups": ["?", "?"], "?groupsDigest": "?",
            "?chain": { "request": "?", "via": ["?"] },
        });
        let spec = json!({
            "timestamp": "?",
            "agent": { "name": "?", "svid": "?", "cluster": "?" },
            "action": {
                "type": "?", "target": "?", "method": "?", "?operation": "?", "?tool": "?",
                "?prompt": "?", "?resource": "?", "?skill": "?", "?approval": "?", "?diff": "?",
                "input_hash": "?",
            },
            "decision": {
                "outcome": "DENIED", "policy": "?", "policies_checked": ["?", "?"], "latency_ms": 7,
                "?reason": "?", "?shadow": { "allowed": true, "policy": "?" }, "?audit_required": true,
            },
            "?routing": { "method": "?", "confidence": 0.25, "fallback": false, "?latency_us": 9 },
            "trace": { "trace_id": "?", "span_id": "?" },
            "?processing": { "?purpose": "?", "?sent": true },
        });
        let event = json!({
            "apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent", "metadata": metadata, "spec": spec,
        });
        [
            json!({ "outcome": { "event": event, "?carried": { "task": "?" } } }),
            json!({ "intent": {
                "event": "?", "timestamp_ms": 1, "svid": "?", "action": "?", "target": "?", "?carried": ["?"],
                "?details": { "method": "?", "input_hash": "?", "?tool": "?" },
            } }),
        ]
    }

    #[test]
    fn a_special_character_is_found_at_every_position() {
        for (before, after) in (0..40).flat_map(|before| (0..40).map(move |after| (before, after)))
        {
            for (middle, expected) in [("\"", true), ("\\", true), ("\x1f", true), (" é", false)] {
                let text = "a".repeat(before) + middle + &"a".repeat(after);
                assert_eq!(needs_escaping(&text), expected, "{text:?}");
            }
        }
    }

    proptest! {
        #[test]
        fn a_record_is_encoded_exactly_as_serde_json_does(
            texts in prop::collection::vec("[a-z]{0,40}[\\x00-\\x20\"\\\\/\\x7fé\\u{2028}😀]?[a-z]{0,40}", 40),
            keeps in prop::collection::vec(any::<bool>(), 40),
        ) {
            for mut template in templates() {
                fill(&mut template, &mut texts.iter().cloned(), &mut keeps.iter().copied());
                let decoded = Record::decode(template.to_string().as_bytes()).unwrap();
                let mut bytes = Vec::new();
                record(&decoded, &mut bytes).unwrap();
                prop_assert_eq!(String::from_utf8(bytes).unwrap(), serde_json::to_string(&decoded).unwrap());
            }
        }
    }
}
