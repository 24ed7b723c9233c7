//! Checks the embeddings endpoint (`encoder` in mesh.yaml).

use super::Finding;
use super::files::Folder;
use crate::config::encoder::EncoderFile;
use crate::up::open_endpoint;
use kgents_registry::Encode;

/// Requests a test embedding. Returns `None` if the mesh uses the sentence encoder.
pub fn endpoint(folder: &Folder) -> Option<Finding> {
    let file = folder.config.mesh.encoder.as_ref()?;
    let opened = open_endpoint(file, folder.config.mesh_dir.as_deref());
    let probe = opened
        .map_err(|failure| failure.message)
        .and_then(|endpoint| {
            let vectors = endpoint.encode(&["which agent does this?"]);
            vectors.map_err(|error| error.to_string())?;
            Ok(endpoint.name().unwrap_or_default().to_owned())
        });
    Some(to_finding(file, probe))
}

fn to_finding(file: &EncoderFile, probe: Result<String, String>) -> Finding {
    let subject = "encoder";
    match probe {
        Ok(name) => Finding::ok(subject, format!("{name} returns embeddings")),
        Err(why) => Finding::fail(
            subject,
            format!(
                "cannot get embeddings from `{}` at {}: {why}",
                file.model, file.url
            ),
            "correct `encoder` in mesh.yaml, or start the endpoint; until then routing uses \
             keywords only",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::check::Level;
    use crate::config::MeshFile;
    use crate::config::read::parse;

    #[test]
    fn a_failing_endpoint_is_reported_with_model_and_url() {
        let yaml = "encoder: {url: http://e.example/v1, model: m}\n";
        let file = parse::<MeshFile>(yaml).unwrap().encoder.unwrap();
        let finding = to_finding(&file, Err("refused".to_owned()));
        assert_eq!(finding.level, Level::Fail);
        assert_eq!(
            finding.message,
            "cannot get embeddings from `m` at http://e.example/v1: refused"
        );
        let finding = to_finding(&file, Ok("openai:e.example/m/4".to_owned()));
        assert_eq!(finding.level, Level::Ok);
    }
}
