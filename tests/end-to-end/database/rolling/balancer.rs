//! A round-robin TCP load balancer that follows `/readyz` and skips refused connections.

use std::collections::BTreeMap;
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use kgents_tests::{Client, Mesh, until};

const PROBE_EVERY: Duration = Duration::from_millis(200);

pub struct Balancer {
    pub url: String,
    /// Whether each address is ready.
    backends: Arc<Mutex<BTreeMap<String, bool>>>,
}

impl Balancer {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let balancer = Self {
            url: format!("http://{}", listener.local_addr().unwrap()),
            backends: Arc::default(),
        };
        let backends = Arc::clone(&balancer.backends);
        thread::spawn(move || {
            for (turn, client) in listener.incoming().map_while(Result::ok).enumerate() {
                let mut ready = backends.lock().unwrap().clone();
                ready.retain(|_, is_ready| *is_ready);
                let first = turn % ready.len().max(1);
                let mut addresses = ready.keys().cycle().skip(first).take(ready.len());
                match addresses.find_map(|address| TcpStream::connect(address).ok()) {
                    Some(server) => {
                        copy(&client, &server);
                        copy(&server, &client);
                    }
                    None => println!("the balancer has no ready replica"),
                }
            }
        });
        balancer
    }

    /// Adds a replica unless it is known, and waits until it gets connections.
    pub fn admit(&self, replica: &Mesh) {
        let address = replica.url().trim_start_matches("http://").to_owned();
        let known = self.backends.lock().unwrap().insert(address.clone(), false);
        if known.is_none() {
            let backends = Arc::clone(&self.backends);
            let address = address.clone();
            thread::spawn(move || {
                loop {
                    let probe = Client::new(&address, None).request("GET", "/readyz");
                    let head = probe.start().and_then(|connection| connection.stream());
                    let is_ready = head.is_ok_and(|head| head.status == 200);
                    backends.lock().unwrap().insert(address.clone(), is_ready);
                    thread::sleep(PROBE_EVERY);
                }
            });
        }
        until("a replica to be ready", || {
            self.backends.lock().unwrap()[&address].then_some(())
        });
    }
}

fn copy(from: &TcpStream, to: &TcpStream) {
    let mut from = from.try_clone().unwrap();
    let mut to = to.try_clone().unwrap();
    thread::spawn(move || {
        let _ = to.set_nodelay(true);
        let _ = io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Write);
    });
}
