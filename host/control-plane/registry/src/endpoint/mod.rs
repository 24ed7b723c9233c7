//! An encoder that calls an OpenAI-compatible embeddings endpoint, behind a circuit breaker.
//!
//! Callers block, sometimes on a runtime's worker thread. The connections therefore run on a
//! dedicated thread with its own runtime, so a blocked caller cannot deadlock them.

pub mod answer;
mod fit;
mod key;

use super::encode::{Encode, EncodeError, Remote};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use kgents_encoder::Embedding;
use kgents_ports::resilience::CircuitBreaker;
use kgents_upstream::dial::{InternalHttpClient, PostError};
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::{Builder, Handle, RuntimeFlavor};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Consecutive failures that open the circuit breaker. One may be chance, and two a restart.
const BREAKER_FAILURES: u32 = 3;

/// How long the breaker stays open: few queries wait for a dead endpoint, and recovery is quick.
const BREAKER_OPEN_FOR: Duration = Duration::from_secs(10);

/// The maximum size of a response.
const ANSWER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Longer texts are truncated. About 500 tokens of English, which is llama.cpp's batch size and
/// the context of many embedding models.
const TEXT_BYTES_MAX: usize = 2000;
/// A text up to this length is not refused for its length.
const SHORT_TEXT_BYTES: usize = 128;
/// The longest `Retry-After` that is honoured.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);

/// The configuration of an embeddings endpoint.
#[derive(Clone, Debug)]
pub struct EndpointSettings {
    /// The base URL, without `/embeddings`, for example `http://127.0.0.1:11434/v1`.
    pub url: String,
    /// The model's name there.
    pub model: String,
    /// An owner-only file with the API key. Without it, requests are unauthenticated.
    pub key_file: Option<PathBuf>,
    /// The request timeout.
    pub timeout: Duration,
    /// Texts in one request, at most; at least 1.
    pub batch: usize,
    /// The dimensions to request; `None` for the model's default.
    pub dimensions: Option<usize>,
}

/// The endpoint cannot be used as it is configured.
#[derive(Debug, thiserror::Error)]
pub enum EndpointError {
    /// The URL is invalid.
    #[error("`encoder.url`: `{0}` is not an http or https URL without `?` and `#`")]
    Url(String),
    /// The key file is unusable.
    #[error("`encoder.key_file`: {0}")]
    Key(String),
    /// Setting up TLS or the client thread failed.
    #[error("cannot set up the client for the encoder's endpoint")]
    Start(#[source] std::io::Error),
}

impl EndpointError {
    /// Returns the stable error code.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Url(_) => "encoder-url",
            Self::Key(_) => "encoder-key",
            Self::Start(_) => "encoder-start",
        }
    }
}

/// A client of an embeddings endpoint.
pub struct Endpoint {
    settings: EndpointSettings,
    /// With `/embeddings`.
    url: String,
    host: String,
    jobs: UnboundedSender<Job>,
    breaker: Mutex<CircuitBreaker>,
    model_info: OnceLock<ModelInfo>,
}

/// The model's identity, from the configuration or the first response.
struct ModelInfo {
    name: String,
    /// The dimensions before conversion.
    dimensions: usize,
}

/// A request for the client thread.
struct Job {
    url: String,
    headers: HeaderMap,
    body: Bytes,
    limit: Duration,
    answer: SyncSender<Result<Bytes, EncodeError>>,
}

impl Endpoint {
    /// Validates the settings and starts the client thread, without sending a request.
    pub fn new(settings: EndpointSettings) -> Result<Self, EndpointError> {
        let invalid_url = || EndpointError::Url(settings.url.clone());
        let uri: Uri = settings.url.parse().map_err(|_| invalid_url())?;
        let host = uri.authority().ok_or_else(invalid_url)?.as_str();
        let host = host.to_ascii_lowercase();
        let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
        if !is_http || host.contains('@') || settings.url.contains(['?', '#']) {
            return Err(invalid_url());
        }
        if let Some(path) = &settings.key_file {
            key::bearer(path).map_err(|error| match error {
                EncodeError::Key(problem) => EndpointError::Key(problem),
                error => EndpointError::Key(error.to_string()),
            })?;
        }
        let client = InternalHttpClient::new(settings.timeout).map_err(EndpointError::Start)?;
        let endpoint = Self {
            url: format!("{}/embeddings", settings.url.trim_end_matches('/')),
            host,
            jobs: start(client).map_err(EndpointError::Start)?,
            breaker: Mutex::new(CircuitBreaker::new(BREAKER_FAILURES, BREAKER_OPEN_FOR)),
            model_info: OnceLock::new(),
            settings,
        };
        if let Some(dimensions) = endpoint.settings.dimensions {
            endpoint
                .model_info
                .get_or_init(|| endpoint.model_info(dimensions));
        }
        Ok(endpoint)
    }

    fn model_info(&self, dimensions: usize) -> ModelInfo {
        ModelInfo {
            name: format!("openai:{}/{}/{dimensions}", self.host, self.settings.model),
            dimensions,
        }
    }

    /// Records the dimensions of the first response, and fails if a later one differs.
    fn check_dimensions(&self, dimensions: usize) -> Result<(), EncodeError> {
        let model_info = self.model_info.get_or_init(|| self.model_info(dimensions));
        if model_info.dimensions == dimensions {
            return Ok(());
        }
        Err(EncodeError::Dimensions {
            expected: model_info.dimensions,
            got: dimensions,
        })
    }

    /// Sends one request, bypassing the circuit breaker.
    fn request(&self, texts: &[&str], limit: Duration) -> Result<Vec<Embedding>, EncodeError> {
        let mut headers = HeaderMap::with_capacity(3);
        let json = HeaderValue::from_static("application/json");
        headers.insert(header::CONTENT_TYPE, json.clone());
        headers.insert(header::ACCEPT, json);
        if let Some(path) = &self.settings.key_file {
            headers.insert(header::AUTHORIZATION, key::bearer(path)?);
        }
        let body = answer::request_body(&self.settings.model, self.settings.dimensions, texts);
        let (answer, receiver) = sync_channel(1);
        let job = Job {
            url: self.url.clone(),
            headers,
            body: body.into(),
            limit,
            answer,
        };
        let thread_exited =
            || EncodeError::Unreachable("the encoder's client thread has exited".to_owned());
        self.jobs.send(job).map_err(|_| thread_exited())?;
        let wait = || receiver.recv().unwrap_or_else(|_| Err(thread_exited()));
        let body = match Handle::try_current().map(|handle| handle.runtime_flavor()) {
            // Move the worker's other tasks to another thread while this one blocks.
            Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(wait),
            _ => wait(),
        }?;
        let vectors = answer::read(&body, texts.len())?;
        self.check_dimensions(vectors.dimensions)?;
        Ok(vectors.fitted)
    }

    /// Sends truncated texts. A single rejected text is halved and retried until it is short:
    /// servers return 400, 413 or, like llama.cpp, 500 for a text above their limit.
    fn request_truncated(
        &self,
        texts: &[&str],
        limit: Duration,
    ) -> Result<Vec<Embedding>, EncodeError> {
        let started = Instant::now();
        let mut remaining = limit;
        let mut bytes_max = TEXT_BYTES_MAX;
        loop {
            let truncated = texts
                .iter()
                .filter_map(|text| text.get(..text.floor_char_boundary(bytes_max)));
            let truncated: Vec<&str> = truncated.collect();
            match (self.request(&truncated, remaining), truncated.as_slice()) {
                (Err(EncodeError::Input(_) | EncodeError::Status(500)), [only])
                    if only.len() > SHORT_TEXT_BYTES =>
                {
                    bytes_max = only.len() / 2
                }
                (outcome, _) => return outcome,
            }
            remaining = limit.saturating_sub(started.elapsed());
        }
    }

    /// Whether an error counts towards opening the breaker. Input and size errors do not, and
    /// neither do timeouts of a batch or of a request with a shortened deadline.
    fn is_outage(&self, error: &EncodeError, texts: usize, limit: Duration) -> bool {
        match error {
            EncodeError::Input(_) | EncodeError::TooLarge(_) => false,
            EncodeError::TimedOut(_) => texts == 1 && limit >= self.settings.timeout,
            _ => true,
        }
    }

    /// Sends one request, unless the circuit breaker is open.
    fn request_through_breaker(
        &self,
        texts: &[&str],
        limit: Duration,
    ) -> Result<Vec<Embedding>, EncodeError> {
        if !self.breaker.lock().try_call(Instant::now()) {
            return Err(EncodeError::Resting);
        }
        let outcome = self.request_truncated(texts, limit);
        let mut breaker = self.breaker.lock();
        let has_long_text = texts.iter().any(|text| text.len() > SHORT_TEXT_BYTES);
        match &outcome {
            Ok(_) => {
                breaker.succeeded();
            }
            Err(EncodeError::Throttled(wait)) => breaker.open_for(Instant::now(), *wait),
            // The caller tries again with fewer texts.
            Err(EncodeError::Status(500)) if texts.len() > 1 && has_long_text => {}
            Err(error) if self.is_outage(error, texts.len(), limit) => {
                breaker.failed(Instant::now());
            }
            Err(_) => {}
        }
        outcome
    }
}

impl Encode for Endpoint {
    /// Returns `openai:HOST/MODEL/DIMENSIONS`.
    fn name(&self) -> Option<&str> {
        self.model_info
            .get()
            .map(|model_info| model_info.name.as_str())
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        self.encode_within(texts, self.settings.timeout)
    }

    fn remote(&self) -> Option<Remote> {
        Some(Remote {
            timeout: self.settings.timeout,
            batch: self.settings.batch.max(1),
        })
    }

    fn encode_within(
        &self,
        texts: &[&str],
        limit: Duration,
    ) -> Result<Vec<Embedding>, EncodeError> {
        let started = Instant::now();
        let mut vectors = Vec::with_capacity(texts.len());
        for texts in texts.chunks(self.settings.batch.max(1)) {
            let remaining = limit.saturating_sub(started.elapsed());
            // The first batch gets exactly `limit`, which `is_outage` compares with the timeout.
            let remaining = if vectors.is_empty() { limit } else { remaining };
            vectors.extend(self.request_through_breaker(texts, remaining)?);
        }
        Ok(vectors)
    }
}

/// Starts the client thread, which exits when the returned sender is dropped.
fn start(client: InternalHttpClient) -> std::io::Result<UnboundedSender<Job>> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let (jobs, receiver) = unbounded_channel();
    std::thread::Builder::new()
        .name("encoder".to_owned())
        .spawn(move || runtime.block_on(run_jobs(Arc::new(client), receiver)))?;
    Ok(jobs)
}

/// Runs jobs concurrently until the channel closes.
async fn run_jobs(client: Arc<InternalHttpClient>, mut receiver: UnboundedReceiver<Job>) {
    while let Some(job) = receiver.recv().await {
        let client = Arc::clone(&client);
        tokio::spawn(async move {
            let Job {
                url,
                headers,
                body,
                limit,
                answer,
            } = job;
            let request = post(&client, url, headers, body);
            let outcome = tokio::time::timeout(limit, request).await;
            // The caller may have stopped waiting.
            let _ = answer.send(outcome.unwrap_or(Err(EncodeError::TimedOut(limit))));
        });
    }
}

/// Posts a request, and retries once if the connection breaks. A pooled connection breaks when
/// the endpoint restarts, and the request is idempotent.
async fn post(
    client: &InternalHttpClient,
    url: String,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Bytes, EncodeError> {
    let mut outcome = client
        .post(url.clone(), headers.clone(), body.clone(), ANSWER_BYTES_MAX)
        .await;
    if matches!(outcome, Err(PostError::Broken)) {
        outcome = client.post(url, headers, body, ANSWER_BYTES_MAX).await;
    }
    let answer = outcome.map_err(|error| match error {
        PostError::TooLarge => EncodeError::TooLarge(ANSWER_BYTES_MAX),
        error => EncodeError::Unreachable(error.to_string()),
    })?;
    let wait = kgents_upstream::retry_after(answer.status(), answer.headers());
    if let Some(wait) = wait.map(|wait| wait.min(RETRY_AFTER_MAX)) {
        return Err(EncodeError::Throttled(wait));
    }
    let status = answer.status();
    match status {
        status if status.is_success() => Ok(answer.into_body()),
        // The error body may echo the key, so it is dropped.
        StatusCode::BAD_REQUEST
        | StatusCode::PAYLOAD_TOO_LARGE
        | StatusCode::UNPROCESSABLE_ENTITY => Err(EncodeError::Input(status.as_u16())),
        status => Err(EncodeError::Status(status.as_u16())),
    }
}
