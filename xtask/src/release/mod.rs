//! `release`: publishes the packages and images that `dist` and `image` have built on each platform.
//!
//! [`assets`] writes the files of the release to `target/publish`, and [`push`] fills a registry. A
//! [`rehearsal`] does both with a local registry, and then installs from it. The workflow `release` adds
//! what needs GitHub: it signs the provenance, and attaches the files to the release.

mod assets;
mod installers;
mod rehearsal;
mod sbom;
mod version;

use std::env;
use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::dist::{self, share};
use crate::image::push::Registry;
use crate::image::{self, Layout};
use crate::workspace::{
    Profile, VERSION, Workspace, output, read_text, source_url, step, succeeds, write,
};

/// The architectures of a release's images, as OCI names them.
const ARCHITECTURES: [&str; 2] = ["amd64", "arm64"];

/// A part of the release.
#[derive(clap::Subcommand)]
pub enum Step {
    /// Check that every file names one version, and print the release's names as NAME=VALUE.
    Names {
        /// Also check that this tag is `v` and the version.
        #[arg(long)]
        tag: Option<String>,
    },
    /// Write the release's files to `target/publish`, push to a local registry, and install the chart from
    /// it in a new cluster. Needs root, `skopeo`, `docker-registry`, Go and `tests/cluster/node.sh install`.
    Rehearse {
        #[command(flatten)]
        images: Images,
        /// Continue in the cluster that the first run has started.
        #[arg(long, hide = true)]
        in_cluster: bool,
    },
    /// Write the release's files to `target/publish`, and push the images, the Spin application and the
    /// chart. Logs in with `REGISTRY_USER` and `REGISTRY_PASSWORD`. Needs `skopeo`, `helm`, and the packages
    /// of all platforms in `target/dist`.
    Publish {
        /// Where to push, such as `ghcr.io/OWNER/REPO`.
        #[arg(long, value_parser = image::parse_registry)]
        registry: String,
        #[command(flatten)]
        images: Images,
    },
}

/// The images to push.
#[derive(clap::Args)]
pub struct Images {
    /// The archive that `image` wrote for each architecture; default: `target/images/kgents.tar`.
    #[arg(long = "images", value_name = "FILE", num_args = 1..)]
    archives: Vec<PathBuf>,
}

impl Images {
    fn join(&self, workspace: &Workspace) -> Result<Layout> {
        if self.archives.is_empty() {
            let archive = image::archive(&workspace.in_profile(Profile::Dist));
            return Layout::join(&workspace.target, &[archive])
                .context("the release needs images; run `cargo xtask image`");
        }
        Layout::join(&workspace.target, &self.archives)
    }
}

/// Runs a part of the release.
///
/// # Errors
/// The first step that failed.
pub fn run(workspace: &Workspace, step: &Step) -> Result<()> {
    version::check_files(&workspace.root)?;
    match step {
        Step::Names { tag } => names(tag.as_deref()),
        Step::Rehearse {
            images,
            in_cluster: true,
        } => rehearsal::in_cluster(workspace, images),
        Step::Rehearse { images, .. } => rehearsal::run(workspace, images),
        Step::Publish { registry, images } => publish(workspace, registry, images),
    }
}

fn names(tag: Option<&str>) -> Result<()> {
    tag.map(version::check_tag).transpose()?;
    let repository = variable("GITHUB_REPOSITORY")?;
    let registry = image::parse_registry(&format!("ghcr.io/{}", repository.to_lowercase()))?;
    println!("version={VERSION}");
    println!("registry={registry}");
    println!("prerelease={}", VERSION.contains('-'));
    Ok(())
}

fn variable(name: &str) -> Result<String> {
    env::var(name).with_context(|| format!("set the environment variable {name}"))
}

/// Checks the packages and images before the first push. An interrupted run leaves some tags pushed,
/// and the next run overwrites them.
fn publish(workspace: &Workspace, name: &str, images: &Images) -> Result<()> {
    let repository = source_url().context(
        "set GITHUB_SERVER_URL and GITHUB_REPOSITORY, which say where the packages are downloaded",
    )?;
    let (user, password) = (variable("REGISTRY_USER")?, variable("REGISTRY_PASSWORD")?);
    let mut registry = Registry::new(name, false)?;
    let packages = workspace.target.join("dist");
    for file in assets::PLATFORMS
        .iter()
        .flat_map(assets::Platform::packages)
    {
        ensure!(
            packages.join(&file).is_file(),
            "`{file}` is not in `{}`; a release needs the packages of all platforms",
            packages.display()
        );
    }
    check_registry_of_package(workspace, name)?;
    let layout = images.join(workspace)?;
    ensure!(
        layout.architectures.iter().eq(ARCHITECTURES),
        "a release needs images for {ARCHITECTURES:?}, but `--images` has {:?}",
        layout.architectures
    );
    assets::write_all(workspace, &repository)?;
    registry.log_in(&user, &password)?;
    push(workspace, &registry, &layout)
}

/// Checks that the chart in this machine's package pulls from the registry of the release.
fn check_registry_of_package(workspace: &Workspace, registry: &str) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.arg("-xOf").arg(dist::tarball(workspace));
    let values = output(tar.args(["--wildcards", "*/spinkube/chart/values.yaml"]))?;
    ensure!(
        values.contains(&format!("repository: {registry}/kgents\n")),
        "the packages' chart does not pull from {registry}; build them with `dist --registry {registry}`"
    );
    Ok(())
}

/// Packages the chart, pushes everything, and completes `target/publish`. The chart is pushed last, since
/// it names the rest.
fn push(workspace: &Workspace, registry: &Registry, layout: &Layout) -> Result<()> {
    ensure!(
        succeeds(Command::new("helm").arg("version")),
        "the release needs `helm`; install it with your package manager"
    );
    let staging = tempfile::tempdir_in(&workspace.target)?;
    let assets = assets::folder(workspace);
    share::stage(&workspace.root, &registry.name, staging.path())?;
    let mut helm = Command::new("helm");
    helm.arg("package")
        .arg(staging.path().join("spinkube/chart"));
    step("chart", helm.arg("--destination").arg(&assets))?;
    let kgents = dist::unpack_binary(workspace, staging.path())?;

    let mut references = registry.push_images(layout)?;
    references.extend(registry.push_suite(&kgents)?);
    references.push(registry.push_chart(&assets.join(format!("kgents-{VERSION}.tgz")))?);
    let mut pushed = Vec::new();
    let mut subjects = String::new();
    for reference in references {
        let digest = registry.digest(&reference)?;
        let (repository, _) = reference.rsplit_once(':').unwrap_or_default();
        writeln!(subjects, "{digest}  {repository}")?;
        pushed.push((reference, digest));
    }
    // The workflow signs these along with the files.
    let file = workspace.target.join("publish-subjects.txt");
    write(&file, subjects.as_bytes())?;
    assets::finish(workspace, pushed)?;
    print!("{}", read_text(&assets.join(dist::CHECKSUMS))?);
    Ok(())
}
