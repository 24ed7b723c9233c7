//! Keeps an HTTP client for the current leader and the current certificate.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use kgents_http_client::Roots;
use kgents_listener::forward::{REPLICA_SERVER_NAME, Replicas};
use kgents_listener::plaintext::STANDBY_PATH;
use parking_lot::Mutex;
use reqwest::{Client, RequestBuilder};
use rustls::ClientConfig;

pub(crate) struct LinkClient {
    replicas: Arc<dyn Replicas>,
    /// For a leader of a release without mutual TLS.
    plaintext: Client,
    mutual: Mutex<Option<MutualClient>>,
}

struct MutualClient {
    leader: SocketAddr,
    config: Arc<ClientConfig>,
    client: Client,
}

impl LinkClient {
    pub fn new(replicas: Arc<dyn Replicas>) -> io::Result<Self> {
        let builder = kgents_http_client::builder(Roots::Empty)?.no_proxy();
        Ok(Self {
            replicas,
            plaintext: builder.build().map_err(io::Error::other)?,
            mutual: Mutex::default(),
        })
    }

    /// Starts a request to the leader. `has_tls` comes from its lease.
    pub fn post(&self, leader: SocketAddr, has_tls: bool) -> io::Result<RequestBuilder> {
        if !has_tls {
            let url = format!("http://{leader}{STANDBY_PATH}");
            return Ok(self.plaintext.post(url));
        }
        let port = leader.port();
        let url = format!("https://{REPLICA_SERVER_NAME}:{port}{STANDBY_PATH}");
        Ok(self.mutual_client(leader)?.post(url))
    }

    fn mutual_client(&self, leader: SocketAddr) -> io::Result<Client> {
        let config = self.replicas.client_config()?;
        let mut mutual = self.mutual.lock();
        if let Some(known) = &*mutual
            && known.leader == leader
            && Arc::ptr_eq(&known.config, &config)
        {
            return Ok(known.client.clone());
        }
        let client = kgents_http_client::builder_with(ClientConfig::clone(&config))
            .no_proxy()
            .resolve(REPLICA_SERVER_NAME, leader)
            .build()
            .map_err(io::Error::other)?;
        *mutual = Some(MutualClient {
            leader,
            config,
            client: client.clone(),
        });
        Ok(client)
    }
}
