//! Runs each page from its code blocks, on a mesh of its own.

use std::env;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use kgents_tests::process::{has, run};
use kgents_tests::{Runtime, binary, example_decider, root, suite};

use super::blocks::{Mode, Step, blocks, steps};
use super::shell::Shell;
use super::{package, read, written_pages};

const TUTORIAL: &str = "docs/tutorial.md";
/// The page that needs only the binary, and runs in a shell of its own.
const SPIN_GUIDE: &str = "docs/operate/spin.md";
/// The guide that needs Keycloak and a browser.
pub const LOGIN_GUIDE: &str = "docs/guides/team-login.md";
/// The guide that needs the real cargo.
const DECIDER_GUIDE: &str = "docs/guides/replace-a-decider.md";
/// The pages that do not continue the tutorial, or have a test of their own.
const RUN_ELSEWHERE: [&str; 9] = [
    TUTORIAL,
    DECIDER_GUIDE,
    SPIN_GUIDE,
    LOGIN_GUIDE,
    // `coding_agent` runs it with the real programs.
    "docs/guides/coding-agent.md",
    // These need accounts at the vendors. `login::hosted_servers` and `login::providers` use mocks.
    "docs/guides/hosted-servers.md",
    "docs/guides/identity-providers.md",
    // Their commands are the test suites and the benchmarks.
    "docs/testing.md",
    "docs/benchmarks.md",
];
/// If this variable is set, only the page at that path is run.
pub const PAGE: &str = "KGENTS_TEST_PAGE";
/// The variable in which `cargo xtask test spin` names a Debian package of this build.
const PACKAGE: &str = "KGENTS_TEST_DEB";
/// Stands in for Spin where that is not installed. It takes the same arguments.
const SPIN_STAND_IN: &str = r#"spin() { test "$1" = up; shift; exec kgents up -f . "$@"; }"#;

/// Runs the README in a package with this binary, and then the tutorial.
fn after_tutorial(home: &Path, program: &Path) -> Shell {
    let mut shell = Shell::start(home, &package::unpacked(home, program));
    shell.follow(&read("README.md"));
    shell.follow(&read(TUTORIAL));
    shell
}

fn run_pages(folder: &str) {
    // The tutorial's agent needs Python.
    if !(has("bash") && has("python3")) {
        return;
    }
    let mut pages = written_pages(folder);
    pages.retain(|page| !RUN_ELSEWHERE.contains(&page.as_str()));
    pages.retain(|page| env::var(PAGE).ok().is_none_or(|only| only == *page));
    for page in pages {
        let text = read(&page);
        if !steps(&text).is_empty() {
            let home = tempfile::tempdir().unwrap();
            let mut shell = after_tutorial(home.path(), &binary());
            println!("running {page}");
            shell.follow(&text);
        }
    }
}

#[test]
fn each_first_page_runs_after_the_tutorial() {
    run_pages("docs");
}

#[test]
fn each_concept_page_runs_after_the_tutorial() {
    run_pages("docs/concepts");
}

#[test]
fn each_guide_runs_after_the_tutorial() {
    run_pages("docs/guides");
}

#[test]
fn the_guide_builds_tries_deploys_and_removes_a_decider() {
    if !(has("bash") && has("python3")) {
        return;
    }
    // Compiles wit-bindgen, which could take longer than a block may.
    example_decider::component();
    let home = tempfile::tempdir().unwrap();
    let mut shell = after_tutorial(home.path(), &binary());
    let real_home = env::home_dir().unwrap();
    shell.send(&format!(
        r#"cargo() {{ HOME='{}' CARGO_TARGET_DIR=target CARGO_BUILD_BUILD_DIR='{}' command cargo "$@"; }}"#,
        real_home.display(),
        example_decider::build_folder().display(),
    ));
    shell.follow(&read(DECIDER_GUIDE));
}

#[test]
fn each_page_on_operation_runs_after_the_tutorial() {
    run_pages("docs/operate");
}

#[test]
fn each_reference_page_runs_after_the_tutorial() {
    run_pages("docs/reference");
}

#[test]
fn the_tutorial_runs_with_the_binary_that_the_reader_installed() {
    if !(has("bash") && has("python3")) {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let page = read("docs/install.md");
    let mut lines = page.lines();
    let install = lines
        .find(|line| line.starts_with("cargo install "))
        .unwrap();
    let (_, folder) = install.split_once("--path ").unwrap();
    let manifest = fs::read_to_string(root().join(folder).join("Cargo.toml")).unwrap();
    assert!(manifest.contains("\nname = \"kgents\"\n"), "{install}");
    let mut program = binary();
    if env::var_os("INSTALL_FOR_REAL").is_some() {
        let mut bash = Command::new("bash");
        bash.args(["-c", install]).current_dir(root());
        bash.env_remove("KGENTS_COMPONENTS");
        run(bash.env("CARGO_INSTALL_ROOT", home.path())).unwrap();
        program = home.path().join("bin/kgents");
    }
    let mut shell = after_tutorial(home.path(), &program);
    shell.run(&Step::once(
        r#"test "$(command -v kgents)" -ef "$SHARE/../../bin/kgents""#,
        "",
    ));
}

#[test]
fn the_readme_shows_what_why_says_of_the_demos_failed_chain() {
    if !has("bash") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    let bin = package::unpacked(home.path(), &binary()).join("bin");
    let mut shell = Shell::start(home.path(), home.path());
    shell.send(&format!("PATH='{}':$PATH", bin.display()));
    let start_again = r#"
        TMPDIR=~ kgents demo --keep >demo.txt 2>&1
        event=$(grep 'payments/refund  *denied' demo.txt | grep -o 'evt-[0-9a-f-]*')
        cd kgents-demo-*
        kgents up mesh --data data --listen 127.0.0.1:0 --admin 127.0.0.1:0 2>mesh.log &"#;
    shell.run(&Step::once(start_again, "kgents … listens on …"));
    let readme = read("README.md");
    let (_, shown) = blocks(&readme).find(|(kind, _)| *kind == "text").unwrap();
    shell.run(&Step {
        mode: Mode::Retry,
        ..Step::once("kgents why $event --data data", shown)
    });
}

#[test]
fn the_readme_tour_needs_no_rust_and_a_yaml_reflex_says_how_to_get_it() {
    if !has("bash") {
        return;
    }
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join("bin")).unwrap();
    let mut shell = Shell::start(home.path(), &package::unpacked(home.path(), &binary()));
    shell.send(r#"ln -s "$(command -v mkdir)" ~/bin; PATH=~/bin; unset RUSTUP_HOME"#);
    shell.follow(&read("README.md"));
    shell.run(&Step::once(
        r#"if kgents reflex build "$SHARE/reflexes/mask-secrets.yaml"; then false; fi"#,
        "error: rustc is not on the PATH; install it from https://rustup.rs …",
    ));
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
    let mut prelude = "";
    if Runtime::spin().is_none() {
        println!("skipped: spin: the guide's `spin up` ran on the kgents runtime");
        prelude = SPIN_STAND_IN;
    }
    let page = read(SPIN_GUIDE).replace("spin up &", "spin up --listen 127.0.0.1:3000 &");
    follow(&page, home.path(), prelude);
}

/// Runs one page in a shell of its own that first runs `prelude`.
pub fn follow(page: &str, home: &Path, prelude: &str) {
    let mut shell = Shell::start(home, home);
    shell.send(prelude);
    shell.follow(page);
}
