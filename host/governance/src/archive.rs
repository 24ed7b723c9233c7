//! Copies sealed segments to S3-compatible storage: as they are, for verification, and as Parquet.

use std::sync::Arc;
use std::time::Duration;

use kgents_audit::segment::{Part, file_name};
use kgents_compliance::{Trails, export};
use kgents_exchange::exchange::blocking;
use kgents_types::Failure;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{ClientOptions, ObjectStoreExt as _, RetryConfig};

use crate::mesh::{Mesh, unavailable};

/// For one object, of up to a segment's size.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);

pub(crate) struct Archive {
    mesh: Arc<Mesh>,
    store: AmazonS3,
    url: String,
    /// The prefix, and the cluster's name.
    folder: String,
}

/// Gives `object_store` a client with the mesh's TLS provider.
#[derive(Debug)]
struct Connector(reqwest::Client);

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.0.clone()))
    }
}

impl Archive {
    pub fn new(url: &str, mesh: Arc<Mesh>) -> Result<Self, String> {
        let invalid = |why: &dyn std::fmt::Display| format!("mesh.yaml: `audit.archive`: {why}");
        let place = url
            .strip_prefix("s3://")
            .ok_or_else(|| invalid(&"write it as s3://BUCKET/PREFIX"))?;
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let is_set = |name| std::env::var_os(name).is_some();
        // Without these, the library would ask the instance metadata service.
        if ![
            "AWS_ACCESS_KEY_ID",
            "AWS_WEB_IDENTITY_TOKEN_FILE",
            "AWS_CONTAINER_CREDENTIALS_FULL_URI",
            "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "AWS_METADATA_ENDPOINT",
        ]
        .into_iter()
        .any(is_set)
        {
            return Err(invalid(
                &"no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or a workload identity",
            ));
        }
        let tls = kgents_tls::client_config(kgents_tls::Roots::SystemOrEmpty)
            .map_err(|error| invalid(&error))?;
        let client = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .timeout(REQUEST_TIMEOUT)
            .build()
            .map_err(|error| invalid(&error))?;
        let retry = RetryConfig {
            max_retries: 2,
            ..RetryConfig::default()
        };
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_retry(retry)
            .with_http_connector(Connector(client))
            .build()
            .map_err(|error| invalid(&error))?;
        Ok(Self {
            folder: format!("{prefix}/{}", mesh.nucleus.exchange.cluster),
            url: url.to_owned(),
            mesh,
            store,
        })
    }

    /// Uploads the sealed segments that are missing. Returns the index after the last archived record.
    pub async fn catch_up(&self) -> Result<u64, Failure> {
        let (data_dir, log) = (&self.mesh.settings.data_dir, &self.mesh.nucleus.log);
        let (dir, progress) = (data_dir.join("audit"), data_dir.join("archived"));
        let stored = std::fs::read_to_string(&progress)
            .ok()
            .and_then(|text| text.strip_prefix(&format!("{}\n", self.url))?.parse().ok());
        let mut archived = stored.filter(|index| *index <= log.records()).unwrap_or(0);
        let (mut trails, mut earlier) = (None, 0);
        for segment in log.segments() {
            let from = std::mem::replace(&mut earlier, segment.first);
            let Some(end) = segment.end.filter(|end| *end > archived) else {
                continue;
            };
            let (known, dir_copy) = (trails.take(), dir.clone());
            let (verified, parquet) = blocking(move || {
                let trails = known
                    .map_or_else(|| Trails::open(&[dir_copy], None), Ok)
                    .map_err(unavailable)?;
                export::segment(&trails, from, segment.first..end)
                    .map(|parquet| (trails, parquet))
                    .map_err(unavailable)
            })
            .await?;
            trails = Some(verified);
            for name in [Part::Log, Part::Leaves, Part::Heads]
                .map(|part| file_name(segment.number, part))
                .into_iter()
                .chain(["vkey".to_owned()])
            {
                self.put(
                    &format!("audit/{name}"),
                    tokio::fs::read(dir.join(&name))
                        .await
                        .map_err(unavailable)?,
                )
                .await?;
            }
            self.put(&format!("events/{:020}.parquet", segment.number), parquet)
                .await?;
            kgents_proposals::write_durably(&progress, format!("{}\n{end}", self.url).as_bytes())
                .map_err(unavailable)?;
            archived = end;
        }
        Ok(archived)
    }

    /// Never replaces an object: it may be another trail's.
    async fn put(&self, name: &str, bytes: Vec<u8>) -> Result<(), Failure> {
        let path = Path::from(format!("{}/{name}", self.folder));
        match self.store.get(&path).await {
            Err(object_store::Error::NotFound { .. }) => self
                .store
                .put(&path, bytes.into())
                .await
                .map(drop)
                .map_err(unavailable),
            found => match found
                .map_err(unavailable)?
                .bytes()
                .await
                .map_err(unavailable)?
                == bytes
            {
                true => Ok(()),
                false => Err(unavailable(format!(
                    "the archive has another `{path}`; give this trail its own prefix"
                ))),
            },
        }
    }
}
