//! A nucleus and four sidecars, each with a disk and links that can fail.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kgents_tests::process::free_address;
use kgents_tests::{Agent, Mesh, Sidecar};

use super::link::Link;
use crate::disk::SmallDisk;
use crate::sidecars::setup;

/// The sidecars before this index make calls; the others serve them.
pub const CALLERS: usize = 2;
pub const SIDECARS: usize = 4;

/// A sidecar by its index, or the nucleus.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Process {
    Nucleus,
    Sidecar(usize),
}

pub struct Pod {
    pub sidecar: Sidecar,
    to_nucleus: Link,
    inbound: Link,
    disk: SmallDisk,
}

pub struct World {
    pub pods: Vec<Pod>,
    pub mesh: Mesh,
    pub agent: Agent,
    disk: SmallDisk,
}

fn disk() -> Option<SmallDisk> {
    let disk = SmallDisk::mount()?;
    run(Command::new("mount")
        .args(["-o", "remount,size=128m"])
        .arg(disk.path()));
    fs::create_dir(disk.path().join("data")).unwrap();
    Some(disk)
}

fn run(command: &mut Command) {
    kgents_tests::process::run(command).unwrap();
}

fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    run(Command::new("cp").arg("-a").args([from, to]));
}

impl World {
    /// `None` where a tmpfs cannot be mounted.
    pub fn start(budget: u64) -> Option<Self> {
        let mut setup = setup("sidecars: {max_age: 6s, allowance: 4000}\nupstreams: {timeout: 3s}");
        let budget = format!(
            "apiVersion: policy.kgents.io/v1\nkind: Budget\nmetadata: {{name: planner}}\nspec: {{account: planner, tokens: {budget}, window: month}}\n"
        );
        setup
            .files
            .push(("budgets/planner.yaml".to_owned(), budget));
        let mesh_disk = disk()?;
        setup.data = Some(mesh_disk.path().join("data"));
        let mut world = Self {
            pods: Vec::new(),
            mesh: Mesh::with(setup),
            agent: Agent::start(),
            disk: mesh_disk,
        };
        for index in 0..SIDECARS {
            let name = if index < CALLERS { "planner" } else { "parrot" };
            let token = world.mesh.cli(&["identity", "join", name]).ended(0).stdout;
            let to_nucleus = Link::to(&world.mesh.nucleus_url()["http://".len()..]);
            let inbound = Link::to("");
            let card = world.agent.card_url();
            let mut arguments = vec!["--join", token.trim()];
            if index >= CALLERS {
                arguments.extend(["--upstream", &card, "--advertise", &inbound.address]);
            }
            let mut sidecar = Sidecar::new(&world.mesh, &arguments);
            let disk = disk()?;
            sidecar.set_argument("--server", &format!("http://{}", to_nucleus.address));
            std::os::unix::fs::symlink(disk.path().join("data"), sidecar.data()).unwrap();
            if index >= CALLERS {
                let address = free_address();
                sidecar.set_argument("--inbound", &address);
                inbound.set_target(&address);
            }
            sidecar.up();
            world.pods.push(Pod {
                sidecar,
                to_nucleus,
                inbound,
                disk,
            });
        }
        Some(world)
    }

    pub fn kill(&mut self, process: Process) {
        match process {
            Process::Nucleus => self.mesh.kill(),
            Process::Sidecar(index) => self.pods[index].sidecar.kill(),
        }
    }

    pub fn start_again(&mut self, process: Process) {
        match process {
            Process::Nucleus => self.mesh.up(),
            Process::Sidecar(index) => self.pods[index].sidecar.up(),
        }
    }

    pub fn pause(&self, process: Process, is_paused: bool) {
        let signal = if is_paused { "STOP" } else { "CONT" };
        match process {
            Process::Nucleus => {
                run(Command::new("sh").args(["-c", &format!("kill -{signal} {}", self.mesh.pid())]))
            }
            Process::Sidecar(index) => self.pods[index].sidecar.freeze(is_paused),
        }
    }

    pub fn partition(&self, process: Process, is_cut: bool) {
        for (index, pod) in self.pods.iter().enumerate() {
            if process == Process::Sidecar(index) {
                pod.inbound.cut(is_cut);
            }
            if [Process::Nucleus, Process::Sidecar(index)].contains(&process) {
                pod.to_nucleus.cut(is_cut);
            }
        }
    }

    /// Fills a disk, and returns the file to remove.
    pub fn fill_disk(&self, process: Process) -> PathBuf {
        match process {
            Process::Nucleus => self.disk.fill(),
            Process::Sidecar(index) => self.pods[index].disk.fill(),
        }
    }

    /// Backs the nucleus up while it runs, or copies a sidecar's folder while it is paused.
    pub fn back_up(&self, process: Process) {
        let backup = self.mesh.scratch().join("backup");
        let _ = (fs::remove_dir_all(&backup), fs::remove_file(&backup));
        match process {
            Process::Nucleus => drop(
                self.mesh
                    .cli(&["backup", backup.to_str().unwrap()])
                    .ended(0),
            ),
            Process::Sidecar(index) => {
                self.pause(process, true);
                copy(&self.pods[index].disk.path().join("data"), &backup);
                self.pause(process, false);
            }
        }
    }

    /// Restores the last backup of a process that is not running.
    pub fn restore(&self, process: Process) {
        let backup = self.mesh.scratch().join("backup");
        match process {
            Process::Nucleus => {
                self.mesh
                    .cli(&["restore", backup.to_str().unwrap(), "--yes"])
                    .ended(0);
                fs::remove_dir_all(self.mesh.data().join("replaced")).unwrap();
            }
            Process::Sidecar(index) => copy(&backup, &self.pods[index].disk.path().join("data")),
        }
    }
}
