//! `.ci/with-cache`, with clones of a small workspace: a native crate, a component and a path
//! dependency, which all use one third-party crate.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use kgents_tests::process::{has, run};
use kgents_tests::root;
use tempfile::TempDir;

/// The profiles and targets of `cargo xtask test`.
const BUILD: &str = "cargo build -p native --all-targets &&
    cargo build -p component --profile guest --target wasm32-unknown-unknown &&
    cargo build -p component --profile guest --target wasm32-wasip2";
const WORKSPACE: &str = "[workspace]\nresolver = '3'\nmembers = ['native', 'component']\n\
    exclude = ['excluded']\n[profile.guest]\ninherits = 'release'";
const SOURCE: &str = "pub use third::ANSWER;";
const BUILD_SCRIPT: &str = r#"fn main() {
    let file = std::env::var("OUT_DIR").unwrap() + "/generated.rs";
    std::fs::write(file, "pub const ANSWER: u8 = 1;").unwrap();
}"#;

/// A folder with the cache, the third-party crate and the clones.
struct Machine(TempDir);

/// Writes a file that is older than every artifact.
fn write_old(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(1_500_000_000);
    let file = File::options().append(true).open(path).unwrap();
    file.set_modified(long_ago).unwrap();
}

fn package(name: &str) -> String {
    format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2024'\n")
}

impl Machine {
    /// A machine whose cache one clone has filled.
    fn with_full_cache() -> Option<Self> {
        if !["bash", "flock", "b2sum"].into_iter().all(has) {
            return None;
        }
        let machine = Self(tempfile::tempdir().unwrap());
        let library = r#"include!(concat!(env!("OUT_DIR"), "/generated.rs"));"#;
        for (file, text) in [
            ("Cargo.toml", package("third").as_str()),
            (".cargo-checksum.json", r#"{"files": {}}"#),
            ("build.rs", BUILD_SCRIPT),
            ("src/lib.rs", library),
        ] {
            write_old(&machine.path("vendor/third").join(file), text);
        }
        let log = machine.build(None, BUILD).unwrap();
        assert!(log.contains("Compiling third"), "{log}");
        Some(machine)
    }

    fn path(&self, relative: &str) -> PathBuf {
        // A space and a dot, as a user's home folder can have.
        self.0.path().join("a home.d").join(relative)
    }

    /// The cached native library of the crate `third`.
    fn cached_library(&self) -> PathBuf {
        let mut find = Command::new("find");
        find.arg(self.path("cache/build/debug"));
        let found = run(find.args(["-name", "libthird*.rlib"])).unwrap();
        found.lines().next().unwrap().into()
    }

    /// Runs a script in a new clone, in which the crate `broken` does not compile.
    fn build(&self, broken: Option<&str>, script: &str) -> Result<String, String> {
        self.build_with(broken, script, "8000")
    }

    fn build_with(
        &self,
        broken: Option<&str>,
        script: &str,
        limit_mb: &str,
    ) -> Result<String, String> {
        let clone = tempfile::tempdir_in(self.path("")).unwrap();
        let write = |file: &str, text: &str| write_old(&clone.path().join(file), text);
        write("Cargo.toml", WORKSPACE);
        let toolchain = include_str!("../../rust-toolchain.toml");
        write("rust-toolchain.toml", toolchain);
        let vendor = self.path("vendor");
        write(
            ".cargo/config.toml",
            &format!(
                "source.crates-io.replace-with = 'vendor'\nsource.vendor.directory = {vendor:?}"
            ),
        );
        for (name, rest) in [
            ("native", "excluded.path = '../excluded'"),
            ("component", "[lib]\ncrate-type = ['cdylib']"),
            ("excluded", ""),
        ] {
            let rest = format!("[dependencies]\nthird = '1'\n{rest}");
            write(&format!("{name}/Cargo.toml"), &(package(name) + &rest));
            let is_broken = broken == Some(name);
            let error = format!("compile_error!(\"{name} is broken\");");
            let source = if is_broken { &error } else { SOURCE };
            write(&format!("{name}/src/lib.rs"), source);
        }
        run(Command::new("sh")
            .args(["-c", r#"exec "$0" sh -c "$1" 2>&1"#])
            .arg(root().join(".ci/with-cache"))
            .arg(script)
            .current_dir(&clone)
            .env("KGENTS_CI_CACHE", self.path("cache"))
            .env("KGENTS_CI_CACHE_MB", limit_mb)
            .env("CARGO_TERM_COLOR", "never")
            .env_remove("CARGO_TARGET_DIR"))
    }
}

#[test]
fn a_full_cache_saves_third_party_builds_and_hides_no_broken_source_that_is_older() {
    let Some(machine) = Machine::with_full_cache() else {
        return;
    };
    // The second script is killed before it lists the cache.
    for before in [BUILD.to_owned(), format!("{BUILD}; kill -9 $PPID")] {
        for name in ["native", "component", "excluded"] {
            let log = machine.build(None, &before).unwrap_or_else(|log| log);
            assert!(!log.contains("Compiling third"), "{log}");
            assert_eq!(log.matches("Finished").count(), 3, "{log}");
            let log = machine.build(Some(name), BUILD).unwrap_err();
            assert!(log.contains(&format!("{name} is broken")), "{log}");
        }
    }
    let log = machine.build(None, BUILD).unwrap();
    assert_eq!(log.matches("Compiling component").count(), 2, "{log}");
}

#[test]
fn a_damaged_oversized_or_busy_cache_costs_only_time() {
    let Some(machine) = Machine::with_full_cache() else {
        return;
    };
    let check = |log: Result<String, String>, reason: &str| {
        let log = log.unwrap();
        assert!(log.contains(reason), "{log}");
        assert!(log.contains("Compiling third"), "{log}");
    };
    fs::write(machine.cached_library(), "cut").unwrap();
    check(machine.build(None, BUILD), "damaged");
    fs::remove_dir_all(machine.path("cache/build/debug/build")).unwrap();
    check(machine.build(None, BUILD), "damaged");
    fs::write(machine.path("cache/checksums"), "nonsense").unwrap();
    check(machine.build(None, BUILD), "damaged");
    check(machine.build_with(None, BUILD, "0"), "over the limit");
    // The command outlives the script, and starts a second run.
    let script = root().join(".ci/with-cache");
    let orphan = format!("kill -9 $PPID; {script:?} sh -c '{BUILD}'");
    check(machine.build(None, &orphan).or_else(Ok), "in use");

    fs::remove_file(machine.path("cache/lock")).unwrap();
    check(machine.build(None, BUILD), "has other files");
    assert!(machine.path("cache/build/debug").is_dir());
}
