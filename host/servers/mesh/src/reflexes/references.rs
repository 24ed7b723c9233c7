//! Finds the agents, tools and models that rules name and the mesh does not have.

use std::collections::{BTreeMap, BTreeSet};

use kgents_config::folder::RuleFile;
use kgents_config::{Card, Config, MeshFile};
use kgents_config_yaml::Node;
use kgents_directory::{BUILTIN_AGENTS, Directory};
use kgents_engine::reflexes::{CallKind, Manifest, Phase, Trigger};
use serde_json::Value;

/// How to fix a name that does not exist.
pub const UNKNOWN_NAME_FIX: &str = "correct the name in the rule, or add it to the mesh";

/// The agents, tools and models of a mesh.
pub struct KnownNames<'a> {
    /// Each agent's tools; `None` until an MCP server has listed them.
    agents: BTreeMap<String, Option<BTreeSet<String>>>,
    /// Whether more agents may appear when the mesh starts.
    is_partial: bool,
    mesh: &'a MeshFile,
}

impl<'a> KnownNames<'a> {
    /// The names in a mesh folder, and those of the agents that the state has `stored`, if it can be
    /// read. The servers' tools are unknown.
    pub fn in_folder(config: &'a Config, stored: Option<Vec<String>>) -> Self {
        let label = |card: &Card| match card {
            Card::File { json, .. } => {
                let card = kgents_codecs::Card::try_from(bytes::Bytes::from(json.clone()));
                card.ok()?.label()
            }
            Card::Url(_) => None,
        };
        let labels: Vec<Option<String>> = config.cards.iter().map(label).collect();
        let mesh = &config.mesh;
        let has_others = mesh.kubernetes.is_some() || mesh.federation.is_some();
        let is_partial = has_others || stored.is_none() || labels.contains(&None);
        let names = labels
            .into_iter()
            .flatten()
            .chain(stored.unwrap_or_default());
        let names = names.chain(BUILTIN_AGENTS.map(str::to_owned));
        Self {
            agents: names.map(|name| (name, None)).collect(),
            is_partial,
            mesh,
        }
    }

    /// The names in a running mesh.
    pub(crate) fn in_directory(directory: &Directory, mesh: &'a MeshFile) -> Self {
        let agents = directory.agents().map(|agent| {
            let skills = agent.card.skills.iter().map(|skill| skill.id.clone());
            let is_listed = !(agent.card.is_server() && agent.card.skills.is_empty());
            (agent.name.clone(), is_listed.then(|| skills.collect()))
        });
        Self {
            agents: agents.collect(),
            is_partial: false,
            mesh,
        }
    }

    /// The names of all agents, unless more may appear.
    pub fn agents(self) -> Option<Vec<String>> {
        (!self.is_partial).then(|| self.agents.into_keys().collect())
    }

    /// One sentence for each unknown name in the YAML files, or in the triggers of `manifests`.
    pub fn unknown(&self, files: &[RuleFile], manifests: &[Manifest]) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        let mut report = |rule: &str, key: &str, problem: Option<String>| {
            found.extend(problem.map(|problem| format!("`{rule}`: `{key}` names {problem}")));
        };
        for manifest in manifests {
            if let Trigger::Request { to: Some(to), .. } = &manifest.trigger {
                let mut kinds = manifest.calls.iter().flat_map(|calls| &calls.kinds);
                let is_model = kinds.any(|it| *it == CallKind::Models) && self.model(to).is_none();
                report(&manifest.name, "to", self.agent(to).filter(|_| !is_model));
            }
            report(&manifest.name, "from", self.responder(manifest));
        }
        for file in files {
            let Some((rule, spec)) = super::files::name(file).zip(spec(file)) else {
                continue;
            };
            let steps = spec.get("then").and_then(Value::as_array);
            for (step, action) in steps
                .into_iter()
                .flatten()
                .flat_map(|step| [(step, "route"), (step, "limit")])
            {
                let literal = |key| {
                    let text = step.get(action)?.get(key)?.as_str();
                    text.filter(|text| !text.contains("${"))
                };
                let agent = literal("agent");
                let model = literal("model");
                report(&rule, action, agent.and_then(|name| self.agent(name)));
                report(&rule, action, model.and_then(|name| self.model(name)));
                let tool = literal("tool").and_then(|name| self.tool(agent, name));
                report(&rule, action, tool);
            }
        }
        found
    }

    /// Describes a `from` that was probably meant to select the responses of an agent.
    fn responder(&self, manifest: &Manifest) -> Option<String> {
        let Trigger::Request {
            to: None,
            from: Some(from),
        } = &manifest.trigger
        else {
            return None;
        };
        manifest
            .calls
            .as_ref()
            .filter(|it| it.phase == Phase::Response)?;
        self.agents.contains_key(from).then(|| {
            format!(
                "the caller, so the rule sees only the responses that `{from}` receives; for the \
                 responses that it sends, write `to: {from}`"
            )
        })
    }

    fn agent(&self, name: &str) -> Option<String> {
        (!self.is_partial && !self.agents.contains_key(name))
            .then(|| format!("the agent `{name}`, which is not in the mesh"))
    }

    fn model(&self, name: &str) -> Option<String> {
        (!crate::inference::serves(self.mesh, name))
            .then(|| format!("the model `{name}`, which no provider serves"))
    }

    fn tool(&self, agent: Option<&str>, name: &str) -> Option<String> {
        let lacks =
            |tools: &Option<BTreeSet<String>>| tools.as_ref().is_some_and(|it| !it.contains(name));
        match agent {
            Some(agent) => lacks(self.agents.get(agent)?)
                .then(|| format!("the tool `{name}`, which `{agent}` does not have")),
            None => self
                .agents
                .values()
                .all(lacks)
                .then(|| format!("the tool `{name}`, which no MCP server has")),
        }
    }
}

/// The `spec` of a YAML file, even if it is invalid.
pub(super) fn spec(file: &RuleFile) -> Option<Value> {
    let bytes = file.read.as_ref().ok().filter(|_| !file.is_component)?;
    let text = kgents_reflex_compiler::text(bytes).ok();
    let text = text.filter(|text| text.len() <= kgents_reflex_compiler::TEXT_BYTES_MAX)?;
    serde_json::from_str(&Node::parse(text).ok()?.get("spec")?.to_json()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_names_that_do_not_exist_are_reported() {
        let mesh = r#"{"providers": {"p": {"url": "http://localhost/v1", "models": ["small-*"]}}}"#;
        let known = KnownNames {
            agents: [("notes".to_owned(), Some(["write".to_owned()].into()))].into(),
            is_partial: false,
            mesh: &serde_json::from_str(mesh).unwrap(),
        };
        for (action, expected) in [
            ("route: { agent: notes }", None),
            ("route: { agent: '${request.caller}' }", None),
            ("route: { model: small-1 }", None),
            ("limit: { tool: write }", None),
            ("route: { agent: nots }", Some("the agent `nots`")),
            ("limit: { model: large }", Some("the model `large`")),
            ("limit: { tool: wirte }", Some("no MCP server has")),
            ("limit: { agent: notes, tool: a }", Some("does not have")),
        ] {
            let text = format!("metadata: {{ name: a }}\nspec: {{ then: [ {{ {action} }} ] }}");
            let file = RuleFile {
                path: "reflexes/a.yaml".into(),
                is_component: false,
                read: Ok(text.into_bytes()),
            };
            let found = Vec::from_iter(known.unknown(&[file], &[]));
            assert_eq!(found.len(), usize::from(expected.is_some()), "{action}");
            let is_expected = |line: &String| expected.is_some_and(|it| line.contains(it));
            assert!(found.iter().all(is_expected), "{found:?}");
        }
    }
}
