//! A program cannot reach the mesh's files or process, and does not outlive the mesh.

use std::path::Path;

use kgents_tests::process::{has, run};
use kgents_tests::{Mesh, root, until};
use kgents_upstream::dial::programs::Confinement;
use serde_json::json;

use super::shell::{PATH, call, server, setup, start};
use crate::governance::assert_has;

fn is_confining() -> bool {
    let is_confining = Confinement::of_kernel() == Confinement::FilesAndSignals;
    if !is_confining {
        println!("skipped: Landlock: the kernel has no signal scopes");
    }
    is_confining
}

fn shell(mesh: &Mesh, user: &str, command: &str) -> String {
    let arguments = json!({ "command": command });
    call(&mesh.client_of(user), PATH, "run", &arguments)
}

#[test]
fn a_shell_reaches_neither_the_meshs_files_nor_its_process_nor_another_users_folder() {
    let vault = tempfile::tempdir().unwrap();
    let [provider_key, agent_key] = ["provider", "agent"].map(|name| vault.path().join(name));
    for file in [&provider_key, &agent_key] {
        std::fs::write(file, "key").unwrap();
    }
    let yaml = format!(
        "providers: {}",
        json!({ "p": { "url": "http://127.0.0.1:9", "models": ["*"], "key_file": provider_key } })
    );
    let settings =
        json!({ "command": ["python3", "server.py"], "env": { "KEY": { "file": agent_key } } });
    let Some(mut setup) = setup(&settings, &yaml).filter(|_| is_confining()) else {
        return;
    };
    // The script lies in the mesh folder, and imports a module beside it.
    let module = std::fs::read_to_string(root().join("tests/peers/shell.py")).unwrap();
    setup.files.extend([
        ("server.py".into(), "import beside".into()),
        ("beside.py".into(), module),
        ("secrets/openai".into(), "key".into()),
        (".env".into(), "KEY=key".into()),
        ("../.git/config".into(), String::new()),
    ]);
    let mesh = start(setup);
    let his = shell(
        &mesh,
        "bob",
        "echo x >note; echo x >$TMPDIR/note; pwd; echo $TMPDIR",
    );
    let (his_folder, his_temporary) = his.trim().split_once('\n').unwrap();
    let variables = format!(
        "MESH={} DATA={} PID={}",
        mesh.dir().display(),
        mesh.data().display(),
        mesh.pid()
    );
    let as_ada = |command: &str| shell(&mesh, "ada", &format!("{variables}; {command}"));
    for allowed in [
        "test -z \"$(ls -A)\"",
        "mkdir a b && echo x >a/f && ln a/f b/g && mv a/f b/f",
        "echo x >$(mktemp)",
        "mkdir -p ~/.new-tool ~/.local/share/new-tool && ls ~",
        "cat /etc/passwd /proc/self/status $MESH/beside.py >/dev/null",
        "sleep 9 & kill $!",
    ] {
        let result = as_ada(allowed);
        assert!(!result.starts_with("failed"), "{allowed}: {result}");
    }
    for refused in [
        "cat $MESH/secrets/openai",
        "ls $MESH/secrets",
        "cat $MESH/.env",
        "cat $MESH/../.git/config",
        "cat $MESH/mesh.yaml",
        "cat $MESH/policies/all.cedar",
        "echo >$MESH/policies/new.cedar",
        "ln -s $PWD/b/f $MESH/policies/new.cedar",
        "mkdir $MESH/pheromones/x || mkdir $MESH/new",
        "echo >>$MESH/server.py",
        "mv $MESH $MESH.old",
        "ln $MESH/secrets/openai stolen",
        "ln -s $MESH/secrets/openai link && cat link",
        "truncate -s0 $MESH/mesh.yaml",
        "cat $DATA/identity/authority.p8",
        "ls $DATA",
        "cat ../user",
        "cat /proc/$PID/environ",
        "cat /proc/$PID/root$MESH/secrets/openai",
        "kill -0 $PID",
        &format!("cat {}", provider_key.display()),
        &format!("cat {}", agent_key.display()),
        &format!("cat {his_folder}/note"),
        &format!("ls {his_folder}"),
        &format!("cat {his_temporary}/note"),
    ] {
        assert!(as_ada(refused).starts_with("failed"), "{refused}");
    }
    assert!(!mesh.cli(&["check"]).stdout.contains("the program of"));
}

#[test]
fn an_unconfined_program_is_named_by_check_and_refused_if_it_is_given_the_mesh_folder() {
    let Some(setup) = setup(&server(&json!({ "unconfined": true })), "") else {
        return;
    };
    let mesh = start(setup);
    assert_has(mesh.cli(&["check"]).stdout, "`shell` can read and write");
    let script = root().join("tests/peers/shell.py");
    let add = ["agents", "add", "--mcp", "--name", "files", "--unconfined"];
    let command = ["--", "python3", script.to_str().unwrap(), "mesh"];
    let added = mesh.cli(&[&add[..], &command].concat()).ended(1);
    assert_has(added.stderr, "and it is `unconfined`");
}

#[test]
fn no_process_outlives_a_killed_mesh() {
    let Some(setup) = setup(&server(&json!({})), "").filter(|_| has("ps")) else {
        return;
    };
    let mut mesh = start(setup);
    // These ignore the end of their input and SIGTERM, and the second leaves the process group.
    let mut launchers = vec![""];
    launchers.extend(is_confining().then_some("setsid"));
    let mut pids = vec![shell(&mesh, "ada", "echo $PPID")];
    for launcher in launchers {
        let command = format!("trap '' TERM; {launcher} sleep 300 >/dev/null 2>&1 & echo $!");
        pids.push(shell(&mesh, "ada", &command));
    }
    let temporary = shell(&mesh, "ada", "echo $TMPDIR");
    let is_running = |pid: &String| {
        let mut ps = std::process::Command::new("ps");
        let state = run(ps.args(["-o", "stat=", "-p", pid.trim()]));
        state.is_ok_and(|state| !state.trim().starts_with('Z'))
    };
    assert!(pids.iter().all(is_running), "{pids:?}");
    mesh.kill();
    until("the processes to end", || {
        (!pids.iter().any(is_running) && !Path::new(temporary.trim()).exists()).then_some(())
    });
}
