//! Opens the text encoder: the embeddings endpoint in mesh.yaml, or else the installed model.

use crate::Failure;
use kgents_config::encoder::EncoderFile;
use kgents_config::{Config, MESH_FILE};
use kgents_registry::{Embedder, Encode, Endpoint, EndpointError, EndpointSettings};
use kgents_types::error_chain;
use std::path::Path;
use std::sync::Arc;

/// Creates the client of the embeddings endpoint, without connecting. The key file is relative to
/// `mesh_dir`.
pub fn open_endpoint(file: &EncoderFile, mesh_dir: Option<&Path>) -> Result<Endpoint, Failure> {
    let in_folder = |name: &String| mesh_dir.unwrap_or(Path::new(".")).join(name);
    let size = |number: u32| usize::try_from(number).unwrap_or(usize::MAX);
    let settings = EndpointSettings {
        url: file.url.get().to_owned(),
        model: file.model.clone(),
        key_file: file.key_file.as_ref().map(in_folder),
        timeout: file.timeout.get(),
        batch: size(file.batch),
        dimensions: file.dimensions.map(size),
    };
    Endpoint::new(settings).map_err(|error| refused(&error))
}

fn refused(error: &EndpointError) -> Failure {
    let message = format!("{MESH_FILE}: {}", error_chain(error));
    let failure = Failure::new("ENCODER", message);
    match error {
        EndpointError::Url(_) => failure.hint("use a URL like `http://127.0.0.1:11434/v1`"),
        EndpointError::Key(_) => failure
            .hint("put the key in a file that only its owner can read, and set `key_file` to it"),
        EndpointError::Start(_) => failure,
    }
}

/// Loads the installed model. Without a usable one, logs why, and routing uses keywords only.
pub(crate) fn installed(config: &Config) -> Option<Arc<dyn Encode>> {
    let path = config.model_path.as_ref().filter(|path| path.is_file());
    let Some(path) = path else {
        tracing::warn!(
            "no sentence encoder is installed, so routing uses keywords only; run `kgents encoder \
             install`"
        );
        return None;
    };
    match kgents_encoder::Encoder::open(path) {
        Ok(encoder) => Some(Arc::new(encoder)),
        Err(error) => {
            tracing::warn!(code = error.code(), %error, "cannot load the sentence encoder; run `kgents encoder install`");
            None
        }
    }
}

/// Whether routing can use embeddings in addition to keywords.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncoderStatus {
    /// The model is loaded, or the embeddings endpoint has responded.
    Ready,
    /// The embeddings endpoint has not responded yet.
    Waiting,
    /// No model is installed and no endpoint is configured.
    Missing,
}

impl EncoderStatus {
    pub(crate) fn of(embedder: &Embedder) -> Self {
        match embedder.name() {
            Some(_) => Self::Ready,
            None if embedder.is_configured() => Self::Waiting,
            None => Self::Missing,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_config::MeshFile;
    use kgents_config::read::parse;

    /// Returns the error for a mesh.yaml's encoder in an empty folder.
    fn open_error(yaml: &str) -> Failure {
        let file = parse::<MeshFile>(yaml).unwrap().encoder.unwrap();
        let dir = tempfile::tempdir().unwrap();
        open_endpoint(&file, Some(dir.path())).err().unwrap()
    }

    #[test]
    fn an_endpoint_that_cannot_be_used_is_refused_by_its_field() {
        let failure = open_error("encoder: {url: 'http://e.example/v1?x', model: m}\n");
        assert!(
            failure
                .message
                .starts_with("mesh.yaml: `encoder.url`: `http://e.example/v1?x`"),
            "{failure}"
        );
        let failure = open_error("encoder: {url: http://e.example, model: m, key_file: gone}\n");
        assert!(
            failure
                .message
                .starts_with("mesh.yaml: `encoder.key_file`: `")
                && failure.hint.is_some(),
            "{failure}"
        );
    }
}
