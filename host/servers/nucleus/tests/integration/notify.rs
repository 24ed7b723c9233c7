//! Webhook delivery against real sockets: the request, and SSRF protection.

use kgents_ports::{DeliveryError, WebhookSender};
use kgents_types::{Payload, PushTarget};
use kgents_upstream::dial::{Allow, Rule, WebhookClient};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const LONG_TIMEOUT: Duration = Duration::from_secs(60);

/// A server that sends a fixed response, optionally repeated forever.
struct Server {
    port: u16,
    seen: Arc<Mutex<Vec<String>>>,
    connections: Arc<AtomicUsize>,
}

async fn server(response: String, is_endless: bool) -> Server {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let server = Server {
        port: listener.local_addr().unwrap().port(),
        seen: Arc::default(),
        connections: Arc::default(),
    };
    let seen = server.seen.clone();
    let connections = server.connections.clone();
    tokio::spawn(async move {
        loop {
            let (mut socket, _) = listener.accept().await.unwrap();
            connections.fetch_add(1, Ordering::SeqCst);
            let seen = seen.clone();
            let response = response.clone();
            tokio::spawn(async move {
                let mut request = Vec::new();
                while !request.ends_with(b"}") {
                    if socket.read_buf(&mut request).await.unwrap_or(0) == 0 {
                        return;
                    }
                }
                let request = String::from_utf8(request).unwrap();
                seen.lock().unwrap().push(request);
                while socket.write_all(response.as_bytes()).await.is_ok() && is_endless {}
            });
        }
    });
    server
}

fn status(status: &str) -> String {
    format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
}

async fn post(rules: &[Rule], target: Value) -> Result<(), DeliveryError> {
    let client = WebhookClient::new(Allow::new(rules.to_vec()), LONG_TIMEOUT).unwrap();
    let target = PushTarget::of(&Payload::of(&target)).ok().unwrap();
    let event = Payload::of(&json!({ "task": { "id": "t1" } }));
    client.notify(&target, &event).await
}

#[tokio::test]
async fn a_webhook_gets_the_event_and_its_credentials() {
    let server = server(status("204 No Content"), false).await;
    let url = format!("http://127.0.0.1:{}/hook?a=b", server.port);
    let authentication = json!({ "scheme": "Bearer", "credentials": "s3cret" });
    let target = json!({ "url": url, "token": "t0ken", "authentication": authentication });
    post(&[Rule::Loopback], target).await.unwrap();
    let request = server.seen.lock().unwrap()[0].clone();
    for part in [
        "POST /hook?a=b HTTP/1.1\r\n",
        "content-type: application/a2a+json\r\n",
        "authorization: Bearer s3cret\r\n",
        "x-a2a-notification-token: t0ken\r\n",
        "\r\n\r\n{\"task\":{\"id\":\"t1\"}}",
    ] {
        assert!(request.contains(part), "{part}: {request}");
    }
    let old = json!({ "url": url, "kgents.io/version": "0.3" });
    post(&[Rule::Loopback], old).await.unwrap();
    let request = server.seen.lock().unwrap()[1].clone();
    assert!(request.contains("content-type: application/json\r\n"));
}

#[tokio::test]
async fn private_addresses_are_refused_by_address_and_by_name() {
    let server = server(status("200 OK"), false).await;
    let port = server.port;
    for host in [
        "127.0.0.1",
        "localhost",
        "[::ffff:127.0.0.1]",
        "[::1]",
        "2130706433",
        "0x7f.1",
        "0.0.0.0",
    ] {
        let target = json!({ "url": format!("http://{host}:{port}/") });
        assert_eq!(
            post(&[], target).await,
            Err(DeliveryError::Forbidden),
            "{host}"
        );
    }
    assert_eq!(server.connections.load(Ordering::SeqCst), 0);
    let client = WebhookClient::new(Allow::default(), LONG_TIMEOUT).unwrap();

    for (url, named) in [
        ("http://169.254.169.254/latest", "169.254.169.254"),
        ("http://10.0.0.1/", "10.0.0.1"),
        ("http://[::1]/", "::1"),
        ("https://u:p@hooks.example/", "user"),
        ("file:///etc/passwd", "http"),
        ("/hook", "http"),
    ] {
        let refused = client.admits(url).unwrap_err();
        assert!(
            refused.message.contains(named),
            "{url}: {}",
            refused.message
        );
        assert!(!refused.message.contains("u:p"), "{}", refused.message);
    }
    assert!(client.admits("https://hooks.example/a2a").is_ok());
}

#[tokio::test]
async fn the_mesh_never_calls_its_own_address() {
    let server = server(status("200 OK"), false).await;
    for own in ["127.0.0.1", "0.0.0.0"] {
        let own = format!("{own}:{}", server.port).parse().unwrap();
        let allow = Allow::new(vec![Rule::Loopback]).except(vec![own]);
        let client = WebhookClient::new(allow, LONG_TIMEOUT).unwrap();
        // Parsed as a host name, which resolves to 127.0.0.1.
        let url = format!("http://2130706433:{}/", server.port);
        let target = PushTarget::of(&Payload::of(&json!({ "url": url })));
        let event = Payload::of(&json!({}));
        let sent = client.notify(&target.ok().unwrap(), &event).await;
        assert_eq!(sent, Err(DeliveryError::Forbidden), "{own}");
    }
    assert!(server.seen.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_redirect_fails_and_an_endless_body_is_not_read() {
    let inside = server(status("200 OK"), false).await;
    let away = format!(
        "307 Temporary Redirect\r\nlocation: http://127.0.0.1:{}/",
        inside.port
    );
    for (answer, expected) in [
        (away.as_str(), Err(DeliveryError::Refused)),
        ("404 Not Found", Err(DeliveryError::Refused)),
        ("429 Too Many Requests", Err(DeliveryError::Unreachable)),
        ("503 Service Unavailable", Err(DeliveryError::Unreachable)),
        ("201 Created", Ok(())),
    ] {
        let server = server(status(answer), false).await;
        let target = json!({ "url": format!("http://127.0.0.1:{}/", server.port) });
        assert_eq!(post(&[Rule::Loopback], target).await, expected, "{answer}");
    }
    assert_eq!(inside.connections.load(Ordering::SeqCst), 0);
    let head = "HTTP/1.1 200 OK\r\ncontent-length: 9999999999\r\n\r\n";
    let endless = server(format!("{head}{}", "x".repeat(65_536)), true).await;
    let target = json!({ "url": format!("http://127.0.0.1:{}/", endless.port) });
    post(&[Rule::Loopback], target).await.unwrap();
}
