//! A reflex's manifest: its trigger, state and permitted actions. It is stored in a custom
//! section of the component, so a reflex deploys as one file.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{CallTrigger, Entry, Input, Mode, Moment, Phase, Pheromone, Value};

/// Limit on the pheromones passed to one run, strongest first. It bounds the cost of a run.
pub const SENSED_MAX: usize = 1_000;

/// Name of the custom section; its content is JSON.
const SECTION: &str = "kgents:reflex";
/// Magic number and version of a component, as opposed to a core module.
const PREAMBLE: [u8; 8] = *b"\0asm\x0d\0\x01\0";
/// Id of custom sections.
const CUSTOM: u8 = 0;

/// The metadata of a compiled reflex.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// An RFC 1123 label, unique among the reflexes of a mesh.
    pub name: String,
    /// A one-sentence description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Identifies this version of the rule, in hexadecimal digits.
    pub version: String,
    /// The event that runs the reflex.
    pub trigger: Trigger,
    /// The variables that persist between runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory: Vec<Cell>,
    /// The permitted actions. The mesh executes no others.
    pub may: Vec<ReflexAction>,
    /// Names of the counters that it increments.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<String>,
    /// For a `sense` trigger: with fewer pheromones than this, the condition is false and the
    /// run can be skipped.
    #[serde(default, skip_serializing_if = "SenseThreshold::is_nothing")]
    pub least: SenseThreshold,
    /// A cooldown during which the condition is false and the run can be skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// Whether it reads a request's text or headers. If not, the host may omit them.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub reads_words: bool,
    /// Whether it reads `request.skill`, which is known only after routing unless the caller names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_skill: bool,
    /// Worst-case cost of one run, in steps.
    pub cost: u64,
    /// Set if the component exports `wit/call-reflex` instead of `wit/reflex`. The trigger is then
    /// [`Trigger::Request`], also for a rule on responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub calls: Option<CallTrigger>,
    /// Whether its actions take effect.
    #[serde(default, skip_serializing_if = "Mode::is_enforce")]
    pub mode: Mode,
}

const fn yes() -> bool {
    true
}

/// A threshold: at least `count` pheromones of at least `intensity`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SenseThreshold {
    /// Minimum number of pheromones.
    pub count: u32,
    /// Minimum intensity of each, 0.0 to 1.0.
    pub intensity: f64,
}

impl SenseThreshold {
    /// No threshold: the reflex may fire without any pheromones.
    pub const NOTHING: Self = Self {
        count: 0,
        intensity: 0.0,
    };
    /// A threshold that is never met.
    pub const NEVER: Self = Self {
        count: u32::MAX,
        intensity: 0.0,
    };

    /// Whether `sensed`, sorted strongest first, meets the threshold.
    pub fn is_in(&self, sensed: &[Pheromone]) -> bool {
        let Some(last) = self.count.checked_sub(1) else {
            return true;
        };
        let last = sensed.get(last as usize);
        last.is_some_and(|pheromone| pheromone.intensity >= self.intensity)
    }

    fn is_nothing(&self) -> bool {
        self.count == 0
    }
}

impl Default for SenseThreshold {
    fn default() -> Self {
        Self::NOTHING
    }
}

/// A cooldown that starts at a stored timestamp, as in "not again within a minute".
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pause {
    /// Name of the memory variable that holds the timestamp.
    pub since: String,
    /// Duration in nanoseconds.
    pub lasts: i64,
}

impl Pause {
    /// Whether the cooldown is active at `now`. A future timestamp, left by a clock that ran ahead,
    /// returns false so that the rule decides.
    pub fn holds(&self, now: Moment, memory: &[Entry]) -> bool {
        let since = memory.iter().find(|entry| entry.name == self.since);
        let Some(Value::Moment(since)) = since.map(|entry| &entry.value) else {
            return false;
        };
        let nanoseconds_of = |moment: Moment| {
            i128::from(moment.seconds) * 1_000_000_000 + i128::from(moment.nanoseconds)
        };
        // If the difference overflows 64 bits, run the rule so that it reports the fault.
        i64::try_from(nanoseconds_of(now) - nanoseconds_of(*since))
            .is_ok_and(|elapsed| (0..self.lasts).contains(&elapsed))
    }
}

/// The event that runs a reflex. The host applies these filters, so other events cost no run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Trigger {
    /// Polls the pheromones of one type.
    Sense {
        /// The type, for example `WARNING`.
        kind: String,
        /// Polling interval, 10 ms to 1 h.
        every: Duration,
        /// Runs once for each distinct value of this pheromone field.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        group_by: Option<GroupBy>,
    },
    /// Sees each request before it is routed.
    Request {
        /// Only requests that name this agent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<String>,
        /// Only requests from this caller.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from: Option<String>,
    },
    /// Runs on a schedule.
    Schedule(Schedule),
    /// Runs when an agent's health changes.
    Health {
        /// Only changes of this agent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        agent: Option<String>,
    },
}

/// The times at which a scheduled reflex runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Schedule {
    /// A fixed interval, 1 s to 24 h. Intervals of a minute or more are aligned to the Unix epoch.
    Every(Duration),
    /// A five-field cron expression, in UTC.
    Cron(String),
}

/// The field that pheromones are grouped by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupBy {
    /// The target agent. Broadcasts belong to no group.
    Target,
    /// The emitter.
    Source,
}

/// A variable that persists between runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cell {
    /// Expressions refer to it as `memory.NAME`.
    pub name: String,
    /// The variable's type.
    #[serde(rename = "type")]
    pub of: Scalar,
}

/// The CEL type of a memory variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the variants are named after CEL's types")]
pub enum Scalar {
    Bool,
    Int,
    Uint,
    Double,
    String,
    Timestamp,
    Duration,
}

/// The kinds of action that a reflex can request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReflexAction {
    /// Emit pheromones.
    Emit,
    /// Send messages to agents.
    Call,
    /// Route requests to agents.
    Route,
    /// Allow requests.
    Allow,
    /// Refuse requests.
    Deny,
    /// Rate-limit requests.
    Limit,
    /// Set an agent's health.
    Mark,
    /// Write into the log.
    Log,
    /// Add to counters.
    Count,
    /// Record Kubernetes Events.
    Event,
    /// Annotate Deployments.
    Annotate,
    /// Scale Deployments.
    Scale,
    /// Propose changes.
    Propose,
    /// Redact text.
    Redact,
    /// Set a tool's argument or a model's output cap.
    Set,
}

/// A component's manifest cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not a component.
    #[error("not a WebAssembly component")]
    NoComponent,
    /// The component has no manifest section.
    #[error("the component is not a reflex: it has no manifest declaring a trigger")]
    NoReflex,
    /// The manifest section is invalid.
    #[error("invalid reflex manifest: {0}")]
    Unclear(String),
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::NoComponent => "reflex-no-component",
            Self::NoReflex => "reflex-no-manifest",
            Self::Unclear(_) => "reflex-manifest",
        }
    }
}

impl Manifest {
    /// Whether a call that the reflex cannot evaluate must be refused: it is enforced, and can deny,
    /// redact or set.
    pub fn is_guard(&self) -> bool {
        let guards = [ReflexAction::Deny, ReflexAction::Redact, ReflexAction::Set];
        self.mode.is_enforce() && guards.iter().any(|action| self.may.contains(action))
    }

    /// Whether it must see a stream as one text. A rule that can deny does, because a piece of a text
    /// can look harmless.
    pub fn needs_whole_response(&self) -> bool {
        self.calls.as_ref().is_some_and(|calls| {
            let denies_text = calls.reads(Input::Text) && self.may.contains(&ReflexAction::Deny);
            calls.phase == Phase::Response && (calls.reads(Input::WholeResponse) || denies_text)
        })
    }

    /// Reads the manifest from a component's custom section.
    pub fn read(component: &[u8]) -> Result<Self, Error> {
        let json = section(component, SECTION)?.ok_or(Error::NoReflex)?;
        let manifest: Self =
            serde_json::from_slice(json).map_err(|e| Error::Unclear(e.to_string()))?;
        if !is_label(&manifest.name) {
            return Err(Error::Unclear(
                "the name is not an RFC 1123 label".to_owned(),
            ));
        }
        Ok(manifest)
    }

    /// Appends the manifest to a component that has none.
    pub fn add(&self, component: &mut Vec<u8>) {
        // Serializing these fields cannot fail.
        let json = serde_json::to_vec(self).unwrap_or_default();
        add_section(component, SECTION, &json);
    }
}

/// Returns the content of a component's first custom section of this name.
pub(super) fn section<'a>(component: &'a [u8], name: &str) -> Result<Option<&'a [u8]>, Error> {
    let mut rest = component
        .strip_prefix(&PREAMBLE)
        .ok_or(Error::NoComponent)?;
    while let Some((&id, after)) = rest.split_first() {
        let (content, next) = split_length_prefixed(after).ok_or(Error::NoComponent)?;
        rest = next;
        if id == CUSTOM
            && let Some((found, content)) = split_length_prefixed(content)
            && found == name.as_bytes()
        {
            return Ok(Some(content));
        }
    }
    Ok(None)
}

/// Appends a custom section to a component.
pub(super) fn add_section(component: &mut Vec<u8>, name: &str, json: &[u8]) {
    let mut content = Vec::with_capacity(json.len() + name.len() + 2);
    write_leb128(name.len(), &mut content);
    content.extend(name.as_bytes());
    content.extend(json);
    component.push(CUSTOM);
    write_leb128(content.len(), component);
    component.extend(content);
}

/// Whether `name` is an RFC 1123 label, and so needs no escaping in paths, URLs and manifests.
fn is_label(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.len() <= 63
        && name.bytes().all(inner)
        && !name.is_empty()
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// Splits off a LEB128-length-prefixed slice. Returns the slice and the remaining bytes.
fn split_length_prefixed(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut length = 0_usize;
    for (index, byte) in bytes.iter().enumerate().take(5) {
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return bytes.get(index + 1..)?.split_at_checked(length);
        }
    }
    None
}

/// Writes a length as LEB128.
fn write_leb128(mut length: usize, into: &mut Vec<u8>) {
    while length >= 0x80 {
        into.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    into.push(length as u8);
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn manifest(description: &str) -> Manifest {
        Manifest {
            name: "back-off".into(),
            description: description.into(),
            version: "0a".into(),
            trigger: Trigger::Sense {
                kind: "WARNING".into(),
                every: Duration::from_millis(100),
                group_by: Some(GroupBy::Target),
            },
            memory: vec![Cell {
                name: "last".into(),
                of: Scalar::Timestamp,
            }],
            may: vec![ReflexAction::Emit],
            counts: Vec::new(),
            least: SenseThreshold {
                count: 3,
                intensity: 0.3,
            },
            pause: Some(Pause {
                since: "last".into(),
                lasts: 1,
            }),
            reads_words: false,
            reads_skill: false,
            calls: None,
            mode: Default::default(),
            cost: 7,
        }
    }

    #[test]
    fn a_manifest_round_trips() {
        for length in [0, 1, 127, 128, 20_000] {
            let manifest = manifest(&"x".repeat(length));
            let mut component = PREAMBLE.to_vec();
            component.extend([CUSTOM, 3, 1, b'n', 0]);
            manifest.add(&mut component);
            assert_eq!(Manifest::read(&component), Ok(manifest));
        }
    }

    #[test]
    fn a_pause_expires_and_ignores_future_timestamps() {
        let pause = Pause {
            since: "last".into(),
            lasts: 60_000_000_000,
        };
        let at = |seconds| Moment {
            seconds,
            nanoseconds: 0,
        };
        for (last, holds) in [
            (39, false),
            (40, false),
            (41, true),
            (100, true),
            (101, false),
        ] {
            let last = Entry {
                name: "last".into(),
                value: Value::Moment(at(last)),
            };
            assert_eq!(
                pause.holds(at(100), std::slice::from_ref(&last)),
                holds,
                "{last:?}"
            );
        }
        assert!(!pause.holds(at(100), &[]));
    }

    #[test]
    fn a_response_rule_that_can_deny_or_lists_no_inputs_sees_the_whole_response() {
        for (reads, may, is_whole) in [
            (r#","reads":["text"]"#, ReflexAction::Redact, false),
            (r#","reads":["text"]"#, ReflexAction::Deny, true),
            (r#","reads":[]"#, ReflexAction::Deny, false),
            ("", ReflexAction::Redact, true),
        ] {
            let calls = format!(r#"{{"phase":"response","kinds":["models"]{reads}}}"#);
            let manifest = Manifest {
                calls: Some(serde_json::from_str(&calls).unwrap()),
                may: vec![may],
                ..manifest("")
            };
            assert_eq!(manifest.needs_whole_response(), is_whole, "{calls}");
        }
    }

    #[test]
    fn invalid_components_are_rejected() {
        assert_eq!(Manifest::read(b"\0asm\x01\0\0\0"), Err(Error::NoComponent));
        assert_eq!(Manifest::read(&PREAMBLE), Err(Error::NoReflex));
        for name in ["", "../x", "A", "-a", "a-", "a b", &"a".repeat(64)] {
            let mut component = PREAMBLE.to_vec();
            let name = name.to_owned();
            Manifest {
                name,
                ..manifest("")
            }
            .add(&mut component);
            let refused = Manifest::read(&component);
            assert!(matches!(refused, Err(Error::Unclear(_))), "{refused:?}");
        }
        let mut cut = PREAMBLE.to_vec();
        manifest("").add(&mut cut);
        cut.pop();
        assert_eq!(Manifest::read(&cut), Err(Error::NoComponent));
    }

    proptest! {
        #[test]
        fn a_damaged_manifest_does_not_panic(
            changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        ) {
            let mut component = PREAMBLE.to_vec();
            manifest("a rule").add(&mut component);
            for (at, byte) in changes {
                *at.get_mut(&mut component[PREAMBLE.len()..]) = byte;
            }
            let _ = Manifest::read(&component);
        }
    }
}
