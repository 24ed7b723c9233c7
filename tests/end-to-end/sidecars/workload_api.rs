//! The Workload API as other gRPC libraries call it.

use std::io::{Read as _, Write as _};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use kgents_tests::{Mesh, Sidecar};

use super::setup;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    let length = u8::try_from(payload.len()).unwrap();
    [&[0, 0, length, kind, flags, 0, 0, 0, stream], payload].concat()
}

#[test]
fn a_client_that_sends_the_sockets_path_as_its_authority_gets_the_svid() {
    let mesh = Mesh::with(setup(""));
    let path = mesh.scratch().join("api.sock").display().to_string();
    let token = mesh.cli(&["identity", "join", "caller"]).ended(0).stdout;
    let mut sidecar = Sidecar::new(&mesh, &["--join", token.trim(), "--workload-api", &path]);
    sidecar.up();
    let mut socket = UnixStream::connect(&path).unwrap();
    socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    socket
        .write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        .unwrap();
    socket.write_all(&frame(SETTINGS, 0, 0, &[])).unwrap();
    // As Python's grpcio encodes them. The second request refers to the first one's fields.
    let first = b"@\x05:path\x20/SpiffeWorkloadAPI/FetchX509SVID@\x0a:authority\x0etmp%2Fapi.sock";
    for (stream, fields) in [(1, &first[..]), (3, b"\xbf\xbe")] {
        let block = [fields, b"\x83\x86\x00\x12workload.spiffe.io\x04true"].concat();
        socket
            .write_all(&frame(HEADERS, 4, stream, &block))
            .unwrap();
        socket.write_all(&frame(DATA, 1, stream, &[0; 5])).unwrap();
        let svid = loop {
            let mut head = [0; 9];
            socket.read_exact(&mut head).unwrap();
            let mut payload = vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))];
            socket.read_exact(&mut payload).unwrap();
            assert_ne!((head[3], head[8]), (RST_STREAM, stream));
            if (head[3], head[8]) == (DATA, stream) {
                break payload;
            }
        };
        assert!(String::from_utf8_lossy(&svid).contains("spiffe://mesh.local/agents/caller"));
    }
}
