//! Uploads sealed segments to S3-compatible storage, both verbatim (for verification) and as
//! Parquet.

mod bucket;

use std::sync::Arc;

use crate::context::unavailable;
use kgents_audit::keyring::{ROTATION_PREFIX, VERIFIER_FILE};
use kgents_audit::segment::{Part, file_name, parse_name};
use kgents_audit::{Trail, retention};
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
/// The document with the name of the subfolder that gets the uploads, after a restore or a loss.
const SUBFOLDER: &str = "archive-folder";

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
        let subfolder = self.read(SUBFOLDER).await?;
        let below = |base: &str| match &subfolder {
            Some(name) => format!("{base}/{name}"),
            None => base.to_owned(),
        };
        let folder = below(&self.folder);
        let place = below(&self.url);
        let stored = self.read(PROGRESS).await?;
        let stored: Option<u64> =
            stored.and_then(|text| text.strip_prefix(&format!("{place}\n"))?.parse().ok());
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
            let mut names = self.file_names(segment.number, end);
            if archived == 0 && segment.first > 0 {
                names.extend(remains_of_expired(trail.clone(), segment.number).await?);
            }
            if !self
                .upload(&folder, &names, segment.number, parquet)
                .await?
            {
                tracing::warn!(
                    folder,
                    segment = segment.number,
                    "the archive has other records in this segment, so the log has gone back to an \
                     earlier state"
                );
                begin_folder(&self.handles).await?;
                return Ok(0);
            }
            store_progress(&self.handles, format!("{place}\n{end}")).await?;
            tracing::debug!(segment = segment.number, end, "archived an audit segment");
            archived = end;
        }
        Ok(archived)
    }

    /// The files of a segment that ends before the record `end`, and the keys that verify it.
    fn file_names(&self, segment: u64, end: u64) -> Vec<String> {
        // A later rotation would name records that the archive lacks.
        let rotations = self.handles.log.keyring().rotations.into_iter();
        let rotations = rotations.filter(|rotation| rotation.head.size <= end);
        let mut names = Vec::from(Part::ALL.map(|part| file_name(segment, part)));
        names.extend((1..=rotations.count()).map(|number| format!("{ROTATION_PREFIX}{number}")));
        names
    }

    /// Uploads a segment's files and events. Returns false if the folder has another version of one.
    async fn upload(
        &self,
        folder: &str,
        names: &[String],
        segment: u64,
        parquet: Vec<u8>,
    ) -> Result<bool, Failure> {
        // The key comes first, so that nothing is added to the folder of another trail.
        if !self.put_file(folder, VERIFIER_FILE).await? {
            return Err(unavailable(format!(
                "the archive has another `{folder}/audit/{VERIFIER_FILE}`; give this trail its own prefix"
            )));
        }
        for name in names {
            if !self.put_file(folder, name).await? {
                return Ok(false);
            }
        }
        let path = Path::from(format!("{folder}/events/{segment:020}.parquet"));
        self.bucket.create(&path, parquet).await
    }

    async fn put_file(&self, folder: &str, name: &str) -> Result<bool, Failure> {
        let path = Path::from(format!("{folder}/audit/{name}"));
        let trail = Trail::from(self.handles.context.state.trail());
        let name = name.to_owned();
        let read = move || trail.read_file(&name, 0..u64::MAX).map_err(unavailable);
        self.bucket.create(&path, blocking(read).await?).await
    }

    async fn read(&self, name: &'static str) -> Result<Option<String>, Failure> {
        let documents = self.handles.context.state.documents();
        let stored = blocking(move || documents.read(name).map_err(unavailable)).await?;
        Ok(stored.and_then(|bytes| String::from_utf8(bytes).ok()))
    }
}

/// Has the archive upload the whole log again, to a new subfolder. After a restore or a loss, the log
/// has other records under the segment numbers that are archived.
pub(super) async fn begin_folder(handles: &Handles) -> Result<(), Failure> {
    let time = kgents_audit::timestamp(handles.context.now_ms()).replace(['-', ':'], "");
    let documents = handles.context.state.documents();
    let name = format!("since-{time}");
    blocking(move || {
        documents
            .write(SUBFOLDER, name.as_bytes())
            .map_err(unavailable)
    })
    .await
}

/// The emptied segments before `segment` and the note of their expiry, which verification needs.
async fn remains_of_expired(trail: Trail, segment: u64) -> Result<Vec<String>, Failure> {
    let mut names = blocking(move || trail.disk().list().map_err(unavailable)).await?;
    names.retain(|name| {
        name == retention::FILE || parse_name(name).is_some_and(|(number, _)| number < segment)
    });
    Ok(names)
}

async fn store_progress(handles: &Handles, text: String) -> Result<(), Failure> {
    let state = handles.context.state.clone();
    blocking(move || {
        let _loan = Loan::for_retention(state.data_dir());
        let written = state.documents().write(PROGRESS, text.as_bytes());
        written.map_err(unavailable)
    })
    .await
}
