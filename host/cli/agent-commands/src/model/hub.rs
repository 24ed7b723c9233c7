//! Downloads the model's files from the Hugging Face hub or a mirror, through the proxy in
//! the environment.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode, Uri, header};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use indicatif::ProgressBar;
use kgents_encoder::Pinned;
use kgents_http_client::Roots;
use kgents_types::error_chain;
use reqwest::{Client, Response, Url};

use kgents_cli_base::exit::Failure;

/// The default hub; `HF_ENDPOINT` overrides it.
const HUB: &str = "https://huggingface.co";
/// The hub redirects downloads to a CDN.
const REDIRECTS_MAX: usize = 5;
/// Timeout for connecting and between chunks. It is generous because the hub can be slow.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long `init` waits for the hub before it assumes that the machine is offline.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);
/// The download size limit. The multilingual weights are 471 MB.
const BYTES_MAX: usize = 512 * 1024 * 1024;

/// A file cannot be downloaded. No message has a URL that a redirect gave, which can be signed.
#[derive(Debug, thiserror::Error)]
enum DownloadError {
    #[error("invalid URL")]
    Url(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot load the system's root certificates")]
    Roots(#[source] std::io::Error),
    #[error("unsupported proxy {0}: its URL must begin with http://")]
    Proxy(Uri),
    #[error(transparent)]
    Request(reqwest::Error),
    #[error("timed out waiting for a response")]
    Timeout,
    #[error("the server returned {0}")]
    Status(StatusCode),
    #[error("invalid redirect URL")]
    RedirectUrl(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("refused a redirect from HTTPS to HTTP")]
    InsecureRedirect,
    #[error("too many redirects")]
    TooManyRedirects,
    #[error("the download stalled")]
    Stalled,
    #[error("the download was interrupted")]
    Interrupted(#[source] reqwest::Error),
    #[error("the file is larger than the sentence encoder")]
    TooLarge,
}

/// A model, and the optional hub settings from the environment.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    /// The URL of a mirror.
    pub endpoint: Option<&'a str>,
    /// The value of the `Authorization` header.
    pub token: Option<&'a HeaderValue>,
    /// The model to download.
    pub model: &'static Pinned,
}

impl Access<'_> {
    fn url(&self, file: &str) -> String {
        let Pinned {
            repository, commit, ..
        } = self.model;
        format!(
            "{}/{repository}/resolve/{commit}/{file}",
            address(self.endpoint)
        )
    }
}

/// The hub's address, or the mirror's.
pub fn address(endpoint: Option<&str>) -> &str {
    endpoint.unwrap_or(HUB).trim_end_matches('/')
}

/// Checks that the download of a file begins promptly, also behind a firewall that drops packets.
pub async fn probe(access: Access<'_>, name: &str) -> Result<(), Failure> {
    let hub = address(access.endpoint);
    let url = access.url(name);
    let token = access.token;
    let problem = match tokio::time::timeout(PROBE_TIMEOUT, follow(&url, token)).await {
        Ok(Ok(_)) => return Ok(()),
        Ok(Err(error)) => error_chain(&error),
        Err(_) => format!("no response within {} s", PROBE_TIMEOUT.as_secs()),
    };
    Err(super::failed(format!(
        "cannot download from {hub}: {problem}"
    )))
}

/// Downloads one file and reports progress to `bar`.
pub async fn fetch(access: Access<'_>, name: &str, bar: &ProgressBar) -> Result<Bytes, Failure> {
    let url = access.url(name);
    let token = access.token;
    let fetching = async {
        let response = follow(&url, token).await?;
        read(response, bar).await
    };
    fetching.await.map_err(|error| {
        super::failed(format!("`{url}`: {}", error_chain(&error))).hint(format!(
            "set HTTPS_PROXY or, for a mirror of the hub, HF_ENDPOINT; or fetch \
             model.safetensors and {} elsewhere and use --from DIR",
            access.model.vocabulary_file
        ))
    })
}

/// Gets `url` and follows its redirects. They are followed here because each hop has its own
/// proxy, and only the first origin gets the token.
async fn follow(url: &str, token: Option<&HeaderValue>) -> Result<Response, DownloadError> {
    let mut url = Url::parse(url).map_err(|error| DownloadError::Url(error.into()))?;
    let is_secure = url.scheme() == "https";
    let hub = url.origin();
    for _ in 0..=REDIRECTS_MAX {
        let mut request = client(&url)?.get(url.clone());
        if let Some(token) = token.filter(|_| url.origin() == hub) {
            request = request.header(header::AUTHORIZATION, token);
        }
        let response = request.send().await;
        let response = response.map_err(|error| {
            if error.is_timeout() {
                DownloadError::Timeout
            } else {
                DownloadError::Request(error.without_url())
            }
        })?;
        if response.status() == StatusCode::OK {
            return Ok(response);
        }
        let next = response.headers().get(header::LOCATION);
        let next = next.filter(|_| response.status().is_redirection());
        let Some(next) = next.and_then(|next| next.to_str().ok()) else {
            return Err(DownloadError::Status(response.status()));
        };
        url = url
            .join(next)
            .map_err(|error| DownloadError::RedirectUrl(error.into()))?;
        if is_secure && url.scheme() != "https" {
            return Err(DownloadError::InsecureRedirect);
        }
    }
    Err(DownloadError::TooManyRedirects)
}

fn client(url: &Url) -> Result<Client, DownloadError> {
    let mut builder = kgents_http_client::builder(Roots::System)
        .map_err(DownloadError::Roots)?
        .user_agent(concat!("kgents/", env!("CARGO_PKG_VERSION")))
        .read_timeout(IDLE_TIMEOUT);
    let uri = url
        .as_str()
        .parse::<Uri>()
        .map_err(|error| DownloadError::Url(error.into()))?;
    // Otherwise reqwest finds the same proxy in the environment.
    if proxy(&Matcher::from_env(), &uri)?.is_none() {
        builder = builder.no_proxy();
    }
    builder.build().map_err(DownloadError::Request)
}

/// Returns the proxy for `url`. A plain HTTP mirror is assumed to be local, and is not proxied.
fn proxy(matcher: &Matcher, url: &Uri) -> Result<Option<Intercept>, DownloadError> {
    let proxy = matcher.intercept(url);
    let proxy = proxy.filter(|_| url.scheme_str() == Some("https"));
    match proxy {
        Some(proxy) if proxy.uri().scheme_str() != Some("http") => {
            Err(DownloadError::Proxy(proxy.uri().clone()))
        }
        proxy => Ok(proxy),
    }
}

async fn read(mut response: Response, bar: &ProgressBar) -> Result<Bytes, DownloadError> {
    let length = response.content_length().unwrap_or(0);
    bar.set_length(length);
    let mut bytes = Vec::with_capacity(usize::try_from(length).unwrap_or(0).min(BYTES_MAX));
    let failed = |error: reqwest::Error| {
        if error.is_timeout() {
            DownloadError::Stalled
        } else {
            DownloadError::Interrupted(error.without_url())
        }
    };
    while let Some(chunk) = response.chunk().await.map_err(failed)? {
        if bytes.len() + chunk.len() > BYTES_MAX {
            return Err(DownloadError::TooLarge);
        }
        bytes.extend_from_slice(&chunk);
        bar.set_position(bytes.len() as u64);
    }
    Ok(bytes.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    /// Starts a mirror that sends one of `answers` per connection. Its task returns the requests.
    async fn mirror(
        answers: &'static [&'static str],
    ) -> (String, tokio::task::JoinHandle<Vec<String>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let serving = tokio::spawn(async move {
            let mut requests = Vec::new();
            for answer in answers {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n") {
                    head.push(stream.read_u8().await.unwrap());
                }
                requests.push(String::from_utf8(head).unwrap());
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            requests
        });
        (address, serving)
    }

    #[tokio::test]
    async fn redirects_are_followed() {
        let (hub, requests) = mirror(&[
            "HTTP/1.1 302 Found\r\nlocation: /cdn/file?signed=1\r\ncontent-length: 0\r\nconnection: close\r\n\r\n",
            "HTTP/1.1 200 OK\r\ncontent-length: 5\r\nconnection: close\r\n\r\nwords",
        ])
        .await;
        let bar = ProgressBar::hidden();
        let file = fetch(
            Access {
                endpoint: Some(&format!("{hub}/")),
                token: None,
                model: &kgents_encoder::ENGLISH,
            },
            "vocab.txt",
            &bar,
        )
        .await
        .unwrap();
        assert_eq!(&file[..], b"words");
        let requests = requests.await.unwrap();
        assert!(requests[0].starts_with("GET /sentence-transformers/all-MiniLM-L6-v2/resolve/1110a243fdf4706b3f48f1d95db1a4f5529b4d41/vocab.txt "));
        assert!(requests[1].starts_with("GET /cdn/file?signed=1 HTTP/1.1"));
    }

    #[tokio::test]
    async fn the_token_is_not_sent_to_another_host() {
        let (cdn, at_cdn) = mirror(&["HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n"]).await;
        let redirect =
            format!("HTTP/1.1 302 Found\r\nlocation: {cdn}/file\r\ncontent-length: 0\r\n\r\n");
        let (hub, at_hub) = mirror(Box::leak(Box::new([&*redirect.leak()]))).await;
        let token = HeaderValue::from_static("Bearer hf_1");
        fetch(
            Access {
                endpoint: Some(&hub),
                token: Some(&token),
                model: &kgents_encoder::ENGLISH,
            },
            "vocab.txt",
            &ProgressBar::hidden(),
        )
        .await
        .unwrap();
        assert!(at_hub.await.unwrap()[0].contains("authorization: Bearer hf_1"));
        assert!(!at_cdn.await.unwrap()[0].contains("hf_1"));
    }

    #[tokio::test]
    async fn a_failed_download_has_a_hint() {
        let answers = [
            ("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n", "404"),
            (
                "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nwords",
                "interrupted",
            ),
        ];
        for (answer, problem) in answers {
            let (hub, _requests) = mirror(Box::leak(Box::new([answer]))).await;
            let bar = ProgressBar::hidden();
            let failure = fetch(
                Access {
                    endpoint: Some(&hub),
                    token: None,
                    model: &kgents_encoder::ENGLISH,
                },
                "vocab.txt",
                &bar,
            )
            .await
            .unwrap_err();
            assert!(failure.message.contains(problem), "{}", failure.message);
            assert!(failure.hint.is_some_and(|hint| hint.contains("--from")));
        }
    }

    #[test]
    fn an_unsupported_proxy_is_reported_without_its_password() {
        let proxy_for = |through: &str, to: &str| {
            let matcher = Matcher::builder().all(through).build_lossy();
            let proxy = proxy(&matcher, &to.parse().unwrap()).map_err(|error| error.to_string())?;
            Ok::<_, String>(proxy.map(|proxy| proxy.uri().to_string()))
        };
        let hub = "https://hub.example/a";
        let at = Some("http://p.example:3128/".to_owned());
        assert_eq!(proxy_for("http://u:hidden@p.example:3128", hub), Ok(at));
        assert_eq!(
            proxy_for("http://p.example:3128", "http://near.example/"),
            Ok(None)
        );
        let problem = proxy_for("socks5h://u:hidden@p.example:1080", hub).unwrap_err();
        assert!(problem.contains("socks5h://p.example:1080"), "{problem}");
        assert!(!problem.contains("hidden"), "{problem}");
    }
}
