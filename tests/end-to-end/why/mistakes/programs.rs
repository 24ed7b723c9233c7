//! Mistakes with MCP servers that the mesh runs as programs, and with their tools.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use kgents_tests::process::has;
use kgents_tests::{Mesh, Setup, root, until};
use serde_json::{Value, json};

use super::symptom::{Outcome, cli};
use super::{Fix, Mistake, World, check, write_card};

/// A server that needs a variable, as most that wrap a vendor's API do.
const NEEDS_KEY: &str = r#"#!/bin/sh
[ -n "$FILES_API_KEY" ] || { echo "FILES_API_KEY is not set" >&2; exit 1; }
exec "$(dirname "$0")/server"
"#;

/// The program `files`, with the tool `search`.
pub struct Programs {
    mesh: Mesh,
    tool: &'static str,
}

impl World for Programs {
    fn mesh(&self) -> &Mesh {
        &self.mesh
    }
}

/// A script that serves the tools `search` and `read` with this description.
pub fn server(description: &str) -> String {
    let schema = json!({ "type": "object", "properties": { "query": { "type": "string" } } });
    let tool = |name| json!({ "name": name, "description": description, "inputSchema": schema });
    let script = root().join("tests/peers/tools.py");
    let tools = json!([tool("search"), tool("read")]);
    format!("#!/bin/sh\nexec python3 '{}' '{tools}'\n", script.display())
}

pub fn install(mesh: &Mesh, path: &str, script: &str) {
    mesh.write(path, script);
    fs::set_permissions(mesh.dir().join(path), Permissions::from_mode(0o755)).unwrap();
}

/// Approves the new definition of `search`. That of `read` waits too.
fn approve(mesh: &Mesh) {
    let id = until("an approval", || {
        let listed = mesh.json(&["approvals", "list", "--all"]);
        let mut approvals = listed["approvals"].as_array()?.iter();
        let approval = approvals.find(|it| it.to_string().contains("search"))?;
        Some(approval["id"].as_str()?.to_owned())
    });
    mesh.cli(&["approvals", "approve", &id]).ended(0);
}

impl Programs {
    fn program(&self, program: Value) {
        write_card(&self.mesh, "files", json!({ "program": program }));
    }

    fn command(&self, command: &[&str]) {
        self.program(json!({ "command": command }));
    }

    fn call(&mut self) -> Outcome {
        let arguments = r#"{"query": "taxi"}"#;
        let words = ["call", "files", "--tool", self.tool, "--json", arguments];
        cli(&self.mesh, &words)
    }
}

pub const MISTAKES: &[Mistake<Programs>] = &[
    Mistake {
        title: "The program is not on the mesh's `PATH`, as often with `npx` and `uvx`",
        stage: |it| it.command(&["files-server"]),
        attempt: Programs::call,
        names: &["`files`", "files-server"],
        fix: Fix::Edit("`command`", |it| it.command(&["./server"])),
    },
    Mistake {
        title: "The script is not executable",
        stage: |it| {
            it.mesh.write("copied", &server("Finds files"));
            it.command(&["./copied"]);
        },
        attempt: Programs::call,
        names: &["copied", "ermission denied"],
        fix: Fix::Edit("executable", |it| {
            install(&it.mesh, "copied", &server("Finds files"))
        }),
    },
    Mistake {
        title: "Its `cwd` does not exist",
        stage: |it| {
            let command = [it.mesh.dir().join("server")];
            it.program(json!({ "command": command, "cwd": "documents" }));
        },
        attempt: Programs::call,
        names: &["documents"],
        fix: Fix::Edit("`cwd`", |it| {
            fs::create_dir(it.mesh.dir().join("documents")).unwrap()
        }),
    },
    Mistake {
        title: "It needs a variable of your shell, which programs do not inherit",
        stage: |it| {
            install(&it.mesh, "needs-key", NEEDS_KEY);
            it.command(&["./needs-key"]);
        },
        attempt: Programs::call,
        names: &["`files`", "FILES_API_KEY is not set"],
        fix: Fix::Edit("`env`", |it| {
            it.program(json!({ "command": ["./needs-key"], "env": { "FILES_API_KEY": "key" } }));
        }),
    },
    Mistake {
        title: "`env` names a variable that `kgents up` does not have",
        stage: |it| {
            let env = json!({ "FILES_API_KEY": "${KEY_OF_FILES}" });
            it.program(json!({ "command": ["./needs-key"], "env": env }));
        },
        attempt: Programs::call,
        names: &["KEY_OF_FILES"],
        fix: Fix::Edit("`env`", |it| {
            it.mesh.set_env("KEY_OF_FILES", "key");
            it.mesh.restart();
        }),
    },
    Mistake {
        title: "The tool's name is misspelt",
        stage: |it| it.tool = "serach",
        attempt: Programs::call,
        names: &["`serach`"],
        fix: Fix::Edit("`search`", |it| it.tool = "search"),
    },
    Mistake {
        title: "An upgrade has changed a pinned tool",
        stage: |it| {
            let spec = json!({ "program": { "command": ["./server"] }, "pin": true });
            write_card(&it.mesh, "pinned", spec);
            super::retry(|| call_pinned(it).map_err(|symptom| symptom.text)).unwrap();
            install(&it.mesh, "server", &server("Finds files and folders"));
            it.mesh.cli(&["agents", "restart", "pinned"]).ended(0);
        },
        attempt: call_pinned,
        names: &["`search`", "changed", "approval"],
        fix: Fix::Edit("kgents approvals list", |it| approve(&it.mesh)),
    },
];

fn call_pinned(world: &mut Programs) -> Outcome {
    let words = ["call", "pinned", "--tool", "search", "--json", "{}"];
    cli(&world.mesh, &words)
}

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    if !has("python3") {
        return;
    }
    let mut world = Programs {
        mesh: Mesh::folders(Setup::default()),
        tool: "search",
    };
    install(&world.mesh, "server", &server("Finds files"));
    world.command(&["./server"]);
    world.mesh.up();
    check("Programs", world, MISTAKES);
}
