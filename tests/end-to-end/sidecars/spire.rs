//! Sidecars whose SVIDs come from a real SPIRE on loopback.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::process::Command;

use kgents_tests::process::{self, Killed, free_address};
use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::Value;

use super::{is_answered, setup};

struct Spire {
    processes: Vec<Killed>,
    folder: tempfile::TempDir,
    port: String,
}

impl Spire {
    fn start() -> Option<Self> {
        if !process::has("spire-server") || !process::has("spire-agent") {
            return None;
        }
        let mut spire = Self {
            processes: Vec::new(),
            folder: tempfile::tempdir().unwrap(),
            port: free_address().rsplit(':').next().unwrap().to_owned(),
        };
        let path = spire.path("server");
        let port = &spire.port;
        let config = format!(
            r#"server {{
                bind_address = "127.0.0.1", bind_port = "{port}", socket_path = "{path}.sock"
                trust_domain = "mesh.local", data_dir = "{path}"
                experimental {{ cache_reload_interval = "250ms" }}
            }}
            plugins {{
                DataStore "sql" {{ plugin_data {{ database_type = "sqlite3", connection_string = "{path}.db" }} }}
                NodeAttestor "join_token" {{ plugin_data {{}} }}
                KeyManager "memory" {{ plugin_data {{}} }}
            }}"#
        );
        spire.run("spire-server", &path, &config);
        until("SPIRE's server", || spire.cli("bundle show").ok());
        Some(spire)
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    fn run(&mut self, program: &str, path: &str, config: &str) {
        let file = format!("{path}.conf");
        let log = format!("{path}.log");
        fs::write(&file, config).unwrap();
        let mut command = Command::new(program);
        self.processes.push(Killed::start(
            command.args(["run", "-config", &file]),
            log.as_ref(),
        ));
    }

    fn cli(&self, words: &str) -> Result<String, String> {
        process::run(
            Command::new("spire-server")
                .args(words.split(' '))
                .args(["-socketPath", &self.path("server.sock")]),
        )
    }

    fn text(&self, words: &str, pointer: &str) -> String {
        let output: Value =
            serde_json::from_str(&self.cli(&format!("{words} -output json")).unwrap()).unwrap();
        output
            .pointer(pointer)
            .unwrap()
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// Starts a SPIRE agent that gives this user's processes the ID with this path. Returns its socket.
    fn node(&mut self, name: &str, id: &str) -> String {
        let path = self.path(name);
        let port = &self.port;
        let token = self.text("token generate", "/value");
        let uid = self.folder.path().metadata().unwrap().uid();
        let parent = format!("spiffe://mesh.local/spire/agent/join_token/{token}");
        let entry = format!("-spiffeID spiffe://mesh.local{id} -selector unix:uid:{uid}");
        self.cli(&format!("entry create -parentID {parent} {entry}"))
            .unwrap();
        fs::write(format!("{path}.pem"), self.cli("bundle show").unwrap()).unwrap();
        let config = format!(
            r#"agent {{
                server_address = "127.0.0.1", server_port = "{port}", socket_path = "{path}.sock"
                trust_domain = "mesh.local", trust_bundle_path = "{path}.pem"
                data_dir = "{path}", join_token = "{token}"
                experimental {{ sync_interval = "250ms" }}
            }}
            plugins {{
                NodeAttestor "join_token" {{ plugin_data {{}} }}
                KeyManager "memory" {{ plugin_data {{}} }}
                WorkloadAttestor "unix" {{ plugin_data {{}} }}
            }}"#
        );
        self.run("spire-agent", &path, &config);
        format!("unix://{path}.sock")
    }
}

fn sidecar(mesh: &Mesh, socket: &str, more: &[&str]) -> Sidecar {
    let shown = mesh.json(&["identity", "show"]);
    let arguments = [
        "--spiffe-socket",
        socket,
        "--mesh-key",
        shown["mesh_key"].as_str().unwrap(),
    ];
    Sidecar::new(mesh, &[&arguments, more].concat())
}

fn until_answered(caller: &Sidecar) {
    until("an answer", || {
        is_answered(&caller.client().say("/agents/parrot", "hello")).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn the_mesh_follows_the_cas_of_spire() {
    let _folder = kgents_tests::keep_state_in_folder();
    let Some(mut spire) = Spire::start() else {
        return;
    };
    // The nucleus starts before its socket exists.
    let socket = spire.path("mesh.sock");
    let mut mesh = Mesh::with(setup(&format!(
        "sidecars: {{ spiffe_socket: 'unix://{socket}', accept_pod_ids: true }}"
    )));
    spire.node("mesh", "/control-plane");
    let node_of_mesh = spire.processes.pop();
    let agent = Agent::start();
    let _parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
    let mut planner = sidecar(&mesh, &spire.node("first", "/agents/planner"), &[]);
    planner.up();
    until_answered(&planner);

    let old = spire.text("localauthority x509 show", "/active/authority_id");
    let new = spire.text(
        "localauthority x509 prepare",
        "/prepared_authority/authority_id",
    );
    spire
        .cli(&format!("localauthority x509 activate -authorityID {new}"))
        .unwrap();
    let mut writer = sidecar(&mesh, &spire.node("second", "/ns/shop/sa/writer"), &[]);
    writer.up();
    until_answered(&writer);
    let caller = "spiffe://mesh.local/agents/writer.shop";
    assert!(
        agent
            .seen()
            .iter()
            .any(|seen| seen.header("kgents-caller") == caller)
    );
    until_answered(&planner);

    let until_cas = |count: usize| {
        until("the stored CAs", || {
            let stored = fs::read(mesh.data().join("identity/workload-api-cas.json")).ok()?;
            let stored: Value = serde_json::from_slice(&stored).unwrap();
            (stored["mesh.local"].as_array()?.len() == count).then_some(())
        })
    };
    until_cas(2);
    spire
        .cli(&format!("localauthority x509 taint -authorityID {old}"))
        .unwrap();
    // A SPIRE agent needs an SVID of the new CA before the old one goes.
    drop(node_of_mesh);
    fs::remove_dir_all(spire.path("mesh")).unwrap();
    spire.node("mesh", "/control-plane");
    spire
        .cli(&format!("localauthority x509 revoke -authorityID {old}"))
        .unwrap();
    until_cas(1);

    drop(spire.processes.pop());
    mesh.restart();
    writer.stop();
    writer.up();
    until_answered(&writer);
}

#[test]
#[ignore = "slow"]
fn a_sidecar_with_a_pod_id_names_the_setting_that_it_needs() {
    let Some(mut spire) = Spire::start() else {
        return;
    };
    let socket = spire.node("node", "/ns/shop/sa/writer");
    let mesh = Mesh::with(setup(&format!("sidecars: {{ spiffe_socket: '{socket}' }}")));
    let mut writer = sidecar(&mesh, &socket, &[]);
    assert!(!writer.try_up());
    assert!(writer.log().contains("sidecars.accept_pod_ids"));
}
