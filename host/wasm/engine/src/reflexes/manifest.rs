//! A reflex's manifest: its trigger, state and permitted actions. It is stored in a custom
//! section of the component, so a reflex deploys as one file.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Entry, Moment, Pheromone, Value};

/// Most pheromones that a reflex is shown at once, the strongest: with more, what one
/// run can cost would have no bound.
pub const SENSED_MAX: usize = 1_000;

/// Name of the custom section; its content is JSON.
const SECTION: &str = "kgents:reflex";
/// Of every component: magic, and the version that tells it from a module.
const PREAMBLE: [u8; 8] = *b"\0asm\x0d\0\x01\0";
/// Id of custom sections.
const CUSTOM: u8 = 0;

/// What a compiled reflex says of itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    /// An RFC 1123 label, unique among the reflexes of a mesh.
    pub name: String,
    /// One sentence for a person.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Tells this rule from other versions of it: hexadecimal digits.
    pub version: String,
    /// What wakes it.
    pub trigger: Trigger,
    /// What it remembers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory: Vec<Cell>,
    /// What it may do; the mesh does nothing else for it.
    pub may: Vec<Deed>,
    /// Names of the counters it adds to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub counts: Vec<String>,
    /// Of one that senses: with less in the air its condition is false, and it need not
    /// be run.
    #[serde(default, skip_serializing_if = "Least::is_nothing")]
    pub least: Least,
    /// While that holds its condition is false, and it need not be run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause: Option<Pause>,
    /// Whether it looks at what a caller wrote: a request's text or headers. One that does
    /// not need not be shown them.
    #[serde(default = "yes", skip_serializing_if = "Clone::clone")]
    pub reads_words: bool,
    /// Whether it reads `request.skill`, which is known only after routing unless the caller names it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reads_skill: bool,
    /// Most that one run can cost, in steps.
    pub cost: u64,
}

const fn yes() -> bool {
    true
}

/// So many pheromones, each at least so strong.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Least {
    /// How many.
    pub count: u32,
    /// 0.0 to 1.0.
    pub intensity: f64,
}

impl Least {
    /// It may act with nothing in the air.
    pub const NOTHING: Self = Self {
        count: 0,
        intensity: 0.0,
    };
    /// More than anybody is ever shown.
    pub const NEVER: Self = Self {
        count: u32::MAX,
        intensity: 0.0,
    };

    /// Whether that much is among these, strongest first.
    pub fn is_in(&self, sensed: &[Pheromone]) -> bool {
        let Some(last) = self.count.checked_sub(1) else {
            return true;
        };
        let last = sensed.get(last as usize);
        last.is_some_and(|one| one.intensity >= self.intensity)
    }

    fn is_nothing(&self) -> bool {
        self.count == 0
    }
}

impl Default for Least {
    fn default() -> Self {
        Self::NOTHING
    }
}

/// A time that it remembers is less than so long ago, as in "not again within a minute".
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Pause {
    /// The timestamp in its memory.
    pub since: String,
    /// In nanoseconds.
    pub lasts: i64,
}

impl Pause {
    /// Whether it holds at `now`, with these memories. A time to come, which a clock that
    /// was ahead leaves behind, is for the rule to judge.
    pub fn holds(&self, now: Moment, memory: &[Entry]) -> bool {
        let since = memory.iter().find(|entry| entry.name == self.since);
        let Some(Value::Moment(since)) = since.map(|entry| &entry.value) else {
            return false;
        };
        let at = |moment: Moment| {
            i128::from(moment.seconds) * 1_000_000_000 + i128::from(moment.nanoseconds)
        };
        // What is no duration of 64 bits is a fault, and for the rule to tell.
        i64::try_from(at(now) - at(*since)).is_ok_and(|passed| (0..self.lasts).contains(&passed))
    }
}

/// What wakes a reflex. What is filtered here never reaches it, and costs nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Trigger {
    /// Looks at the pheromones of one type, again and again.
    Sense {
        /// The type, for example `WARNING`.
        kind: String,
        /// Between two looks; 10 ms to 1 h.
        every: Duration,
        /// Runs once for each value that pheromones have here.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        group_by: Option<GroupBy>,
    },
    /// Sees each request before it is routed.
    Request {
        /// Only those that name this agent.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<String>,
        /// Only those of this caller.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        from: Option<String>,
    },
    /// At its time.
    Schedule(Schedule),
    /// When an agent's health changes.
    Health {
        /// Only this agent's.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        agent: Option<String>,
    },
}

/// When a scheduled reflex runs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Schedule {
    /// So often, from a minute on at whole multiples of it since the Unix epoch; 1 s to 24 h.
    Every(Duration),
    /// Five fields of cron, in UTC.
    Cron(String),
}

/// What pheromones are grouped by.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum GroupBy {
    /// Whom they are meant for; broadcasts are in no group.
    Target,
    /// Who emitted them.
    Source,
}

/// One thing that a reflex remembers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cell {
    /// As expressions call it: `memory.NAME`.
    pub name: String,
    /// What it holds.
    #[serde(rename = "type")]
    pub of: Scalar,
}

/// What a memory can hold, by the names of CEL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names are the types'")]
pub enum Scalar {
    Bool,
    Int,
    Uint,
    Double,
    String,
    Timestamp,
    Duration,
}

/// Closed list of what a reflex can have done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Deed {
    /// Emit pheromones.
    Emit,
    /// Send agents messages.
    Call,
    /// Lead requests to agents.
    Route,
    /// Let requests pass.
    Allow,
    /// Refuse requests.
    Deny,
    /// Hold requests back.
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
}

/// A component that is no reflex, or a broken one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Not the bytes of a component.
    #[error("not a WebAssembly component")]
    NoComponent,
    /// A component without the section.
    #[error("the component is not a reflex: it has no manifest declaring a trigger")]
    NoReflex,
    /// A section that cannot be read.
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
    /// Reads it out of a component.
    ///
    /// # Errors
    /// When the bytes are no component, or none with a manifest that can be read.
    pub fn read(component: &[u8]) -> Result<Self, Error> {
        let mut rest = component
            .strip_prefix(&PREAMBLE)
            .ok_or(Error::NoComponent)?;
        while let Some((&id, after)) = rest.split_first() {
            let (content, next) = sized(after).ok_or(Error::NoComponent)?;
            rest = next;
            let named = if id == CUSTOM { sized(content) } else { None };
            if let Some((name, json)) = named
                && name == SECTION.as_bytes()
            {
                let manifest: Self =
                    serde_json::from_slice(json).map_err(|e| Error::Unclear(e.to_string()))?;
                return match is_label(&manifest.name) {
                    true => Ok(manifest),
                    false => Err(Error::Unclear(
                        "the name is not an RFC 1123 label".to_owned(),
                    )),
                };
            }
        }
        Err(Error::NoReflex)
    }

    /// Puts it at the end of a component, which has none yet.
    pub fn add(&self, component: &mut Vec<u8>) {
        // Every field has a JSON form.
        let json = serde_json::to_vec(self).unwrap_or_default();
        let mut content = Vec::with_capacity(json.len() + SECTION.len() + 2);
        number(SECTION.len(), &mut content);
        content.extend(SECTION.as_bytes());
        content.extend(json);
        component.push(CUSTOM);
        number(content.len(), component);
        component.extend(content);
    }
}

/// Whether a name can stand in paths, URLs and manifests as it is.
fn is_label(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.len() <= 63
        && name.bytes().all(inner)
        && !name.is_empty()
        && !name.starts_with('-')
        && !name.ends_with('-')
}

/// What a length in LEB128 stands before, and what comes after that.
fn sized(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut length = 0_usize;
    for (place, byte) in bytes.iter().enumerate().take(5) {
        length |= usize::from(byte & 0x7f) << (7 * place);
        if byte & 0x80 == 0 {
            return bytes.get(place + 1..)?.split_at_checked(length);
        }
    }
    None
}

/// Writes a length as LEB128.
fn number(mut length: usize, into: &mut Vec<u8>) {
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
            may: vec![Deed::Emit],
            counts: Vec::new(),
            least: Least {
                count: 3,
                intensity: 0.3,
            },
            pause: Some(Pause {
                since: "last".into(),
                lasts: 1,
            }),
            reads_words: false,
            reads_skill: false,
            cost: 7,
        }
    }

    #[test]
    fn a_component_says_what_it_is() {
        for length in [0, 1, 127, 128, 20_000] {
            let manifest = manifest(&"x".repeat(length));
            let mut component = PREAMBLE.to_vec();
            component.extend([CUSTOM, 3, 1, b'n', 0]);
            manifest.add(&mut component);
            assert_eq!(Manifest::read(&component), Ok(manifest));
        }
    }

    #[test]
    fn a_pause_is_over_after_its_time_and_holds_for_no_time_to_come() {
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
    fn what_is_no_reflex_says_so() {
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
