//! Reserves loopback ports for tests. Binding to port 0 is not enough: once the listener is
//! dropped, the kernel may give its port to a test in another process.

use std::hash::{BuildHasher as _, RandomState};
use std::net::{TcpListener, UdpSocket};
use std::ops::Range;

/// Below the ports that the kernel picks for port 0 and for clients, and below Kubernetes' node ports.
const PORTS: Range<u16> = 20_000..30_000;

/// A loopback port for a server that cannot choose its own, restarts, or must stay down. No other
/// test gets the port until this process ends, even while nothing listens on it.
#[allow(clippy::unwrap_used, clippy::panic, reason = "tests fail by panicking")]
pub fn free_port() -> u16 {
    // A random start avoids the ports of tests that have just ended.
    let start = usize::try_from(RandomState::new().hash_one(()) % u64::from(PORTS.end)).unwrap();
    let mut ports = PORTS.cycle().skip(start).take(PORTS.len());
    let port = ports.find(|port| reserve(*port));
    port.unwrap_or_else(|| panic!("no loopback port in {PORTS:?} is free"))
}

/// An `IP:PORT` with a [`free_port`].
pub fn free_address() -> String {
    format!("127.0.0.26:{}", free_port())
}

/// Locks a TCP port by holding the UDP port of the same number, which the kernel gives to one
/// socket and frees when the process ends.
fn reserve(port: u16) -> bool {
    let Ok(lock) = UdpSocket::bind(("127.0.0.1", port)) else {
        return false;
    };
    let is_free = |host| TcpListener::bind((host, port)).is_ok();
    let is_reserved = is_free("127.0.0.1") && is_free("127.0.0.26");
    if is_reserved {
        std::mem::forget(lock);
    }
    is_reserved
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn a_port_is_given_out_once_although_nothing_listens_on_it() {
        let ports: HashSet<u16> = (0..200).map(|_| free_port()).collect();
        assert_eq!(ports.len(), 200);
        for port in ports {
            assert!(!reserve(port));
            TcpListener::bind(("127.0.0.1", port)).unwrap();
        }
    }
}
