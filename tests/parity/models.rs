//! A provider's answers and errors, with their headers, at the native listener and at a gateway.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Runtime, Setup};
use serde_json::json;

use crate::listeners::gateway;
use crate::normalized::Normalized;

#[test]
fn a_gateway_passes_a_providers_status_body_and_headers() {
    let provider = Scripted::start(|request, reply| {
        let status = request.json()["model"].as_str().unwrap().parse().unwrap();
        reply.head(status, &[("x-request-id", "req_1"), ("retry-after", "7")]);
        reply.write(&json!({ "beta": request.header("openai-beta") }).to_string());
    });
    let mesh = Mesh::with(Setup {
        yaml: json!({ "providers": { "p": { "url": provider.url, "models": ["*"] } } }).to_string(),
        ..Setup::default()
    });
    let edge = mesh.token(&["--gateway", "edge"]);
    let app = gateway(&Runtime::Ours, mesh.url(), &edge);
    let clients = [mesh.client(), app.client(Some(&mesh.token(&[])))];
    for status in [200_u16, 429] {
        let body = json!({ "model": status.to_string(), "messages": [] });
        let [native, relayed] = clients.clone().map(|client| {
            let client = client.with("openai-beta", "on");
            client.post("/v1/chat/completions", &body)
        });
        assert_eq!(native.status, status);
        assert_eq!(native.header("x-request-id"), Some("req_1"));
        assert_eq!(native.json(), json!({ "beta": "on" }));
        assert_eq!(Normalized::answer(&relayed), Normalized::answer(&native));
    }
    // `{"model":"200"}`
    let gzip = b"\x1f\x8b\x08\x00\x00\x00\x00\x00\x02\x03\xab\x56\xca\xcd\x4f\x49\xcd\x51\xb2\x52\x32\x32\x30\x50\xaa\x05\x00\xdb\x54\x7f\x26\x0f\x00\x00\x00";
    for (method, path, header, status) in [
        ("POST", "/v1/responses", ("content-encoding", "gzip"), 200),
        ("POST", "/v1/responses", ("content-encoding", "zstd"), 400),
        ("POST", "/v1/responses", ("content-encoding", "lzma"), 415),
        ("GET", "/v1/responses", ("sec-websocket-version", "13"), 426),
        (
            "POST",
            "/v1/files",
            ("anthropic-version", "2023-06-01"),
            404,
        ),
    ] {
        let [native, relayed] = clients.clone().map(|client| {
            let request = client.request(method, path).header(header.0, header.1);
            let body = if method == "POST" { &gzip[..] } else { &[] };
            request
                .header("content-type", "application/json")
                .body(body)
                .send()
        });
        assert_eq!([native.status, relayed.status], [status; 2], "{header:?}");
        assert_eq!(relayed.json(), native.json());
    }
}
