//! Uploads sealed segments to S3-compatible storage, both verbatim (for verification) and as
//! Parquet.

mod bucket;

use std::sync::Arc;

use crate::context::unavailable;
use kgents_audit::Trail;
use kgents_audit::keyring::ROTATION_PREFIX;
use kgents_audit::segment::{Part, file_name};
use kgents_compliance::{Trails, export};
use kgents_ports::blocking;
use kgents_storage_backend::space::Loan;
use kgents_types::Failure;
use object_store::path::Path;

use crate::retention::Handles;
use bucket::Bucket;
pub use bucket::BucketError;

/// The document with the archive's URL, and the index after the last archived record.
const PROGRESS: &str = "archived";

/// `audit.archive` cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ArchiveError {
    /// It is not an S3 URL.
    #[error("mesh.yaml: `audit.archive`: write it as s3://BUCKET/PREFIX")]
    Url,
    /// Its client cannot be configured.
    #[error("mesh.yaml: `audit.archive`")]
    Bucket(#[from] BucketError),
}

pub(crate) struct Archive {
    handles: Arc<Handles>,
    bucket: Bucket,
    url: String,
    /// The key prefix: the configured prefix and the cluster's name.
    folder: String,
}

/// Checks `audit.archive` and the variables of its client, without sending a request.
///
/// # Errors
/// If one of them is invalid.
pub fn check_archive(url: &str) -> Result<(), ArchiveError> {
    open(url).map(drop)
}

/// Returns the bucket of `url`, and the prefix in it.
fn open(url: &str) -> Result<(Bucket, &str), ArchiveError> {
    let place = url.strip_prefix("s3://").ok_or(ArchiveError::Url)?;
    let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
    Ok((Bucket::open(bucket)?, prefix))
}

impl Archive {
    pub fn new(url: &str, handles: Arc<Handles>) -> Result<Self, ArchiveError> {
        let (bucket, prefix) = open(url)?;
        Ok(Self {
            folder: format!("{prefix}/{}", handles.context.cluster()),
            url: url.to_owned(),
            handles,
            bucket,
        })
    }

    /// Uploads the sealed segments that are missing. Returns the index after the last archived record.
    pub async fn catch_up(&self) -> Result<u64, Failure> {
        let state = &self.handles.context.state;
        let log = &self.handles.log;
        let trail = Trail::from(state.trail());
        let documents = state.documents();
        let stored = blocking(move || documents.read(PROGRESS).map_err(unavailable)).await?;
        let stored: Option<u64> = stored
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .and_then(|text| text.strip_prefix(&format!("{}\n", self.url))?.parse().ok());
        let mut archived = stored.filter(|index| *index <= log.records()).unwrap_or(0);
        let mut trails = None;
        let mut earlier = 0;
        for segment in log.segments() {
            let from = std::mem::replace(&mut earlier, segment.first);
            let Some(end) = segment.end.filter(|end| *end > archived) else {
                continue;
            };
            let known = trails.take();
            let source = trail.clone();
            let (verified, parquet) = blocking(move || {
                let trails = known
                    .map_or_else(|| Trails::open(&[source], None), Ok)
                    .map_err(unavailable)?;
                export::segment(&trails, from, segment.first..end)
                    .map(|parquet| (trails, parquet))
                    .map_err(unavailable)
            })
            .await?;
            trails = Some(verified);
            // A later rotation would name records that the archive lacks.
            let rotations = log.keyring().rotations.into_iter();
            let rotations = rotations
                .filter(|rotation| rotation.head.size <= end)
                .count();
            for name in [Part::Log, Part::Leaves, Part::Heads]
                .map(|part| file_name(segment.number, part))
                .into_iter()
                .chain(["vkey".to_owned()])
                .chain((1..=rotations).map(|number| format!("{ROTATION_PREFIX}{number}")))
            {
                let source = trail.clone();
                let key = format!("audit/{name}");
                let read = move || source.read_file(&name, 0..u64::MAX).map_err(unavailable);
                self.put(&key, blocking(read).await?).await?;
            }
            self.put(&format!("events/{:020}.parquet", segment.number), parquet)
                .await?;
            let documents = state.documents();
            let progress = format!("{}\n{end}", self.url);
            let data_dir = state.data_dir().to_owned();
            blocking(move || {
                let _loan = Loan::for_retention(&data_dir);
                documents
                    .write(PROGRESS, progress.as_bytes())
                    .map_err(unavailable)
            })
            .await?;
            tracing::debug!(segment = segment.number, end, "archived an audit segment");
            archived = end;
        }
        Ok(archived)
    }

    async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        let path = Path::from(format!("{}/{name}", self.folder));
        self.bucket.create(&path, bytes).await
    }
}
