//! Copies trails through the API: a remote mesh's, and those of other clusters.

use std::io::Write as _;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use kgents_admin::api::{GetStatus, ListTrailFiles, ReadTrailFile};
use kgents_admin::monitor::TrailFile;
use kgents_cli_base::Context;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_types::admin::queries::{ClusterQuery, TrailFileQuery};

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(
        Exit::Failed,
        "WRITE",
        format!("cannot copy the trail: {error}"),
    )
}

/// Copies the trail of the mesh, or of `cluster`, to the new folder `to/audit`. Returns its path.
pub async fn trail(
    cluster: Option<&str>,
    to: &Path,
    context: &Context,
) -> Result<PathBuf, Failure> {
    let query = ClusterQuery {
        cluster: cluster.map(str::to_owned),
    };
    let listing = context.mesh()?.call::<ListTrailFiles>("", &query).await?;
    std::fs::create_dir_all(to).map_err(failed)?;
    let partial = tempfile::tempdir_in(to).map_err(failed)?;
    let dir = to.join("audit");
    if dir.exists() {
        return Err(failed(format!("`{}` exists", dir.display())));
    }
    for TrailFile { name, bytes } in listing.files {
        // The name comes from another machine, so guard against path traversal.
        if name.starts_with('.')
            || !name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'.')
        {
            return Err(failed("the mesh listed an invalid file name"));
        }
        let mut file = std::fs::File::create_new(partial.path().join(&name)).map_err(failed)?;
        let mut offset = 0;
        while offset < bytes {
            let query = TrailFileQuery {
                cluster: query.cluster.clone(),
                offset: Some(offset),
            };
            let chunk = context.mesh()?.call::<ReadTrailFile>(&name, &query).await?;
            let mut chunk = base64::engine::general_purpose::STANDARD
                .decode(chunk.base64)
                .map_err(failed)?;
            chunk.truncate(usize::try_from(bytes - offset).unwrap_or(usize::MAX));
            if chunk.is_empty() {
                return Err(failed("a segment expired meanwhile; try again"));
            }
            file.write_all(&chunk).map_err(failed)?;
            offset += chunk.len() as u64;
        }
    }
    std::fs::rename(partial.path(), &dir).map_err(failed)?;
    Ok(dir)
}

/// Copies the trails of all other clusters below `to`. Fails if one is missing.
pub async fn other_clusters(to: &Path, context: &Context) -> Result<Vec<PathBuf>, Failure> {
    let query = ClusterQuery::default();
    let mut dirs = Vec::new();
    let status = context.mesh()?.call::<GetStatus>("", &query).await?;
    for (number, peer) in status.peers.iter().enumerate() {
        let copied = trail(Some(&peer.cluster), &to.join(number.to_string()), context).await;
        dirs.push(copied.map_err(|failure| Failure {
            message: format!(
                "cannot fetch the trail of `{}`: {}",
                peer.cluster, failure.message
            ),
            ..failure
        })?);
    }
    Ok(dirs)
}
