//! Pushes the images, the Spin application and the chart to a registry.

use std::fs::File;
use std::io::{Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;

use super::Layout;
use crate::workspace::{VERSION, headline, output, sha256, step, succeeds, write};

/// A registry and a path in it, such as `ghcr.io/owner/repo`.
pub struct Registry {
    pub name: String,
    is_insecure: bool,
    /// A folder with Docker's `config.json`. Without one, each program uses the user's own login.
    login: Option<TempDir>,
    /// The CA certificate to trust in place of the machine's.
    ca: Option<PathBuf>,
}

impl Registry {
    /// With `is_insecure`, the images and the Spin application are pushed over plain HTTP.
    ///
    /// # Errors
    /// When `skopeo` is missing.
    pub fn new(name: &str, is_insecure: bool) -> Result<Self> {
        ensure!(
            succeeds(Command::new("skopeo").arg("--version")),
            "pushing images needs `skopeo`; install it with your package manager"
        );
        let name = name.to_owned();
        Ok(Self {
            name,
            is_insecure,
            login: None,
            ca: None,
        })
    }

    /// Trusts only this CA certificate.
    pub fn trust(&mut self, ca: &Path) {
        self.ca = Some(ca.to_owned());
    }

    /// Logs in for all later pushes. The credentials are deleted when this is dropped.
    ///
    /// # Errors
    /// When the registry refuses them.
    pub fn log_in(&mut self, user: &str, password: &str) -> Result<()> {
        self.login = Some(tempfile::tempdir()?);
        // Other users can see a command's arguments.
        let mut input: File = tempfile::tempfile()?;
        input.write_all(password.as_bytes())?;
        input.rewind()?;
        let host = self.name.split('/').next().unwrap_or_default();
        let mut skopeo = self.command("skopeo");
        skopeo.args(["login", "--password-stdin", "--username", user, host]);
        let status = skopeo
            .stdin(input)
            .status()
            .context("cannot start skopeo")?;
        ensure!(status.success(), "cannot log in to {host} as `{user}`");
        Ok(())
    }

    /// Pushes every tag of the layout, and returns their references.
    ///
    /// # Errors
    /// The first push that failed.
    pub fn push_images(&self, layout: &Layout) -> Result<Vec<String>> {
        let push = |tag: String| {
            let reference = format!("{}/kgents:{tag}", self.name);
            let mut skopeo = self.command("skopeo");
            skopeo.args(["copy", "--all", "--retry-times=3"]);
            skopeo.args(self.is_insecure.then_some("--dest-tls-verify=false"));
            skopeo.arg(format!("oci:{}:{tag}", layout.path().display()));
            skopeo.arg(format!("docker://{reference}"));
            step(&format!("push {reference}"), &mut skopeo).map(|()| reference)
        };
        Layout::tags().into_iter().map(push).collect()
    }

    /// Pushes the Spin application that this `kgents` embeds, whole and by component. Returns the references.
    ///
    /// # Errors
    /// The first step that failed.
    pub fn push_suite(&self, kgents: &Path) -> Result<Vec<String>> {
        #[derive(serde::Deserialize)]
        struct Report {
            artifacts: Vec<String>,
        }
        let folder = tempfile::tempdir()?;
        let app = folder.path().join("suite");
        output(Command::new(kgents).args(["app", "export"]).arg(&app))?;
        let reference = format!("{}/suite:{VERSION}", self.name);
        headline(&format!("push {reference}"));
        let mut push = self.command(kgents);
        push.args(["app", "push", "--output=json", &reference]);
        push.args(self.is_insecure.then_some("--insecure"));
        let report = serde_json::from_str(&output(push.arg("-f").arg(app))?);
        let Report { mut artifacts } =
            report.context("cannot read what `kgents app push` printed")?;
        artifacts.push(reference);
        Ok(artifacts)
    }

    /// Pushes a packaged chart, and returns its reference.
    ///
    /// # Errors
    /// When the push failed.
    pub fn push_chart(&self, chart: &Path) -> Result<String> {
        let reference = format!("{}/charts/kgents:{VERSION}", self.name);
        let mut helm = self.command("helm");
        helm.arg("push").arg(chart);
        helm.arg(format!("oci://{}/charts", self.name));
        step(&format!("push {reference}"), &mut helm).map(|()| reference)
    }

    /// The SHA-256 of the manifest that the registry serves for a reference.
    ///
    /// # Errors
    /// When it serves none.
    pub fn digest(&self, reference: &str) -> Result<String> {
        let mut skopeo = self.command("skopeo");
        skopeo.args(["inspect", "--raw", "--retry-times=3"]);
        let manifest = output(skopeo.arg(format!("docker://{reference}")))?;
        let file = tempfile::NamedTempFile::new()?;
        write(file.path(), manifest.as_bytes())?;
        sha256(file.path())
    }

    /// A command of skopeo, Helm or kgents that finds the login and the CA.
    fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = Command::new(program.as_ref());
        command.envs(self.ca.iter().map(|ca| ("SSL_CERT_FILE", ca)));
        if let Some(folder) = &self.login {
            let file = folder.path().join("config.json");
            command.env("DOCKER_CONFIG", folder.path());
            command.env("REGISTRY_AUTH_FILE", &file);
            command.env("HELM_REGISTRY_CONFIG", &file);
        }
        command
    }
}
