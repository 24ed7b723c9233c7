//! Connects to the nucleus over TLS, with the CAs that the nucleus publishes through the API server.

use kgents_client::Client;
use kgents_client::sync::AdminTrust;
use kgents_kubernetes_api::{Error, injection};
use kgents_svid::Credentials;

use crate::shared::{MESH_UNAVAILABLE, Shared, unavailable};

/// Replaces the client of the nucleus at each change. After a failure, the last one stays in use.
pub(crate) async fn run(shared: &Shared) {
    let settings = &shared.settings;
    injection::follow_admin_trust(&shared.client, &settings.namespace, |trust| {
        match trust.and_then(|trust| client(&settings.nucleus, &trust)) {
            Ok(client) => shared.set_nucleus(client),
            Err(error) => shared.problems.report("read the nucleus's CAs", &error),
        }
    })
    .await;
}

/// An `https` URL leads to a proxy, which the system's CAs verify.
fn client(url: &str, trust: &AdminTrust) -> Result<Client, Error> {
    let client = match (url.strip_prefix("http://"), trust) {
        (Some(address), AdminTrust::Tls { id, bundle }) => {
            tracing::debug!(id, "calling the nucleus over TLS");
            let tls = Credentials::anonymous_client(bundle, id).map_err(|error| Error {
                reason: MESH_UNAVAILABLE,
                message: format!("cannot use the CAs that the nucleus has published: {error}"),
            })?;
            Client::with_tls(&format!("https://{address}"), tls)
        }
        _ => {
            tracing::info!(url, "calling the nucleus without the mesh's TLS");
            Client::new(url)
        }
    };
    client.map_err(|error| unavailable(&error))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use kgents_svid::Authorities;
    use tokio::io::AsyncReadExt as _;
    use tokio::net::TcpListener;

    use super::*;

    /// The first byte that the client sends to a server that then disconnects.
    async fn first_byte(trust: &AdminTrust) -> u8 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let client = client(&url, trust).unwrap();
        let read = async move { listener.accept().await.unwrap().0.read_u8().await.unwrap() };
        let (byte, answer) = tokio::join!(read, client.get::<u8>("/"));
        assert!(answer.is_err());
        byte
    }

    #[tokio::test]
    async fn the_controller_uses_tls_once_the_nucleus_has_published_its_cas() {
        const TLS_HANDSHAKE: u8 = 22;
        let authorities = Authorities::generate("mesh.local", 0).unwrap();
        let tls = AdminTrust::Tls {
            id: "spiffe://mesh.local/replica".to_owned(),
            bundle: authorities.certificates(Duration::ZERO, 0),
        };
        assert_eq!(first_byte(&tls).await, TLS_HANDSHAKE);
        assert_eq!(first_byte(&AdminTrust::Plaintext).await, b'G');
    }
}
