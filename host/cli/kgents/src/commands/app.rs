//! `kgents app`: exports the suite, and moves Spin applications to and from OCI registries.

use std::path::{Path, PathBuf};
use std::str::FromStr as _;

use kgents_mesh::suite::Replacement;
use kgents_oci::{Credentials, OciError, Reference, Settings};
use kgents_spin_app::{AppError, Digest, PackOptions, Packed};
use kgents_types::error_chain;
use serde::Serialize;

use super::Context;
use crate::cli::{AppCommand, AppExportArgs, AppPullArgs, AppPushArgs};
use crate::exit::{Exit, Failure};
use crate::output::{safe, shell_word};
use crate::up::{self, write_suite};

/// The cache of pulled blobs, relative to the data folder.
const CACHE_DIR: &str = "apps/oci";

/// The result of a push or pull.
#[derive(Serialize)]
struct TransferReport {
    /// The reference from the command line.
    reference: String,
    /// The manifest's digest, for an immutable `REGISTRY/NAME@DIGEST` reference.
    digest: String,
    /// Its components, by name.
    components: Vec<String>,
    /// The total size of the blobs.
    bytes: u64,
    /// The references of the artifacts that have one component each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    artifacts: Vec<String>,
}

pub async fn run(command: AppCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        AppCommand::Export(args) => export(&args, context),
        AppCommand::Push(args) => push(&args, context).await,
        AppCommand::Pull(args) => pull(&args, context).await,
    }
}

fn export(args: &AppExportArgs, context: &Context) -> Result<Exit, Failure> {
    let replacements = replacements(args)?;
    let files = write_suite(&args.dir, &replacements, args.force)?;
    let report = serde_json::json!({ "dir": args.dir, "files": files, "deciders": replacements });
    context.output.show(&report, |_| {
        let kgents = context.environment.invocation(&context.data_dir);
        let dir = args.dir.to_string_lossy();
        let env_file = shell_word(&args.dir.join(".env").to_string_lossy());
        let replaced: String = replacements.iter().map(describe).collect();
        format!(
            "wrote the Spin application to {}\n{replaced}run it:\n  {kgents} up MESH_DIR --gateway-only \
             --env-file {env_file} &\n  cd {quoted} && spin up\n\
             or push it, and one artifact for each SpinApp:\n  \
             kgents app push -f {quoted} REGISTRY/suite:{}",
            safe(&dir),
            env!("CARGO_PKG_VERSION"),
            quoted = shell_word(&dir),
        )
    });
    Ok(Exit::Done)
}

fn replacements(args: &AppExportArgs) -> Result<Vec<Replacement>, Failure> {
    let mut replacements: Vec<Replacement> = Vec::new();
    for decider in &args.deciders {
        if replacements.iter().any(|other| other.name == decider.name) {
            let message = format!("--decider names `{}` twice", decider.name);
            let failure = Failure::new(Exit::Usage, "DECIDER", message);
            return Err(failure.hint("give one file for each decider"));
        }
        replacements.push(Replacement::read(decider.name, &decider.file).map_err(up::failure)?);
    }
    Ok(replacements)
}

fn describe(replacement: &Replacement) -> String {
    let Replacement {
        name,
        digest,
        unserved,
        ..
    } = replacement;
    if unserved.is_empty() {
        return format!("replaced the decider {name} with {digest}\n");
    }
    format!(
        "replaced the decider {name} with {digest}, except for {}, which stay built in\n",
        unserved.join(", ")
    )
}

async fn push(args: &AppPushArgs, context: &Context) -> Result<Exit, Failure> {
    let whole = reference_to_push(&args.reference)?;
    let packed = pack(&args.from, &[])?;
    let mut parts = Vec::new();
    for (id, part) in packed.per_component().map_err(|e| failure_of_app(&e))? {
        parts.push((reference(&format!("{whole}-{id}"))?, part));
    }
    // The whole application is last, so its tag shows that the others are there too.
    for (reference, part) in &parts {
        upload(part, reference, args.insecure, context).await?;
    }
    let digest = upload(&packed, &whole, args.insecure, context).await?;
    let report = TransferReport {
        artifacts: parts.iter().map(|(part, _)| part.to_string()).collect(),
        ..report(&whole, digest, &packed)
    };
    show_report(&report, "pushed", context);
    Ok(Exit::Done)
}

/// Pushes an application, and returns its manifest's digest.
pub async fn upload(
    packed: &Packed,
    reference: &Reference,
    insecure: bool,
    context: &Context,
) -> Result<Digest, Failure> {
    kgents_oci::push(packed, reference, &settings(insecure, context))
        .await
        .map_err(|error| failure_of_registry(&error))
}

async fn pull(args: &AppPullArgs, context: &Context) -> Result<Exit, Failure> {
    let reference = reference(&args.reference)?;
    let pulled = fetch(&reference, args.insecure, context).await?;
    let report = report(&reference, pulled.digest, &pulled.packed);
    show_report(&report, "pulled", context);
    Ok(Exit::Done)
}

/// Parses an OCI reference, and rejects one with a digest, because a push needs a tag.
pub fn reference_to_push(text: &str) -> Result<Reference, Failure> {
    let reference = reference(text)?;
    if reference.digest().is_none() {
        return Ok(reference);
    }
    let message = format!("cannot push to `{reference}`: expected a tag, not a digest");
    Err(Failure::new(Exit::Usage, "REFERENCE", message).hint(
        "push to REGISTRY/NAME:TAG; the digest is computed from the content and printed \
         afterwards",
    ))
}

fn report(reference: &Reference, digest: Digest, packed: &Packed) -> TransferReport {
    TransferReport {
        reference: reference.to_string(),
        digest: digest.to_string(),
        components: packed
            .lock
            .components
            .iter()
            .map(|one| one.id.clone())
            .collect(),
        bytes: packed.blobs.values().map(|bytes| bytes.len() as u64).sum(),
        artifacts: Vec::new(),
    }
}

fn show_report(report: &TransferReport, verb: &str, context: &Context) {
    context.output.show(report, |style| {
        let mut text = format!(
            "{verb} {}\n  digest      {}\n  components  {}\n  bytes       {}\n",
            style.bold(&report.reference),
            report.digest,
            report.components.join(", "),
            report.bytes
        );
        let artifacts = report.artifacts.iter();
        text.extend(artifacts.map(|artifact| format!("{verb} {artifact}\n")));
        text
    });
}

/// Packs these components of a local application, or all, from its folder or manifest.
pub fn pack(from: &Path, component_ids: &[String]) -> Result<Packed, Failure> {
    let options = PackOptions {
        component_ids: component_ids.to_vec(),
        ..PackOptions::default()
    };
    Packed::from_folder_or_manifest(from, &options).map_err(|error| failure_of_app(&error))
}

/// Pulls an application. Blobs are cached, so a repeated pull fetches only the manifest.
pub async fn fetch(
    reference: &Reference,
    insecure: bool,
    context: &Context,
) -> Result<kgents_oci::Pulled, Failure> {
    kgents_oci::pull(reference, &settings(insecure, context))
        .await
        .map_err(|error| failure_of_registry(&error))
}

/// Parses an OCI reference.
pub fn reference(text: &str) -> Result<Reference, Failure> {
    Reference::from_str(text).map_err(|error| {
        Failure::new(Exit::Usage, "REFERENCE", error.to_string())
            .hint("use REGISTRY/NAME:TAG, for example 127.0.0.1:5000/mesh:dev")
    })
}

/// Converts an application error to a failure.
pub fn failure_of_app(error: &AppError) -> Failure {
    let code = format!("APP_{}", error.code().replace('-', "_").to_uppercase());
    let failure = Failure::new(Exit::Failed, &code, error_chain(error));
    match error {
        AppError::Read { at, source, .. }
            if at.starts_with("component.") && source.kind() == std::io::ErrorKind::NotFound =>
        {
            failure.hint("build the component first (`spin build`), or correct its path")
        }
        _ => failure,
    }
}

fn failure_of_registry(error: &OciError) -> Failure {
    let code = format!("OCI_{}", error.code().replace('-', "_").to_uppercase());
    let exit = match error {
        OciError::Unreachable { .. } | OciError::Silent { .. } | OciError::Late { .. } => {
            Exit::Unavailable
        }
        _ => Exit::Failed,
    };
    let failure = Failure::new(exit, &code, error_chain(error));
    match error {
        OciError::Digest { .. } => failure.hint(
            "if you specified that digest, `kgents app pull REGISTRY/NAME:TAG` prints the tag's \
             current digest",
        ),
        _ => failure,
    }
}

fn settings(insecure: bool, context: &Context) -> Settings {
    Settings {
        credentials: Credentials::docker(),
        insecure,
        cache: Some(cache_dir(context)),
        ..Settings::default()
    }
}

fn cache_dir(context: &Context) -> PathBuf {
    context.data_dir.join(CACHE_DIR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_needs_a_tag() {
        let named = reference_to_push;
        assert!(named("127.0.0.1:5000/mesh:dev").is_ok());
        let digest = "0".repeat(64);
        let failure = named(&format!("127.0.0.1:5000/mesh@sha256:{digest}")).unwrap_err();
        assert!(failure.message.contains(&digest), "{}", failure.message);
        assert!(failure.hint.is_some_and(|hint| hint.contains(":TAG")));
    }

    #[test]
    fn a_reference_needs_a_repository_name() {
        let failure = reference("127.0.0.1:28500").unwrap_err();
        assert!(
            failure.message.contains("REGISTRY/NAME:TAG"),
            "{}",
            failure.message
        );
    }
}
