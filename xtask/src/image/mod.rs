//! `image`: writes the container images to `target/images/kgents.tar`, without a container
//! engine. The archive is an OCI layout that `docker load` reads too.
//!
//! There is no base image: the layers hold the binary, this machine's C library and CA roots,
//! the sentence encoder, and for the second image the Rust compiler. The third has only the
//! sidecar, its deciders and the C library.

mod index;
mod layer;
pub mod push;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use crate::build::{self, Scope};
use crate::prerequisites::DECIDER_TARGET;
use crate::workspace::{Profile, VERSION, Workspace, headline, output, sha256, source_url, write};
use crate::{licenses, model};
pub use index::Layout;
use layer::Layer;
use push::Registry;

/// A reserved domain (RFC 2606), so that nobody can serve an image under this name.
pub const PLACEHOLDER_REGISTRY: &str = "kgents.invalid";
/// Each image's tag suffix, program and layers. The binary comes last, since it changes most often.
const IMAGES: [(&str, &str, &[&str]); 3] = [
    ("", "kgents", &["base", "binary"]),
    ("-toolchain", "kgents", &["base", "toolchain", "binary"]),
    ("-sidecar", "kgents-sidecar", &["sidecar"]),
];
/// The usual id of `nonroot`; the chart has it too.
const USER: u64 = 65532;
const ENVIRONMENT: [&str; 5] = [
    "PATH=/usr/local/bin",
    "HOME=/var/lib/kgents",
    "KGENTS_DATA=/var/lib/kgents/data",
    "XDG_CACHE_HOME=/usr/share",
    "USER=kgents",
];
/// Where Debian, Fedora and SUSE keep the CA roots.
const CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// Where to push.
#[derive(clap::Args)]
pub struct Arguments {
    /// Also push REGISTRY/kgents and the Spin application REGISTRY/suite, whole and by component. Needs `skopeo`.
    #[arg(long, value_name = "REGISTRY", value_parser = parse_registry)]
    push: Option<String>,
    /// Push over plain HTTP.
    #[arg(long, requires = "push")]
    insecure: bool,
}

/// Checks a registry and its path, such as `registry.example/team`, and removes a final slash.
///
/// # Errors
/// When no image can have a name that starts so.
pub fn parse_registry(text: &str) -> Result<String> {
    let registry = text.trim_end_matches('/');
    let is_allowed = |c| matches!(c, 'a'..='z' | '0'..='9' | '.' | '-' | '_' | ':' | '[' | ']');
    let is_segment = |segment: &str| !segment.is_empty() && segment.chars().all(is_allowed);
    ensure!(
        registry.split('/').all(is_segment),
        "write the registry in lower case and without `https://`, like `registry.example/team`"
    );
    Ok(registry.to_owned())
}

/// Builds the images, and pushes them if asked to.
///
/// # Errors
/// The first step that failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "images hold Linux programs; build the Containerfile instead"
    );
    let registry = arguments.push.as_deref();
    let registry = registry.map(|name| Registry::new(name, arguments.insecure));
    let registry = registry.transpose()?;
    build::cli(workspace, Scope::Embedded)?;
    build::sidecar(workspace)?;
    let archive = pack(workspace)?;
    println!("{}", archive.display());
    if let Some(registry) = registry {
        registry.push_images(&Layout::join(&workspace.target, &[archive])?)?;
        registry.push_suite(&workspace.binary("kgents"))?;
        println!(
            "install with --set image.repository={}/kgents",
            registry.name
        );
    }
    Ok(())
}

/// The archive with all images. Unoptimised images have their own, so that a test does not replace
/// those of `image`.
pub fn archive(workspace: &Workspace) -> PathBuf {
    let folder = match workspace.profile {
        Profile::Dev => "debug/images",
        Profile::Release | Profile::Dist => "images",
    };
    workspace.target.join(folder).join("kgents.tar")
}

/// Packs the already built binary into the images, and returns the archive's path.
///
/// # Errors
/// When a part is missing, such as the sentence encoder.
pub fn pack(workspace: &Workspace) -> Result<PathBuf> {
    headline("images");
    let archive = archive(workspace);
    let images = archive.with_file_name("");
    if images.exists() {
        fs::remove_dir_all(&images)
            .with_context(|| format!("cannot remove `{}`", images.display()))?;
    }
    let layers = images.join("layers");
    let layout = images.join("layout");
    fs::create_dir_all(&layers)?;
    fs::create_dir_all(layout.join("blobs/sha256"))?;
    let binary = workspace.binary("kgents");
    let licenses = licenses::for_this_machine(workspace)?;
    base(
        workspace,
        &licenses,
        Layer::create(&layers.join("base.tar"))?,
    )?;
    toolchain(workspace, Layer::create(&layers.join("toolchain.tar"))?)?;
    let mut layer = Layer::create(&layers.join("binary.tar"))?;
    layer.server("usr/local/bin/kgents", &binary)?;
    layer.finish()?;
    sidecar(
        workspace,
        &licenses,
        Layer::create(&layers.join("sidecar.tar"))?,
    )?;
    let mut blobs = Vec::new();
    for name in ["base", "toolchain", "binary", "sidecar"] {
        let file = layers.join(format!("{name}.tar"));
        blobs.push((name, blob(&layout, &file, "layer.v1.tar")?));
    }
    let mut manifests = Vec::new();
    let mut for_docker = Vec::new();
    for (suffix, program, names) in IMAGES {
        let used = blobs.iter().filter(|(name, _)| names.contains(name));
        let used: Vec<&Value> = used.map(|(_, descriptor)| descriptor).collect();
        let (manifest, legacy) = image(&layout, (&format!("{VERSION}{suffix}"), program), &used)?;
        manifests.push(manifest);
        for_docker.push(legacy);
    }
    for (name, content) in [
        ("oci-layout", json!({ "imageLayoutVersion": "1.0.0" })),
        (
            "index.json",
            json!({ "schemaVersion": 2, "manifests": manifests }),
        ),
        ("manifest.json", for_docker.into()),
    ] {
        write(&layout.join(name), content.to_string().as_bytes())?;
    }
    let mut layer = Layer::create(&archive)?;
    layer.copy("", &layout, 0o644)?;
    layer.finish()?;
    Ok(archive)
}

fn base(workspace: &Workspace, licenses: &str, mut layer: Layer) -> Result<()> {
    let binary = workspace.binary("kgents");
    let encoder = model::install(Command::new(&binary))?;
    let roots = CA_BUNDLES.iter().map(Path::new).find(|file| file.is_file());
    let roots = roots.context("the image needs CA roots; install `ca-certificates`")?;
    layer.libraries(&binary, None)?;
    layer.copy("etc/ssl/certs/ca-certificates.crt", roots, 0o644)?;
    let usr = Path::new("usr");
    let notice = workspace.root.join(model::NOTICE);
    layer.copy(usr.join(model::PACKAGED), &encoder, 0o644)?;
    layer.copy(usr.join(model::PACKAGED_NOTICE), &notice, 0o644)?;
    common(workspace, licenses, layer)
}

fn sidecar(workspace: &Workspace, licenses: &str, mut layer: Layer) -> Result<()> {
    let binary = workspace.binary("kgents-sidecar");
    layer.libraries(&binary, None)?;
    layer.copy("usr/local/bin/kgents-sidecar", &binary, 0o755)?;
    for name in ["policy", "router"] {
        for file in ["wasm", "cwasm", "cwasm.sha256"].map(|extension| format!("{name}.{extension}"))
        {
            let from = workspace.target.join("components").join(&file);
            layer.copy(
                Path::new("usr/share/kgents/deciders").join(file),
                &from,
                0o644,
            )?;
        }
    }
    common(workspace, licenses, layer)
}

/// Adds the licences, the user and the user's folders.
fn common(workspace: &Workspace, licenses: &str, mut layer: Layer) -> Result<()> {
    layer.text(&format!("usr/{}", licenses::PACKAGED), licenses)?;
    layer.copy(
        "usr/share/doc/kgents/LICENSE",
        &workspace.root.join("LICENSE"),
        0o644,
    )?;
    layer.text(
        "etc/passwd",
        &format!("kgents:x:{USER}:{USER}::/var/lib/kgents:/sbin/nologin\n"),
    )?;
    layer.text("etc/group", &format!("kgents:x:{USER}:\n"))?;
    layer.text("etc/nsswitch.conf", "hosts: files dns\n")?;
    layer.folder("tmp".as_ref(), 0o1777, 0)?;
    layer.folder("var/lib/kgents".as_ref(), 0o700, USER)?;
    layer.finish()
}

/// Adds what compiling a reflex needs: rustc, its linker and the WebAssembly standard library.
fn toolchain(workspace: &Workspace, mut layer: Layer) -> Result<()> {
    let print = |what| {
        output(
            Command::new("rustc")
                .current_dir(&workspace.root)
                .args(["--print", what]),
        )
    };
    let sysroot = PathBuf::from(print("sysroot")?.trim());
    let linker = format!("lib/rustlib/{}/bin/rust-lld", print("host-tuple")?.trim());
    let mut parts = vec![PathBuf::from("bin/rustc"), linker.into()];
    for program in &parts {
        layer.libraries(&sysroot.join(program), Some(&sysroot))?;
    }
    let mut libraries = Vec::new();
    for entry in sysroot.join("lib").read_dir()? {
        let name = entry?.file_name();
        if name.to_string_lossy().contains(".so") {
            libraries.push(Path::new("lib").join(name));
        }
    }
    libraries.sort();
    parts.extend(libraries);
    parts.push(Path::new("lib/rustlib").join(DECIDER_TARGET));
    for part in parts {
        layer.copy(
            Path::new("usr/local").join(&part),
            &sysroot.join(&part),
            0o755,
        )?;
    }
    layer.finish()
}

/// Stores an image's configuration and manifest. Returns its entries for `index.json` and for
/// Docker's `manifest.json`.
fn image(layout: &Path, (tag, program): (&str, &str), layers: &[&Value]) -> Result<(Value, Value)> {
    let digest = |blob: &Value| {
        blob.get("digest")
            .and_then(Value::as_str)
            .unwrap_or_default()
            .to_owned()
    };
    let config = json!({
        "architecture": std::env::consts::ARCH.replace("x86_64", "amd64").replace("aarch64", "arm64"),
        "os": "linux",
        "config": {
            "User": format!("{USER}:{USER}"),
            "Env": ENVIRONMENT,
            "Entrypoint": [format!("/usr/local/bin/{program}")],
            "Labels": {
                "org.opencontainers.image.source": source_url().unwrap_or_default(),
                "org.opencontainers.image.version": VERSION,
            },
        },
        "rootfs": { "type": "layers", "diff_ids": layers.iter().map(|one| digest(one)).collect::<Vec<_>>() },
    });
    let config = json_blob(layout, &config, "config.v1+json")?;
    let kind = "manifest.v1+json";
    let manifest = json!({ "schemaVersion": 2, "mediaType": media_type(kind), "config": config, "layers": layers });
    let mut entry = json_blob(layout, &manifest, kind)?;
    let name = format!("{PLACEHOLDER_REGISTRY}/kgents:{tag}");
    let names =
        json!({ "io.containerd.image.name": name, "org.opencontainers.image.ref.name": tag });
    if let Some(fields) = entry.as_object_mut() {
        fields.insert("annotations".to_owned(), names);
    }
    let path = |blob: &Value| format!("blobs/{}", digest(blob).replace(':', "/"));
    let paths: Vec<String> = layers.iter().map(|one| path(one)).collect();
    Ok((
        entry,
        json!({ "Config": path(&config), "RepoTags": [name], "Layers": paths }),
    ))
}

/// Stores JSON in the layout, and returns its descriptor.
fn json_blob(layout: &Path, content: &Value, kind: &str) -> Result<Value> {
    let file = tempfile::NamedTempFile::new_in(layout)?;
    write(file.path(), content.to_string().as_bytes())?;
    blob(layout, file.path(), kind)
}

/// Links a file into the layout under its digest, and returns its descriptor.
fn blob(layout: &Path, file: &Path, kind: &str) -> Result<Value> {
    let sum = sha256(file)?;
    fs::hard_link(file, layout.join("blobs/sha256").join(&sum))?;
    let size = file.metadata()?.len();
    Ok(json!({ "mediaType": media_type(kind), "digest": format!("sha256:{sum}"), "size": size }))
}

fn media_type(kind: &str) -> String {
    format!("application/vnd.oci.image.{kind}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_is_refused_if_no_image_can_be_named_after_it() {
        for name in ["ghcr.io/owner/repo", "127.0.0.1:5000", "[::1]:5000/a_b"] {
            assert_eq!(parse_registry(&format!("{name}/")).unwrap(), name);
        }
        for name in ["", "ghcr.io/Owner", "https://ghcr.io/owner", "a b", "/team"] {
            assert!(parse_registry(name).is_err(), "{name}");
        }
    }

    #[test]
    fn the_containerfile_has_the_same_user_and_environment() {
        let containerfile = include_str!("../../../Containerfile");
        assert!(containerfile.contains(&format!("\nENV {}\n", ENVIRONMENT.join(" "))));
        assert!(containerfile.contains(&format!("\nUSER {USER}:{USER}\n")));
    }
}
