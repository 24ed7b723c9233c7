//! Publishes to a registry on the node of a new cluster, and then uses the release as its users will.
//!
//! The cluster has a network of its own and no images. So its pods can run only what was pushed.

use std::env;
use std::fs::File;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use serde_json::{Value, json};

use super::{Images, assets};
use crate::dist::{self, share};
use crate::image::push::Registry;
use crate::workspace::{
    VERSION, Workspace, headline, output, read_text, shell_line, source_url, step, succeeds, write,
};

/// Stands in for the repository's URL outside GitHub.
pub const REPOSITORY: &str = "https://kgents.invalid/owner/repo";
/// The registry's user, and its password.
const USER: &str = "rehearsal";
/// The bcrypt hash of that password.
const PASSWORD_HASH: &str = "$2a$04$xueL.1JAjUuIXPu87guaR.8Dye27lUnfj3.sq1GHSzJc9YsnHFcCi";
const TIMEOUT: Duration = Duration::from_mins(5);
const SPIN_APPS: [&str; 5] = ["gateway", "router", "policy", "pheromone", "health"];

/// Does what needs the internet, then starts a cluster that runs [`in_cluster`].
///
/// # Errors
/// The first step that failed.
pub fn run(workspace: &Workspace, images: &Images) -> Result<()> {
    for (program, argument) in [
        ("skopeo", "--version"),
        ("docker-registry", "--version"),
        ("go", "version"),
    ] {
        ensure!(
            succeeds(Command::new(program).arg(argument)),
            "the rehearsal needs `{program}`; install it with your package manager"
        );
    }
    output(script(workspace, "node.sh").arg("check")).context("cannot start a cluster")?;
    images.join(workspace)?;
    assets::write_all(workspace, source_url().as_deref().unwrap_or(REPOSITORY))?;
    step(
        "spin-operator",
        script(workspace, "spin-operator.sh").arg("build"),
    )?;
    let mut node = script(workspace, "node.sh");
    node.arg("/dev/null").arg(env::current_exe()?);
    step(
        "cluster",
        node.args(env::args_os().skip(1)).arg("--in-cluster"),
    )?;
    println!(
        "the rehearsal passed; its files are in {}",
        assets::folder(workspace).display()
    );
    Ok(())
}

fn script(workspace: &Workspace, name: &str) -> Command {
    Command::new(workspace.root.join("tests/cluster").join(name))
}

/// Pushes with a login, and installs without one.
///
/// # Errors
/// The first step that failed.
pub fn in_cluster(workspace: &Workspace, images: &Images) -> Result<()> {
    let node = PathBuf::from(super::variable("NODE_DIR")?);
    let address = format!("{}:5000", super::variable("NODE_IP")?);
    let name = format!("{address}/owner/repo");

    let passwords = format!("{USER}:{PASSWORD_HASH}\n");
    write(&node.join("htpasswd"), passwords.as_bytes())?;
    let login = json!({ "htpasswd": { "realm": USER, "path": "htpasswd" } });
    let private = serve_registry(&node, &address, Some(login))?;
    let mut registry = Registry::new(&name, false)?;
    registry.trust(&node.join("ca.crt"));
    registry.log_in(USER, USER)?;
    super::push(workspace, &registry, &images.join(workspace)?)?;
    drop(private);

    let _public = serve_registry(&node, &address, None)?;
    let result = install(workspace, &node, &name);
    if result.is_err() {
        for words in ["get pods -A", "get events -A --field-selector type=Warning"] {
            step(words, &mut kubectl(words))?;
        }
    }
    result
}

/// Installs the chart with its defaults and calls the sample agent. Then does so again with SpinApps.
fn install(workspace: &Workspace, node: &Path, registry: &str) -> Result<()> {
    let ca = node.join("ca.crt");
    let helm = |arguments: &[&str]| {
        let mut helm = Command::new("helm");
        helm.args(arguments).env("SSL_CERT_FILE", &ca);
        helm.args(["kgents", &format!("oci://{registry}/charts/kgents")]);
        helm.args(["--version", VERSION, "-n", "kgents", "--wait"]);
        step(&format!("helm {}", arguments.join(" ")), &mut helm)
    };
    let package = node.join("package");
    share::stage(&workspace.root, registry, &package)?;
    let kgents = dist::unpack_binary(workspace, &package)?;
    let ask = || {
        let mut ask = Command::new(&kgents);
        ask.args(["--context=test", "ask", "what is the sum of 12 and 30?"]);
        until_it_prints(&mut ask, "42")
    };

    helm(&["install", "--create-namespace"])?;
    let agent = package.join("spinkube/examples/agent.yaml");
    step("the sample agent", kubectl("apply -f").arg(agent))?;
    ask()?;
    let mut sidecar = kubectl("run sidecar --restart=Never");
    sidecar.arg(format!("--image={registry}/kgents:{VERSION}-sidecar"));
    step("the sidecar's image", sidecar.args(["--", "--version"]))?;
    until_it_prints(&mut kubectl("logs sidecar"), VERSION)?;

    headline("spin-operator");
    let mut operator = script(workspace, "spin-operator.sh");
    let _operator = Server::start(operator.arg("run"), &node.join("operator.log"))?;
    until_it_prints(
        &mut kubectl("get validatingwebhookconfigurations"),
        "validating",
    )?;
    let mut secret = kubectl("-n kgents create secret generic registry-ca");
    output(secret.arg(format!("--from-file=ca-certificates.crt={}", ca.display())))?;
    until_it_listens(&format!("{}:9443", super::variable("NODE_IP")?))?;
    helm(&[
        "upgrade",
        "--set=spinkube.serve=true,spinkube.caCertSecret=registry-ca",
    ])?;
    for app in SPIN_APPS {
        let status = format!("-n kgents rollout status deployment/kgents-{app} --timeout=5s");
        until_it_prints(&mut kubectl(&status), "successfully")?;
    }
    let caller = package.join("spinkube/examples/caller.yaml");
    let job = read_text(&caller)?.replace("kgents.kgents:8420", "kgents-gateway.kgents");
    write(&caller, job.as_bytes())?;
    step(
        "a call through the SpinApps",
        kubectl("apply -f").arg(caller),
    )?;
    until_it_prints(&mut kubectl("logs -l job-name=caller"), "42")?;
    step("pods", &mut kubectl("get pods -A"))
}

fn kubectl(words: &str) -> Command {
    let mut command = Command::new("kubectl");
    command.args(words.split(' '));
    command
}

/// Repeats a command until it succeeds and prints `expected`.
fn until_it_prints(command: &mut Command, expected: &str) -> Result<()> {
    let line = shell_line(command);
    until(|| {
        let ran = command.output()?;
        let [stdout, stderr] =
            [&ran.stdout, &ran.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(
            ran.status.success() && stdout.contains(expected),
            "`{line}` did not print `{expected}`:\n{stdout}{stderr}"
        );
        print!("{stdout}");
        Ok(())
    })
}

fn until_it_listens(address: &str) -> Result<()> {
    until(|| {
        TcpStream::connect(address)
            .map(drop)
            .with_context(|| format!("nothing listens on {address}"))
    })
}

/// Repeats an attempt until it succeeds. After [`TIMEOUT`], returns its last error.
fn until(mut attempt: impl FnMut() -> Result<()>) -> Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match attempt() {
            Ok(()) => return Ok(()),
            Err(error) if Instant::now() > deadline => bail!(error),
            Err(_) => thread::sleep(Duration::from_secs(1)),
        }
    }
}

/// Starts a registry with the node's certificate, and with this section `auth` of its configuration.
fn serve_registry(node: &Path, address: &str, auth: Option<Value>) -> Result<Server> {
    let config = json!({
        "version": "0.1",
        "storage": { "filesystem": { "rootdirectory": "registry" } },
        "http": { "addr": address, "tls": { "certificate": "tls.crt", "key": "tls.key" } },
        "auth": auth,
    });
    write(&node.join("registry.yaml"), config.to_string().as_bytes())?;
    let mut registry = Command::new("docker-registry");
    registry.current_dir(node).args(["serve", "registry.yaml"]);
    let server = Server::start(&mut registry, &node.join("registry.log"))?;
    until_it_listens(address).map(|()| server)
}

/// A process that is killed when this is dropped.
struct Server(Child);

impl Server {
    fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::create(log).with_context(|| format!("cannot write `{}`", log.display()))?;
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log);
        let child = command.spawn();
        Ok(Self(child.with_context(|| {
            format!("cannot start `{}`", shell_line(command))
        })?))
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("cannot stop process {}: {error}", self.0.id());
        }
    }
}
