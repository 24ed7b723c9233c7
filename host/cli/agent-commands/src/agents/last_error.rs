//! An agent's last failed probe, listing or call, which `agents show` prints for an operator.

use kgents_cli_base::client::Mesh;
use kgents_cli_base::output::one_line;
use serde_json::Value;

const FIELD: &str = "last_error";

/// Adds the failure to an agent's description. It has addresses and an upstream's own words, so only
/// the admin listener serves it.
pub async fn add(agent: &mut Value, name: &str, mesh: &Mesh) {
    if let Ok(page) = mesh.admin("/failures").await
        && let Ok(Value::Object(mut failures)) = serde_json::from_str(&page)
        && let Some((fields, failure)) = agent.as_object_mut().zip(failures.remove(name))
    {
        fields.insert(FIELD.to_owned(), failure);
    }
}

/// The labelled lines of the failure. There are none if a server's failed listing is shown.
pub fn facts(agent: &Value) -> impl Iterator<Item = (&'static str, String)> {
    let is_shown = agent.pointer("/server/error").is_some_and(Value::is_string);
    let failure = agent.get(FIELD).filter(|_| !is_shown);
    let fields = [
        ("last error", "message"),
        ("detail", "detail"),
        ("hint", "hint"),
    ];
    fields.into_iter().flat_map(move |(label, field)| {
        let text = failure.and_then(|failure| failure.get(field)?.as_str());
        text.unwrap_or_default()
            .lines()
            .map(move |line| (label, one_line(line)))
    })
}
