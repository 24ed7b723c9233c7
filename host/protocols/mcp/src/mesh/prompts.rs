//! The built-in prompts, and completion of arguments and URIs.

use serde_json::json;

use super::Mesh;
use super::rights::Rights;
use crate::ask::Ask;
use crate::fault::Fault;
use crate::object::Object;

/// The maximum number of completions per request. Source: MCP, "Completion".
const VALUES_MAX: usize = 100;

struct Prompt {
    name: &'static str,
    title: &'static str,
    description: &'static str,
    /// The prompt's only argument: name, description, and whether it is required.
    argument: Option<(&'static str, &'static str, bool)>,
    /// The prompt template; `{}` stands for the argument.
    text: &'static str,
    /// Resources to embed in the prompt.
    reads: &'static [&'static str],
}

const PROMPTS: [Prompt; 3] = [
    Prompt {
        name: "mesh_health",
        title: "Check the mesh's health",
        description: "Reviews the agents' health and the active pheromones, and lists problems",
        argument: None,
        text: "The attached resources are the status of an agent mesh and the signals between its agents. \
               Summarize its health in a few sentences. Then list the problems, most urgent first, each \
               with the agent's name, the likely cause and the next step. If there are none, say so.",
        reads: &["kgents://cluster_status", "kgents://pheromones"],
    },
    Prompt {
        name: "delegate",
        title: "Delegate a task to agents",
        description: "Splits a task among the agents of the mesh and carries it out",
        argument: Some(("task", "The task to carry out", true)),
        text: "Carry out this task with the agents listed below: {}\n\nSplit it into steps, and assign each \
               step to one agent. Use kgents_route if you are unsure which agent fits. Call the agents with \
               kgents_call, and run independent steps in parallel. Finally, report what each agent \
               contributed, and any step that no agent could do.",
        reads: &["kgents://agents"],
    },
    Prompt {
        name: "budget_review",
        title: "Review a token budget",
        description: "Reads an account's balance and estimates whether it will last",
        argument: Some((
            "account",
            "The account's name; defaults to the whole mesh",
            false,
        )),
        text: "Read the token budget of the account `{}` with kgents_check_balance. Report the tokens \
               remaining, spent and reserved, and whether the budget lasts until the end of its window at \
               the current rate. If not, propose an amount to allocate. Do not allocate unless asked to.",
        reads: &[],
    },
];

pub(super) fn list() -> Vec<serde_json::Value> {
    let describe = |prompt: &Prompt| {
        let argument = |(name, description, required)| json!({ "name": name, "description": description, "required": required });
        let arguments: Vec<_> = prompt.argument.into_iter().map(argument).collect();
        json!({
            "name": prompt.name,
            "title": prompt.title,
            "description": prompt.description,
            "arguments": arguments,
        })
    };
    PROMPTS.iter().map(describe).collect()
}

impl Mesh {
    pub(super) async fn get_prompt(&self, ask: &Ask) -> Result<Object, Fault> {
        let name = ask
            .name()
            .ok_or_else(|| Fault::params("`name` is missing"))?;
        let prompt = PROMPTS.iter().find(|prompt| prompt.name == name);
        let prompt = prompt.ok_or_else(|| Fault::params(format!("unknown prompt `{name}`")))?;
        let given = ask.params.object("arguments");
        let text = match prompt.argument {
            None => prompt.text.to_owned(),
            Some((argument, _, required)) => match given.text(argument) {
                Some(value) => prompt.text.replace("{}", &value),
                None if required => {
                    return Err(Fault::params(format!("`arguments.{argument}` is missing")));
                }
                None => prompt.text.replace("{}", "mesh"),
            },
        };
        let mut messages =
            vec![json!({ "role": "user", "content": { "type": "text", "text": text } })];
        for uri in prompt.reads {
            // Omit resources that the caller may not read; the prompt is still useful without them.
            if let Ok(text) = self.text_of(uri).await {
                let resource = json!({ "uri": uri, "mimeType": "application/json", "text": text });
                let content = json!({ "type": "resource", "resource": resource });
                messages.push(json!({ "role": "user", "content": content }));
            }
        }
        let mut result = Object::default();
        result.set("description", &prompt.description);
        result.set("messages", &messages);
        Ok(result)
    }
}

/// Completes an agent name in a resource URI.
pub(super) fn complete(ask: &Ask, rights: &Rights) -> Result<Object, Fault> {
    let argument = ask.params.object("argument");
    let (Some(name), Some(prefix)) = (argument.text("name"), argument.text("value")) else {
        return Err(Fault::params("`argument` must have `name` and `value`"));
    };
    let reference = ask.params.object("ref");
    let uri = reference.text("uri").unwrap_or_default();
    let is_agent = uri.starts_with("kgents://agents/") && name == "name";
    let agents = rights.agents.iter().filter(|_| is_agent);
    let mut names: Vec<&str> = agents.map(|agent| agent.name.as_str()).collect();
    names.retain(|name| name.starts_with(&prefix));
    names.sort_unstable();
    let total = names.len();
    names.truncate(VALUES_MAX);
    let more = total > names.len();
    let completion = json!({ "values": names, "total": total, "hasMore": more });
    let mut result = Object::default();
    result.set("completion", &completion);
    Ok(result)
}
