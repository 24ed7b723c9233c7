//! The options for an agent's own `timeout`, `caFile` and `forwardHeaders`.

use std::path::Path;

use kgents_cli_args::AddArgs;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_types::resources::Spec;
use kgents_upstream::dial::trusting_ca_file;

/// Fails unless the file of `--ca-file` has a certificate. Its path is relative to `dir`.
pub fn check_ca_file(args: &AddArgs, dir: &Path) -> Result<(), Failure> {
    let Some(path) = ca_file(args, dir) else {
        return Ok(());
    };
    trusting_ca_file(&path).map(drop).map_err(|error| {
        let message = format!("cannot use `{path}`: {error}");
        Failure::new(Exit::Failed, "CARD", message)
            .hint("pass a PEM file with the CA's certificate")
    })
}

/// Writes the options that are given into `spec`.
pub fn apply(args: &AddArgs, dir: &Path, spec: &mut Spec) {
    if let Some(timeout) = args.call_timeout {
        spec.timeout = Some(humantime::format_duration(timeout).to_string());
    }
    if let Some(path) = ca_file(args, dir) {
        spec.ca_file = Some(path);
    }
    spec.forward_headers
        .extend_from_slice(&args.forward_headers);
}

fn ca_file(args: &AddArgs, dir: &Path) -> Option<String> {
    Some(dir.join(args.ca_file.as_ref()?).display().to_string())
}
