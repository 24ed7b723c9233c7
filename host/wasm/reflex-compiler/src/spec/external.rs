//! The specification of a reflex that is written in Rust.

use std::collections::BTreeMap;

use kgents_engine::reflexes::{Input, Mode, ReflexAction};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Example, Memory, Metadata, ReflexKind, ReflexVersion, Trigger};

/// Declares a reflex whose component comes from another toolchain.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are those of `Reflex`")]
pub struct ExternalReflex {
    pub api_version: ReflexVersion,
    pub kind: ReflexKind,
    pub metadata: Metadata,
    pub spec: ExternalSpec,
}

/// Like [`super::Spec`], with `rust` in place of `when` and `then`.
#[derive(Clone, Debug, PartialEq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[expect(missing_docs, reason = "the fields are those of `Spec`")]
pub struct ExternalSpec {
    #[serde(default)]
    #[schemars(length(max = 300))]
    pub description: String,
    #[serde(default)]
    pub mode: Mode,
    pub trigger: Trigger,
    #[serde(default)]
    pub memory: BTreeMap<String, Memory>,
    pub rust: Declarations,
    #[serde(default)]
    pub examples: Vec<Example>,
}

/// The part of a manifest that the compiler would derive from `when` and `then`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Declarations {
    /// The permitted actions. The mesh executes no others.
    #[schemars(length(min = 1))]
    pub may: Vec<ReflexAction>,
    /// The inputs that the component reads. Default: `text`, `tool`, and for responses
    /// `whole_response`.
    #[serde(default)]
    pub reads: Option<Vec<Input>>,
    /// The categories that its redactions may name.
    #[serde(default)]
    pub categories: Vec<String>,
    /// The counters that it increments.
    #[serde(default)]
    pub counts: Vec<String>,
}
