//! The controller's TLS to the admin listener.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use kgents_svid::Credentials;
use kgents_tests::until;
use rustls::{ClientConnection, StreamOwned};
use serde_json::Value;

use super::cluster::{Cluster, MESH};

#[test]
fn the_admin_listener_presents_a_certificate_of_the_cas_that_the_nucleus_publishes() {
    let cluster = Cluster::start("", "");
    let published = until("the nucleus to publish its keys", || {
        let mut requests = cluster.api_server.received().into_iter();
        let patch = requests.find(|it| it.method == "PATCH" && it.path.contains("/configmaps/"))?;
        Some(patch.json()["data"].take())
    });
    assert!(published["meshKey"].is_string());
    let trust: Value = serde_json::from_str(published["adminTrust"].as_str().unwrap()).unwrap();
    let bundle: Vec<Vec<u8>> = serde_json::from_value(trust["tls"]["bundle"].clone()).unwrap();
    let id = trust["tls"]["id"].as_str().unwrap();

    let config = Credentials::anonymous_client(&bundle, id).unwrap();
    let tls = ClientConnection::new(config.into(), "kgents-admin".try_into().unwrap()).unwrap();
    let address = cluster.mesh.admin_url().trim_start_matches("http://");
    let mut stream = StreamOwned::new(tls, TcpStream::connect(address).unwrap());
    let token = cluster.token(MESH, "kgents-controller");
    let head = format!("host: kgents-admin\r\nauthorization: Bearer {token}");
    write!(stream, "GET /v1/resources HTTP/1.1\r\n{head}\r\n\r\n").unwrap();
    let status = BufReader::new(stream).lines().next().unwrap().unwrap();
    assert_eq!(status, "HTTP/1.1 200 OK");
}
