//! Runs docs/guides/coding-agent.md with the real Codex CLI: `cargo xtask test third-party`.
//! `tests/third-party/coding-agent/guide.py` has the checks.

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
        let guide = root().join("tests").join(SUITE).join("guide.py");
        if let Err(output) = run(isolated("python3")
            .arg("-B")
            .args([guide, binary(), programs]))
        {
            panic!("{output}");
        }
    }
}
