//! MCP's Skills extension at `/mcp`. A skill's URIs get the same prefix as its server's resources,
//! so its files are read with `resources/read`.

use futures_util::StreamExt;
use serde_json::{Value, json};

use super::rights::{Agent, Rights};
use super::{Mesh, servers};
use crate::ask::{self, Ask, Event, Events};
use crate::catalog::SKILLS;
use crate::fault::Fault;
use crate::object::Object;

/// The settings to declare, if a server that the caller may use has the extension.
pub(super) fn settings(rights: &Rights) -> Option<Value> {
    let declared = |server: &Agent| {
        let offer = server.offer.as_ref().filter(|_| server.invoke)?;
        let extensions = offer.about.object("capabilities").object("extensions");
        extensions.read::<Object>(SKILLS)
    };
    let reads_directories = |settings: Object| settings.read("directoryRead") == Some(true);
    let all = rights.agents.iter().filter_map(declared);
    let by_all = all.map(reads_directories).reduce(|one, other| one && other);
    by_all.map(|by_all| json!({ "directoryRead": by_all }))
}

/// The skills of all servers that the caller may use.
pub(super) fn list(rights: &Rights) -> Vec<Object> {
    let mut all = Vec::new();
    for server in rights.agents.iter().filter(|server| server.invoke) {
        let skills = server.offer.iter().flat_map(|offer| &offer.agent_skills);
        all.extend(skills.map(|skill| prefixed(skill.clone(), &server.name)));
    }
    all
}

impl Mesh {
    /// Forwards `skills/get` or `resources/directory/read` to the server of its URI.
    pub(super) fn read_skill_or_directory(&self, mut ask: Ask) -> Events {
        let uri = ask.params.text("uri").unwrap_or_default();
        let fault = Fault::params("resource not found").data(&json!({ "uri": uri }));
        let not_found = ask::once(Err(fault));
        let Some((agent, originals)) = servers::owners(&[uri]).pop_first() else {
            return not_found;
        };
        ask.params.set("uri", &originals.first());
        let events = self.forward(agent.clone(), ask, not_found);
        let with_prefixes = move |event| match event {
            Event::End(Ok(mut result)) => {
                if let Some(skill) = result.read("skill") {
                    result.set("skill", &prefixed(skill, &agent));
                }
                Event::End(Ok(prefixed(result, &agent)))
            }
            event => event,
        };
        events.map(with_prefixes).boxed()
    }
}

/// Prefixes the URIs of a skill and its files, or of a directory's entries.
fn prefixed(item: Object, agent: &str) -> Object {
    let mut item = servers::prefix_uri(item, agent);
    if let Some(files) = item.read::<Vec<Object>>("resources") {
        let files = files.into_iter();
        let files = files.map(|file| servers::prefix_uri(file, agent));
        item.set("resources", &files.collect::<Vec<_>>());
    }
    item
}
