//! Runs real coding agents through a mesh: `cargo xtask test third-party`.
//! The scripts in `tests/third-party/coding-agent` have the checks.

/// `cargo xtask test third-party` selects tests by this name.
mod third_party {
    use std::process::Command;

    use kgents_tests::process::{has, run};
    use kgents_tests::{binary, node, root};

    const SUITE: &str = "third-party/coding-agent";
    /// A user's PATH may omit `ip`.
    const LOOPBACK_UP: &str = r#"PATH=$PATH:/usr/sbin:/sbin ip link set lo up; exec "$@""#;

    /// Runs a program in a new network namespace that has only a loopback device.
    fn isolated(program: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--user", "--map-root-user", "--net"]);
        command.args(["sh", "-ec", LOOPBACK_UP, "sh", program]);
        command
    }

    #[test]
    #[ignore = "third-party"]
    fn codex_edits_a_file_with_a_model_and_a_tool_behind_the_mesh() {
        run_script("guide.py");
    }

    #[test]
    #[ignore = "third-party"]
    fn opencode_edits_a_file_of_secrets_that_the_provider_never_sees() {
        run_script("masking.py");
    }

    fn run_script(name: &str) {
        if !["python3", "npm", "git", "unshare", "ip"]
            .into_iter()
            .all(has)
        {
            return;
        }
        if let Err(output) = run(&mut isolated("true")) {
            let why = output.lines().next().unwrap_or_default();
            println!("skipped: network-namespaces: {why}");
            return;
        }
        let programs = node::installed(SUITE).unwrap().join("node_modules/.bin");
        let script = root().join("tests").join(SUITE).join(name);
        if let Err(output) = run(isolated("python3")
            .arg("-B")
            .args([script, binary(), programs]))
        {
            panic!("{output}");
        }
    }
}
