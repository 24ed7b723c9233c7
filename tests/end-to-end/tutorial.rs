//! Runs docs/tutorial.md. One bash runs every `sh` block in order; each line of a `text`
//! block must appear in the output of the `sh` block before it.

use std::env;
use std::fs;
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use kgents_tests::mesh::OPERATOR;
use kgents_tests::process::has;
use kgents_tests::{binary, root, until};
use rustix::process::{Pid, Signal, kill_process_group};

/// The ports that the tutorial gives the mesh and the agent.
const PORTS: [&str; 2] = ["8420", "9999"];

/// An `sh` block and the lines expected in its output.
struct Step<'a> {
    commands: &'a str,
    expected: &'a str,
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("sh", commands) => steps.push(Step {
                commands,
                expected: "",
            }),
            ("text", expected) => steps.last_mut().unwrap().expected = expected,
            (language, _) => panic!("the tutorial has a `{language}` block, which is not run"),
        }
    }
    steps
}

fn with_free_ports(page: &str) -> String {
    // Both listeners stay open until both ports are known, so the ports differ.
    let listeners = PORTS.map(|_| TcpListener::bind("127.0.0.1:0").unwrap());
    let [mesh, agent] = listeners
        .each_ref()
        .map(|listener| listener.local_addr().unwrap().port().to_string());
    // One pass, because a free port such as 39999 contains the digits of a literal one.
    let parts = page.split(PORTS[0]);
    let parts: Vec<String> = parts.map(|part| part.replace(PORTS[1], &agent)).collect();
    parts.join(mesh.as_str())
}

/// A bash in its own process group. Dropping it kills the group.
struct Shell(Child);

impl Shell {
    /// Runs the steps in `folder/work`; step N writes its output to `folder/N.out`.
    fn start(folder: &Path, steps: &[Step<'_>]) -> Self {
        let mut script = String::from("set -e\n");
        for (index, step) in steps.iter().enumerate() {
            script.push_str(&format!("exec >../{index}.out 2>&1\n{}", step.commands));
        }
        fs::write(folder.join("tutorial.sh"), script).unwrap();
        fs::create_dir(folder.join("work")).unwrap();
        let mut path = vec![binary().parent().unwrap().to_owned()];
        path.extend(env::split_paths(&env::var_os("PATH").unwrap()));
        let child = Command::new("bash")
            .arg("../tutorial.sh")
            .current_dir(folder.join("work"))
            .env("PATH", env::join_paths(path).unwrap())
            .env("USER", OPERATOR)
            // Hides an installed sentence encoder, so that every machine routes alike.
            .env("XDG_CACHE_HOME", folder.join("cache"))
            .stdin(Stdio::null())
            .process_group(0)
            .spawn()
            .unwrap();
        Self(child)
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
        let _ = self.0.wait();
    }
}

#[test]
fn the_tutorial_runs_and_prints_what_it_shows() {
    if !(has("bash") && has("python3")) {
        return;
    }
    let page = with_free_ports(&fs::read_to_string(root().join("docs/tutorial.md")).unwrap());
    let steps = steps(&page);
    assert!(!steps.is_empty(), "the tutorial has no `sh` block");
    let folder = tempfile::tempdir().unwrap();
    let output = |index: usize| folder.path().join(format!("{index}.out"));
    let mut shell = Shell::start(folder.path(), &steps);

    for (index, step) in steps.iter().enumerate() {
        // A step has ended when the next one has begun or bash has exited.
        let succeeded = until(&format!("this block to end:\n{}", step.commands), || {
            let status = shell.0.try_wait().unwrap();
            if output(index + 1).exists() {
                return Some(true);
            }
            status.map(|status| status.success())
        });
        let printed = fs::read_to_string(output(index)).unwrap();
        let log = fs::read_to_string(folder.path().join("work/mesh.log")).unwrap_or_default();
        let context = format!("{}\noutput:\n{printed}\nmesh log:\n{log}", step.commands);
        assert!(succeeded, "this block failed:\n{context}");
        for line in step.expected.lines() {
            assert!(printed.contains(line), "no `{line}` after:\n{context}");
        }
    }
}
