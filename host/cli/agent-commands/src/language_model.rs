//! Asks a language model, through the mesh, for JSON that fits a schema.

use serde_json::{Value, json};

use kgents_cli_base::client::Mesh;
use kgents_cli_base::exit::{Exit, Failure};

const OUTPUT_TOKENS_MAX: u32 = 1000;

/// Sends `input` and `instructions` to the model, and returns its JSON answer.
pub async fn json(
    mesh: &Mesh,
    model: &str,
    instructions: &str,
    input: &str,
    schema: &Value,
) -> Result<Value, Failure> {
    let request = json!({
        "model": model,
        "max_tokens": OUTPUT_TOKENS_MAX,
        "messages": [{ "role": "system", "content": instructions }, { "role": "user", "content": input }],
        "response_format": { "type": "json_schema", "json_schema": { "name": "answer", "schema": schema } },
    });
    let response: Value = mesh
        .with_long_timeout()
        .post("/v1/chat/completions", request.to_string().into())
        .await?;
    let content = response
        .pointer("/choices/0/message/content")
        .and_then(Value::as_str)
        .unwrap_or_default();
    serde_json::from_str(content)
        .ok()
        .filter(Value::is_object)
        .ok_or_else(|| {
            Failure::new(
                Exit::Failed,
                "MODEL_ANSWER",
                format!("`{model}` did not answer with a JSON object"),
            )
            .hint("try again, or use a larger model")
        })
}
