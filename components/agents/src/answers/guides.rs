//! Answers to "how do I" questions. They are the same for every caller.

use super::Answer;
use crate::json::{Object, strings};

/// Returns the instructions of a skill, if it has any.
pub(super) fn guide(skill: &str) -> Option<Answer> {
    let (lines, command): (&[&str], &str) = match skill {
        "add-agent" => (
            &[
                "Add an A2A agent by its URL: kgents agents add http://127.0.0.1:9999 --allow everyone",
                "Add an MCP server: kgents agents add --mcp URL --name NAME --allow everyone",
                "Remove either: kgents agents remove NAME",
            ],
            "kgents agents add --help",
        ),
        "set-budget" => (
            &[
                "Give a caller an account of its own: kgents call b-gent \"allocate 2000 tokens to NAME\"",
                "To change a limit, edit `tokens` and `window` in the mesh folder's budgets/*.yaml.",
            ],
            "kgents budget list",
        ),
        "create-key" => (
            &[
                "Create an API key, which is printed once: kgents keys create --user NAME --ttl 90d",
                "Send it as a bearer token. For a short-lived token, run: kgents token",
                "Revoke a key: kgents keys revoke ID",
            ],
            "kgents keys --help",
        ),
        "write-policy" => (
            &[
                "Put a Cedar file in the mesh folder's policies/. The mesh reloads it at once.",
                "This lets a user call an agent: permit (principal == User::\"NAME\", action in Action::\"use\", resource == Agent::\"AGENT\");",
                "Whatever no policy permits is denied, and a `forbid` overrides every `permit`.",
            ],
            "kgents policy --help",
        ),
        "verify-trail" => (
            &[
                "Do not take the mesh's word for it. Check the trail yourself: kgents audit verify",
                "It checks the hashes and signatures, and names the first record that was changed.",
            ],
            "kgents audit verify --help",
        ),
        _ => return None,
    };
    Some(Answer {
        lines: lines.iter().map(|line| (*line).to_owned()).collect(),
        command: command.to_owned(),
        data: Object::new().raw("steps", &strings(lines)),
    })
}
