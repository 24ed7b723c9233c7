//! An S3 bucket, configured by the `AWS_*` variables, in which objects are only ever created.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::context::unavailable;
use kgents_types::Failure;
use object_store::aws::{AmazonS3, AmazonS3Builder, Checksum};
use object_store::client::{HttpClient, HttpConnector};
use object_store::path::Path;
use object_store::{
    ClientConfigKey, ClientOptions, Error, ObjectStore as _, ObjectStoreExt as _, PutMode,
    PutPayload, RetryConfig,
};

/// Timeout for one object, which can be as large as a segment.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Pairs of variables that provide credentials only if both are set.
const PAIRS: [[&str; 2]; 3] = [
    ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"],
    ["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"],
    [
        "AWS_CONTAINER_CREDENTIALS_FULL_URI",
        "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    ],
];

/// The `AWS_*` variables do not configure a usable client.
#[derive(Debug, thiserror::Error)]
pub enum BucketError {
    /// One variable of a pair is missing.
    #[error("incomplete credentials; set both {first} and {second}")]
    IncompleteCredentials {
        /// The first variable of the pair.
        first: &'static str,
        /// The second.
        second: &'static str,
    },
    /// No source of credentials is set.
    #[error(
        "no credentials; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a workload identity, \
         or AWS_METADATA_ENDPOINT for the instance's role"
    )]
    NoCredentials,
    /// The endpoint is a plain HTTP URL.
    #[error("{variable} has no TLS; use https, or set AWS_ALLOW_HTTP=true")]
    NoTls {
        /// The variable with the URL.
        variable: String,
    },
    /// The S3 client refuses its settings.
    #[error(transparent)]
    Client(Box<Error>),
}

/// The `AWS_*` variables that are not empty.
struct Variables(BTreeMap<String, String>);

impl Variables {
    fn of(all: impl Iterator<Item = (String, String)>) -> Self {
        let is_set =
            |(name, value): &(String, String)| name.starts_with("AWS_") && !value.trim().is_empty();
        Self(all.filter(is_set).collect())
    }

    fn has(&self, name: &str) -> bool {
        self.0.contains_key(name)
    }

    fn is(&self, name: &str, values: &[&str]) -> bool {
        let set = self.0.get(name);
        set.is_some_and(|set| values.iter().any(|value| set.eq_ignore_ascii_case(value)))
    }

    /// Whether a variable is true, in any spelling that `object_store` accepts.
    fn is_true(&self, name: &str) -> bool {
        self.is(name, &["true", "1", "on", "yes", "y"])
    }

    /// Without a complete source of credentials, `object_store` would ask the instance metadata
    /// service, and write with the node's role.
    fn check_credentials(&self) -> Result<(), BucketError> {
        let has = |name: &&str| self.has(name);
        if PAIRS.iter().any(|pair| pair.iter().all(has))
            || self.has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
        {
            return Ok(());
        }
        if let Some([first, second]) = PAIRS.iter().find(|pair| pair.iter().any(has)) {
            return Err(BucketError::IncompleteCredentials { first, second });
        }
        if self.has("AWS_METADATA_ENDPOINT") && !self.is_true("AWS_EC2_METADATA_DISABLED") {
            return Ok(());
        }
        Err(BucketError::NoCredentials)
    }

    fn check_endpoint(&self) -> Result<(), BucketError> {
        let names = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
        match names
            .into_iter()
            .find_map(|name| self.0.get_key_value(name))
        {
            Some((name, url))
                if url.to_ascii_lowercase().starts_with("http:")
                    && !self.is_true("AWS_ALLOW_HTTP") =>
            {
                Err(BucketError::NoTls {
                    variable: name.clone(),
                })
            }
            _ => Ok(()),
        }
    }
}

/// Creates HTTP clients for `object_store` that use the mesh's TLS provider.
#[derive(Debug)]
struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let failed = |source| Error::Generic {
            store: "S3",
            source,
        };
        let allow_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        kgents_http_client::builder(kgents_http_client::Roots::SystemOrEmpty)
            .map_err(|error| failed(error.into()))?
            .redirect(reqwest::redirect::Policy::default())
            .https_only(allow_http.as_deref() != Some("true"))
            .timeout(REQUEST_TIMEOUT)
            .build()
            .map(HttpClient::new)
            .map_err(|error| failed(error.into()))
    }
}

pub(super) struct Bucket {
    store: AmazonS3,
    /// Whether uploads carry `If-None-Match`.
    is_conditional: bool,
}

impl Bucket {
    /// Configures the client, without sending a request.
    pub fn open(name: &str) -> Result<Self, BucketError> {
        let variables = Variables::of(
            std::env::vars_os()
                .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())),
        );
        variables.check_credentials()?;
        variables.check_endpoint()?;
        let mut builder = AmazonS3Builder::new();
        // A bucket with Object Lock refuses uploads without a checksum.
        if !variables.is("AWS_REQUEST_CHECKSUM_CALCULATION", &["when_required"]) {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        for (name, value) in &variables.0 {
            if let Ok(key) = name.to_ascii_lowercase().parse() {
                builder = builder.with_config(key, value);
            }
        }
        let store = builder
            .with_allow_http(variables.is_true("AWS_ALLOW_HTTP"))
            .with_bucket_name(name)
            .with_retry(RetryConfig {
                max_retries: 2,
                ..RetryConfig::default()
            })
            .with_http_connector(Connector)
            .build()
            .map_err(|error| BucketError::Client(Box::new(error)))?;
        Ok(Self {
            store,
            is_conditional: !variables.is("AWS_CONDITIONAL_PUT", &["disabled"]),
        })
    }

    /// Creates an object. Never overwrites one, since it may belong to another trail. Returns false if
    /// an object with other bytes exists.
    pub async fn create(&self, path: &Path, bytes: Vec<u8>) -> Result<bool, Failure> {
        let payload = PutPayload::from(bytes);
        // The read comes first because some stores ignore `If-None-Match`.
        let mut found = self.store.get(path).await;
        let may_be_absent = match found {
            Err(Error::NotFound { .. }) => true,
            // Without `s3:ListBucket`, S3 answers 403 for an absent object.
            Err(Error::PermissionDenied { .. }) => self.is_conditional,
            _ => false,
        };
        if may_be_absent {
            let mode = if self.is_conditional {
                PutMode::Create
            } else {
                PutMode::Overwrite
            };
            match self
                .store
                .put_opts(path, payload.clone(), mode.into())
                .await
            {
                Err(Error::AlreadyExists { .. }) => found = self.store.get(path).await,
                result => return result.map(|_| true).map_err(unavailable),
            }
        }
        let stored = found
            .map_err(unavailable)?
            .bytes()
            .await
            .map_err(unavailable)?;
        Ok(stored.iter().eq(payload.iter().flatten()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn variables(text: &str) -> Variables {
        let all = text.split(' ').filter_map(|one| one.split_once('='));
        Variables::of(all.map(|(name, value)| (format!("AWS_{name}"), value.to_owned())))
    }

    #[test]
    fn instance_metadata_is_a_source_of_credentials_only_when_asked_for() {
        for (text, is_ok) in [
            ("", false),
            ("ACCESS_KEY_ID= SECRET_ACCESS_KEY=", false),
            ("METADATA_ENDPOINT=", false),
            ("WEB_IDENTITY_TOKEN_FILE=t", false),
            ("ROLE_ARN=r METADATA_ENDPOINT=m", false),
            (
                "CONTAINER_CREDENTIALS_FULL_URI=u METADATA_ENDPOINT=m",
                false,
            ),
            ("METADATA_ENDPOINT=m EC2_METADATA_DISABLED=True", false),
            ("METADATA_ENDPOINT=m", true),
            ("ACCESS_KEY_ID=a SECRET_ACCESS_KEY=s ROLE_ARN=r", true),
            ("ACCESS_KEY_ID= WEB_IDENTITY_TOKEN_FILE=t ROLE_ARN=r", true),
            ("CONTAINER_CREDENTIALS_RELATIVE_URI=u", true),
        ] {
            assert_eq!(variables(text).check_credentials().is_ok(), is_ok, "{text}");
        }
    }

    #[test]
    fn an_endpoint_without_tls_must_be_allowed() {
        for (text, is_ok) in [
            ("ENDPOINT=http://s", false),
            (
                "ENDPOINT=https://s ENDPOINT_URL_S3=HTTP://s ALLOW_HTTP=false",
                false,
            ),
            ("ENDPOINT_URL=http://s ALLOW_HTTP=TRUE", true),
            ("ENDPOINT=https://s", true),
        ] {
            assert_eq!(variables(text).check_endpoint().is_ok(), is_ok, "{text}");
        }
    }
}
