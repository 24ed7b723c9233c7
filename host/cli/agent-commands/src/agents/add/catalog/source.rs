//! Fetches a catalog, and the documents that it refers to.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use kgents_cli_args::AddArgs;
use kgents_cli_base::exit::{Exit, Failure, failure_of};
use kgents_config::{Problems, folder};
use kgents_types::resources::Credentials;
use kgents_upstream::dial::{Allow, InternalHttpClient, stored_header};
use kgents_upstream::masking::masked_url;
use reqwest::Url;
use serde_json::Value;

use super::entry::invalid;
use crate::Context;

/// The largest document that is read. It holds about a thousand inline cards.
const BYTES_MAX: usize = 8 * 1024 * 1024;
/// Timeout for fetching one document.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Sends the user's credentials only to the origin that the user named.
pub struct Fetcher {
    /// The catalog's URL; `None` for a file.
    home: Option<Url>,
    headers: HeaderMap,
    at_home: InternalHttpClient,
    /// Reaches only the addresses that the mesh may call, since the catalog chose them.
    elsewhere: InternalHttpClient,
}

impl Fetcher {
    pub fn new(
        home: Option<Url>,
        args: &AddArgs,
        credentials: &[Credentials],
        context: &Context,
    ) -> Result<Self, Failure> {
        let cannot_fetch = |why: String| invalid(format!("cannot fetch the catalog: {why}"));
        let headers: Result<HeaderMap, _> = credentials.iter().map(stored_header).collect();
        let dir = &context.environment.current_dir;
        let at_home = match &args.ca_file {
            Some(file) => InternalHttpClient::trusting(&dir.join(file), TIMEOUT),
            None => InternalHttpClient::new(TIMEOUT),
        };
        let elsewhere = InternalHttpClient::within(allowlist(context)?, TIMEOUT);
        Ok(Self {
            home,
            headers: headers.map_err(|why| cannot_fetch(why.to_string()))?,
            at_home: at_home.map_err(|why| cannot_fetch(why.to_string()))?,
            elsewhere: elsewhere.map_err(|why| cannot_fetch(why.to_string()))?,
        })
    }

    /// Whether `url` has the origin of the catalog that the user named.
    pub fn is_home(&self, url: &str) -> bool {
        let is_same = |home: &Url| kgents_upstream::endpoint::is_same_origin(home.as_str(), url);
        self.home.as_ref().is_some_and(is_same)
    }

    /// Fetches JSON. Redirects are followed only within the origin.
    pub async fn get(&self, url: &Url) -> Result<Value, Failure> {
        let shown = masked_url(url.as_str());
        let unreachable = |why: String| {
            let message = format!("cannot fetch `{shown}`: {why}");
            Failure::new(Exit::Unavailable, "UNREACHABLE", message)
        };
        let (client, headers) = if self.is_home(url.as_str()) {
            (&self.at_home, self.headers.clone())
        } else {
            (&self.elsewhere, HeaderMap::new())
        };
        let request = client.get_with(url.to_string(), headers, BYTES_MAX);
        let (status, body) = tokio::time::timeout(TIMEOUT, request)
            .await
            .map_err(|_| unreachable(format!("timed out after {} s", TIMEOUT.as_secs())))?
            .map_err(|error| unreachable(error.to_string()))?;
        if !status.is_success() {
            let failure = invalid(format!("`{shown}` returned {}", status.as_u16()));
            let is_denied = matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            return Err(if is_denied && self.is_home(url.as_str()) {
                failure.hint("pass a token that it accepts with --bearer-file or --header")
            } else {
                failure
            });
        }
        let json = body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&body);
        serde_json::from_slice(json).map_err(|_| invalid(format!("`{shown}` did not return JSON")))
    }
}

/// The mesh's `upstreams.allow`. Without its folder, only public addresses are allowed.
fn allowlist(context: &Context) -> Result<Allow, Failure> {
    let Some(dir) = context.mesh()?.run().mesh_dir.clone() else {
        return Ok(Allow::default());
    };
    let mesh =
        folder::read_mesh(&dir).map_err(|mistakes| failure_of(&Problems::Mistakes(mistakes)))?;
    let rules = mesh.upstreams.allow.iter().map(|range| range.rule());
    Ok(Allow::new(rules.collect()))
}
