//! One policy set, with its annotations.

use kgents_engine::deciders::policy::{Query, Source, Subject, ToolRule, Verdict};
use kgents_engine::{Error, LoadError, Policy, PolicySet};
use kgents_ports::{DependsOn, PolicyDecision};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroUsize;
use std::sync::Arc;

/// The name of the marker source that makes the decider enforce `@shadow` policies.
const SHADOW: &str = "@shadow";

pub(crate) struct LoadedSet {
    /// A hash of its files, independent of their order.
    pub digest: [u8; 32],
    pub set: PolicySet,
    /// The same set with its `@shadow` policies enforced, if it has any.
    pub shadow: Option<PolicySet>,
    pub ids: Vec<Arc<str>>,
    /// The ids of the policies with `@audit`.
    audited: HashSet<Arc<str>>,
    /// The policies about tools, by id.
    pub tool_rules: BTreeMap<Arc<str>, ToolRule>,
    /// False if no policy has a `when` or `unless` clause.
    may_have_conditions: bool,
    /// Its Kubernetes namespace; empty for the mesh folder.
    pub namespace: String,
    /// The prefix of its policy ids.
    pub prefix: String,
    pub sources: Vec<Source>,
}

impl LoadedSet {
    pub fn load(
        decider: &Policy,
        namespace: &str,
        sources: &[Source],
        instances_max: NonZeroUsize,
    ) -> Result<Self, LoadError> {
        let set = decider.load_limited(sources, instances_max)?;
        let prefix = match namespace {
            "" => String::new(),
            _ => format!("{namespace}/"),
        };
        let prefixed = |id: &String| Arc::from(format!("{prefix}{id}"));
        let names = ["shadow", "audit"].map(str::to_owned);
        // Reading annotations parses the policies again, so skip it if the text has none.
        let mut after_at = sources
            .iter()
            .flat_map(|source| source.text.split('@').skip(1));
        let may_have =
            after_at.any(|rest| names.iter().any(|name| rest.trim_start().starts_with(name)));
        let mut found = if may_have {
            decider.annotated(sources, &names)?
        } else {
            Vec::new()
        };
        let audited = found.pop().unwrap_or_default();
        let shadowed = found.pop().unwrap_or_default();
        let with_shadows = || {
            [
                sources,
                &[Source {
                    name: SHADOW.to_owned(),
                    text: String::new(),
                }],
            ]
            .concat()
        };
        let shadow = (!shadowed.is_empty())
            .then(|| decider.load_limited(&with_shadows(), NonZeroUsize::MIN));
        let with_prefix = |mut rule: ToolRule| {
            let id: Arc<str> = prefixed(&rule.id);
            rule.id = id.to_string();
            (id, rule)
        };
        let tool_rules = crate::tool_rules::find(decider, sources)?;
        Ok(Self {
            tool_rules: tool_rules.into_iter().map(with_prefix).collect(),
            may_have_conditions: sources
                .iter()
                .any(|source| may_have_condition(&source.text)),
            digest: digest(sources),
            ids: set.ids().iter().map(prefixed).collect(),
            audited: audited.iter().map(prefixed).collect(),
            set,
            shadow: shadow.transpose()?,
            namespace: namespace.to_owned(),
            prefix,
            sources: sources.to_vec(),
        })
    }

    pub fn judgement(&self, verdict: Verdict) -> PolicyDecision {
        for error in &verdict.errors {
            tracing::warn!(
                policy = verdict.policy,
                error,
                "a policy failed to evaluate, so the request is denied"
            );
        }
        let known = self
            .ids
            .iter()
            .find(|id| id.strip_prefix(&self.prefix) == Some(&verdict.policy));
        let is_audited = |index: &u32| {
            self.ids
                .get(*index as usize)
                .is_some_and(|id| self.audited.contains(id))
        };
        let rule = |id: Option<&Arc<str>>| self.tool_rules.get(id?);
        let checked_rules = verdict
            .checked
            .iter()
            .filter_map(|index| rule(self.ids.get(*index as usize)));
        let depends_on = checked_rules.map(|rule| {
            if rule.reads_arguments {
                DependsOn::Arguments
            } else {
                DependsOn::Item
            }
        });
        PolicyDecision {
            conditional_permits: Vec::new(),
            denies_origin: false,
            error: verdict.errors.first().map(|error| error.as_str().into()),
            depends_on: depends_on.max().unwrap_or_default(),
            arguments_read: None,
            approval: rule(known)
                .and_then(|rule| rule.approval.as_deref())
                .map(Arc::from),
            audit_required: !self.audited.is_empty() && verdict.checked.iter().any(is_audited),
            shadow: None,
            allowed: verdict.allowed,
            policy: known.cloned().unwrap_or_else(|| verdict.policy.into()),
            checked: verdict
                .checked
                .iter()
                .filter_map(|index| self.ids.get(*index as usize).cloned())
                .collect(),
        }
    }

    /// Adds the permits with a condition to each decision for which no permit has matched.
    pub fn add_conditional_permits(
        &self,
        subject: &Subject,
        queries: &[Query],
        decisions: &mut [PolicyDecision],
    ) -> Result<(), Error> {
        if !self.may_have_conditions {
            return Ok(());
        }
        // A `forbid` with `@approval` denies nothing by itself.
        let lacks_permit = |decision: &PolicyDecision| {
            !decision.allowed
                && (&*decision.policy == "default-deny" || decision.approval.is_some())
        };
        let pairs = queries.iter().zip(decisions);
        let (denied, decisions): (Vec<Query>, Vec<_>) = pairs
            .filter(|(_, decision)| lacks_permit(decision))
            .map(|(query, decision)| (query.clone(), decision))
            .unzip();
        if denied.is_empty() {
            return Ok(());
        }
        let found = self.set.conditional_permits(subject, &denied)?;
        for (decision, permits) in decisions.into_iter().zip(found) {
            let ids = permits
                .iter()
                .filter_map(|index| self.ids.get(*index as usize));
            decision.conditional_permits = ids.cloned().collect();
        }
        Ok(())
    }
}

fn may_have_condition(text: &str) -> bool {
    let lines = text.split(['\n', '\r']);
    let mut code = lines.filter(|line| !line.trim_start().starts_with("//"));
    code.any(|line| line.contains("when") || line.contains("unless"))
}

/// Hashes the policy files with their names, from which policy ids are derived.
fn digest(sources: &[Source]) -> [u8; 32] {
    let mut files: Vec<(&str, &str)> = sources
        .iter()
        .map(|source| (source.name.as_str(), source.text.as_str()))
        .collect();
    files.sort_unstable();
    let mut digest = Sha256::new();
    for text in files.into_iter().flat_map(|(name, text)| [name, text]) {
        digest.update((text.len() as u64).to_le_bytes());
        digest.update(text);
    }
    digest.finalize().into()
}
