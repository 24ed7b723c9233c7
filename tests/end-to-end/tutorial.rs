//! Runs the README, the tutorial and every guide from their code blocks.
//!
//! docs/testing.md describes the kinds of blocks.

use std::env;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use kgents_tests::mesh::OPERATOR;
use kgents_tests::process::{free_port, has, is_installed, run};
use kgents_tests::{Runtime, binary, root, suite, until, until_computed};
use rustix::process::{Pid, Signal, kill_process_group};

/// The ports that the pages give the mesh and the agent.
const PORTS: [&str; 2] = ["8420", "9999"];
/// The README's command that starts the mesh, on the ports of mesh.yaml.
const UP: &str = "kgents up my-mesh";
const INSTALL: &str = "cargo install ";
/// The folder that the README puts on the PATH.
const BUILT: &str = "$PWD/target/debug";
/// The guide that needs no checkout, and runs in a shell of its own.
const SPIN_GUIDE: &str = "docs/guides/spin.md";
/// The guide that needs Keycloak and a browser.
pub const LOGIN_GUIDE: &str = "docs/guides/team-login.md";
/// The variable in which `cargo xtask test spin` names a Debian package of this build.
const PACKAGE: &str = "KGENTS_TEST_DEB";
/// The variable in which `cargo xtask test package` names the tarball.
const TARBALL: &str = "KGENTS_TEST_TARBALL";
/// Stands in for Spin where that is not installed. It takes the same arguments.
const SPIN_STAND_IN: &str = r#"spin() { test "$1" = up; shift; exec kgents up -f . "$@"; }"#;

/// Stand-ins for the commands that need the network. They only check their arguments.
const PRELUDE: &str = r#"
set -e
cargo() {
    test "$# $1 $2 $3" = "4 install --locked --path"
    grep -x 'name = "kgents"' "$4/Cargo.toml"
    test -f "$4/src/main.rs"
}
rustup() {
    test "$# $1 $2" = "3 target add"
    test -d "$(rustc --print target-libdir --target "$3")"
}
"#;

#[derive(Debug, PartialEq)]
enum Mode {
    Once,
    /// Repeated until it prints what is expected, as a reader would after saving a file.
    Retry,
    /// Run once, if Helm is installed.
    NeedsHelm,
    Skip,
}

/// An `sh` block and the lines expected in its output.
struct Step {
    mode: Mode,
    commands: String,
    expected: String,
}

impl Step {
    fn is_shown_in(&self, output: &str) -> bool {
        self.expected.lines().all(|line| output.contains(line))
    }
}

fn steps(page: &str) -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        let (kind, text) = block.split_once('\n').unwrap();
        let mode = match kind {
            "text" => {
                steps.last_mut().unwrap().expected.push_str(text);
                continue;
            }
            // The README's diagram, and its reflex, which a test of its own checks.
            "" | "yaml" if page.starts_with("# kgents\n") => continue,
            // rust_reflex.rs runs this guide's server and policy.
            "wit" | "python" | "cedar" if page.starts_with("# Write a reflex in Rust") => continue,
            "sh" => Mode::Once,
            "sh retry" => Mode::Retry,
            "sh needs: helm" => Mode::NeedsHelm,
            _ if kind.starts_with("sh skip: ") => Mode::Skip,
            _ => panic!("a `{kind}` block is neither run nor marked `sh skip: REASON`"),
        };
        steps.push(Step {
            mode,
            commands: text.to_owned(),
            expected: String::new(),
        });
    }
    steps
}

/// The README, the tutorial, and the guides in the order of their names.
fn pages() -> Vec<PathBuf> {
    let entries = fs::read_dir(root().join("docs/guides")).unwrap();
    let mut guides: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    // The third-party tests run these. Any other folder fails the test when it is read as a page.
    guides.retain(|guide| !guide.ends_with("frameworks") && !guide.ends_with("coding-agent.md"));
    guides.retain(|guide| !guide.ends_with(SPIN_GUIDE) && !guide.ends_with(LOGIN_GUIDE));
    // Its commands need accounts at the vendors. `login::hosted_servers` runs them against mocks.
    guides.retain(|guide| !guide.ends_with("hosted-servers.md"));
    // It has only settings, which `login::providers` runs against mocks.
    guides.retain(|guide| !guide.ends_with("identity-providers.md"));
    guides.sort();
    let first = ["README.md", "docs/tutorial.md"].map(|page| root().join(page));
    first.into_iter().chain(guides).collect()
}

/// The free ports that stand in for [`PORTS`].
struct Ports {
    mesh: String,
    agent: String,
}

impl Ports {
    fn free() -> Self {
        let [mesh, agent] = PORTS.map(|_| free_port().to_string());
        Self { mesh, agent }
    }

    fn substitute(&self, page: &str) -> String {
        let up = format!("{UP} --listen 127.0.0.1:{} --admin 127.0.0.1:0", PORTS[0]);
        let page = page.replace(UP, &up);
        // One pass, because a free port such as 39999 contains the digits of a literal one.
        let parts = page.split(PORTS[0]);
        let parts: Vec<String> = parts
            .map(|part| part.replace(PORTS[1], &self.agent))
            .collect();
        parts.join(self.mesh.as_str())
    }
}

/// A bash in its own process group. Dropping it kills the group.
struct Shell {
    bash: Child,
    home: PathBuf,
}

impl Shell {
    fn start(home: &Path, folder: &Path) -> Self {
        let mut path = vec![home.join("bin")];
        path.extend(env::split_paths(&suite::path_with_spin()));
        let mut command = Command::new("bash");
        for (name, _) in env::vars_os() {
            let text = name.to_string_lossy();
            if text.starts_with("KGENTS_") || text.starts_with("XDG_") {
                command.env_remove(&name);
            }
        }
        // rustup finds its toolchains through the real home folder.
        let rustup = env::var_os("RUSTUP_HOME").map(PathBuf::from);
        let rustup = rustup.or_else(|| Some(Path::new(&env::var_os("HOME")?).join(".rustup")));
        let bash = command
            .current_dir(folder)
            .env(suite::COMPILE_CACHE, suite::compile_cache())
            .envs(rustup.map(|folder| ("RUSTUP_HOME", folder)))
            .env("PATH", env::join_paths(path).unwrap())
            .env("HOME", home)
            .env("USER", OPERATOR)
            // Without a sentence encoder, every machine routes alike and needs no network.
            .env("KGENTS_NO_ENCODER", "1")
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let home = home.to_owned();
        let mut shell = Self { bash, home };
        shell.send(PRELUDE);
        shell
    }

    fn send(&mut self, commands: &str) {
        writeln!(self.bash.stdin.as_mut().unwrap(), "{commands}").unwrap();
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.home.join(file)).unwrap_or_default()
    }

    /// Runs a block to its end, and returns whether all its commands succeeded.
    fn attempt(&mut self, step: &Step) -> bool {
        // Removed, not truncated: a background job of an earlier block still writes to its file.
        let _ = fs::remove_file(self.home.join("output"));
        let _ = fs::remove_file(self.home.join("status"));
        fs::write(self.home.join("block.sh"), &step.commands).unwrap();
        let source = "source ~/block.sh </dev/null >~/output 2>&1";
        self.send(&match step.mode {
            Mode::Retry => format!("set +e; (set -e; {source}); echo $? >~/status; set -e"),
            _ => format!("{source}; echo $? >~/status"),
        });
        until("the block to end", || {
            if self.bash.try_wait().unwrap().is_some() {
                return Some(false);
            }
            let status = self.read("status");
            status.ends_with('\n').then(|| status == "0\n")
        })
    }

    fn run(&mut self, step: &Step) {
        if step.mode == Mode::Retry {
            return until("the block to print what the page shows", || {
                (self.attempt(step) && step.is_shown_in(&self.read("output"))).then_some(())
            });
        }
        assert!(self.attempt(step), "the block failed");
        if step.commands.ends_with("&\n") {
            // The job may first compile components.
            until_computed("the background job to print what the page shows", || {
                step.is_shown_in(&self.read("output")).then_some(())
            });
        }
        let is_shown = step.is_shown_in(&self.read("output"));
        assert!(is_shown, "the block did not print:\n{}", step.expected);
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if thread::panicking() {
            for file in [
                "block.sh",
                "output",
                "kgents-tour/mesh.log",
                "kgents-spin/mesh.log",
            ] {
                println!("--- {file}\n{}", self.read(file));
            }
        }
        let _ = kill_process_group(Pid::from_child(&self.bash), Signal::KILL);
        let _ = self.bash.wait();
    }
}

/// Runs the README's `cargo install` into `home/bin`. It outlasts the timeout of a block.
fn install_for_real(home: &Path) {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let install = readme.lines().find(|line| line.starts_with(INSTALL));
    let status = Command::new("bash")
        .args(["-c", install.unwrap()])
        .current_dir(root())
        .env("CHECKOUT", root())
        .env("CARGO_INSTALL_ROOT", home)
        .env_remove("KGENTS_COMPONENTS")
        .status();
    assert!(status.unwrap().success(), "`cargo install` failed");
}

/// The Helm that `tests/cluster/node.sh install` puts in the user's cache.
pub fn cluster_helm() -> Option<PathBuf> {
    let cache = match env::var_os("XDG_CACHE_HOME") {
        Some(cache) => PathBuf::from(cache),
        None => Path::new(&env::var_os("HOME")?).join(".cache"),
    };
    let folders = fs::read_dir(cache.join("kgents")).ok()?.flatten();
    let mut candidates = folders.map(|folder| folder.path().join("conda/bin/helm"));
    candidates.find(|helm| helm.is_file())
}

/// Puts Helm on the shell's PATH, or reports the skip.
fn provide_helm(home: &Path) -> bool {
    if is_installed("helm") {
        return true;
    }
    let Some(helm) = cluster_helm() else {
        println!("skipped: helm: not installed");
        return false;
    };
    fs::create_dir_all(home.join("bin")).unwrap();
    symlink(helm, home.join("bin/helm")).unwrap();
    true
}

#[test]
fn the_readme_the_tutorial_and_the_guides_run_in_one_shell() {
    if !has("bash") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let mut program = binary();
    if env::var_os("INSTALL_FOR_REAL").is_some() {
        install_for_real(home.path());
        program = home.path().join("bin/kgents");
    }
    let folder = program.parent().unwrap().to_str().unwrap();
    let has_helm = provide_helm(home.path());
    let mut pages = pages();
    // The tutorial's agent needs Python, and the guides continue the tutorial.
    if !has("python3") {
        pages.truncate(1);
    }
    let ports = Ports::free();
    let mut shell = Shell::start(home.path(), &root());
    for page in pages {
        println!("running {}", page.display());
        let text = ports.substitute(&fs::read_to_string(&page).unwrap());
        let mut steps = steps(&text.replace(BUILT, folder));
        steps.retain(|step| step.mode != Mode::Skip);
        let is_checked = steps.iter().any(|step| !step.expected.is_empty());
        assert!(is_checked, "the page shows no output of a block that runs");
        steps.retain(|step| has_helm || step.mode != Mode::NeedsHelm);
        for step in &steps {
            shell.run(step);
        }
    }
    shell.run(&Step {
        mode: Mode::Once,
        commands: "command -v kgents\n".to_owned(),
        expected: program.display().to_string(),
    });
}

#[test]
fn the_readme_tour_needs_no_rust_and_a_yaml_reflex_says_how_to_get_it() {
    if !has("bash") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let bin = home.path().join("bin");
    if let Some(tarball) = env::var_os(TARBALL) {
        let mut tar = Command::new("tar");
        tar.current_dir(&home).arg("--strip-components=1");
        run(tar.arg("-xzf").arg(tarball)).unwrap();
    } else {
        fs::create_dir(&bin).unwrap();
        symlink(binary(), bin.join("kgents")).unwrap();
    }
    let mut shell = Shell::start(home.path(), home.path());
    shell.send(
        r#"ln -s "$(command -v mkdir)" "$(command -v tail)" ~/bin; PATH=~/bin; unset RUSTUP_HOME"#,
    );
    let readme = Ports::free().substitute(&fs::read_to_string(root().join("README.md")).unwrap());
    for step in steps(&readme).iter().filter(|step| step.mode != Mode::Skip) {
        if !step.commands.contains("cargo ") {
            shell.run(step);
        }
    }
    fs::copy(
        root().join("reflexes/mask-secrets.yaml"),
        home.path().join("rule.yaml"),
    )
    .unwrap();
    shell.run(&Step {
        mode: Mode::Once,
        commands: "if kgents reflex build ~/rule.yaml; then false; fi\n".to_owned(),
        expected: "rustc is not on the PATH; install it from https://rustup.rs".to_owned(),
    });
}

#[test]
#[ignore = "slow"]
fn the_spin_guide_runs_outside_the_checkout() {
    if !(has("bash") && has("curl")) {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let bin = home.path().join("bin");
    if let Some(package) = env::var_os(PACKAGE) {
        run(Command::new("dpkg-deb")
            .arg("--extract")
            .arg(package)
            .arg(home.path()))
        .unwrap();
        symlink(home.path().join("usr/bin"), bin).unwrap();
    } else {
        fs::create_dir(&bin).unwrap();
        symlink(binary(), bin.join("kgents")).unwrap();
    }
    suite::compile();
    let mut shell = Shell::start(home.path(), home.path());
    if Runtime::spin().is_none() {
        println!("skipped: spin: the guide's `spin up` ran on the kgents runtime");
        shell.send(SPIN_STAND_IN);
    }
    let page = fs::read_to_string(root().join(SPIN_GUIDE)).unwrap();
    let page = page.replace("spin up &", "spin up --listen 127.0.0.1:3000 &");
    // This page has no agent, so Spin's default port takes that place.
    let page = Ports::free().substitute(&page.replace("3000", PORTS[1]));
    for step in steps(&page).iter().filter(|step| step.mode != Mode::Skip) {
        shell.run(step);
    }
}

/// Runs one page on free ports, in a shell of its own that first runs `prelude`.
pub fn follow(page: &str, home: &Path, prelude: &str) {
    let mut shell = Shell::start(home, home);
    shell.send(prelude);
    let page = Ports::free()
        .substitute(page)
        .replace(":8080", &format!(":{}", free_port()));
    for step in steps(&page).iter().filter(|step| step.mode != Mode::Skip) {
        shell.run(step);
    }
}

#[test]
fn the_reflex_in_the_readme_is_valid() {
    let readme = fs::read_to_string(root().join("README.md")).unwrap();
    let mut blocks = readme
        .split("```")
        .filter_map(|block| block.strip_prefix("yaml\n"));
    let mesh = kgents_tests::Mesh::folders(kgents_tests::Setup::default());
    mesh.write("reflexes/readme.yaml", blocks.next().unwrap());
    mesh.cli(&["reflex", "check", "mesh/reflexes/readme.yaml"])
        .ended(0);
    assert_eq!(blocks.next(), None);
}

#[test]
#[should_panic(expected = "neither run nor marked")]
fn a_block_cannot_be_left_out_silently() {
    steps("```bash\nkgents status\n```\n");
}
