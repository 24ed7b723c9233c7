//! A reader's terminal: a bash that runs a page's blocks one after the other.

use std::env;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;

use kgents_tests::postgres::Postgres;
use kgents_tests::process::has;
use kgents_tests::{suite, until, until_computed};
use rustix::process::{Pid, Signal, kill_process_group};

use super::blocks::{Mode, Ports, Step, steps};

/// The home folder in the output that the pages show.
const HOME: &str = "/home/you";

/// A stand-in for the command that needs the network. It only checks its arguments.
const PRELUDE: &str = r#"
set -e
rustup() {
    test "$# $1 $2" = "3 target add"
    test -d "$(rustc --print target-libdir --target "$3")"
}
"#;

/// A bash in its own process group. Dropping it kills the group.
pub struct Shell {
    bash: Child,
    home: PathBuf,
    ports: Ports,
    database: Option<Postgres>,
}

impl Shell {
    pub fn start(home: &Path, folder: &Path) -> Self {
        let mut path = vec![home.join("bin")];
        path.extend(env::split_paths(&suite::path_with_spin()));
        // For nginx.
        path.push("/usr/sbin".into());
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
            .env("USER", "admin")
            // Without a sentence encoder, every machine routes alike and needs no network.
            .env("KGENTS_NO_ENCODER", "1")
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn()
            .unwrap();
        let mut shell = Self {
            bash,
            home: home.to_owned(),
            ports: Ports::default(),
            database: None,
        };
        shell.send(PRELUDE);
        shell
    }

    pub fn send(&mut self, commands: &str) {
        writeln!(self.bash.stdin.as_mut().unwrap(), "{commands}").unwrap();
    }

    /// Runs a page's blocks on free ports, up to the first that needs a missing program.
    pub fn follow(&mut self, page: &str) {
        for step in steps(&self.ports.substitute(page)) {
            if matches!(&step.mode, Mode::Needs(program) if !self.provide(program)) {
                return;
            }
            self.run(&step);
        }
    }

    /// Makes a program available to the blocks, or reports the skip.
    fn provide(&mut self, program: &str) -> bool {
        match program {
            "helm" => super::helm().is_some_and(|helm| {
                let link = self.home.join("bin/helm");
                if helm.is_absolute() && !link.exists() {
                    fs::create_dir_all(self.home.join("bin")).unwrap();
                    symlink(helm, link).unwrap();
                }
                true
            }),
            "postgres" => {
                self.database = self.database.take().or_else(Postgres::start);
                let url = self.database.as_ref().map(Postgres::url);
                url.is_some_and(|url| {
                    self.send(&format!("DATABASE_URL='{url}'"));
                    true
                })
            }
            _ => has(program),
        }
    }

    fn read(&self, file: &str) -> String {
        let text = fs::read_to_string(self.home.join(file)).unwrap_or_default();
        text.replace(self.home.to_str().unwrap(), HOME)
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

    pub fn run(&mut self, step: &Step) {
        let is_shown = |shell: &Self| step.missing_line(&shell.read("output")).is_none();
        if step.mode == Mode::Retry {
            until("the block to print what the page shows", || {
                (self.attempt(step) && is_shown(self)).then_some(())
            });
        } else {
            assert!(self.attempt(step), "the block failed");
        }
        if step.commands.contains(" &\n") {
            // The job may first compile components.
            until_computed("the background job to print what the page shows", || {
                is_shown(self).then_some(())
            });
        }
        let output = self.read("output");
        assert_eq!(step.missing_line(&output), None, "this line is not printed");
        println!("$ {}\n{output}", step.commands.lines().next().unwrap());
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        if thread::panicking() {
            for file in [
                "kgents-tour/mesh.log",
                "kgents-spin/mesh.log",
                "block.sh",
                "output",
            ] {
                println!("--- {file}\n{}", self.read(file));
            }
        }
        let _ = kill_process_group(Pid::from_child(&self.bash), Signal::KILL);
        let _ = self.bash.wait();
    }
}
