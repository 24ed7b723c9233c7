//! Counts the allocations of a call until its response, in all threads of a mesh. Unlike a time, the
//! count does not depend on the machine's load.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};

use kgents_tests::http::{Connection, message};
use kgents_tests::{Agent, Setup, keep_state_in_folder, until};
use serde_json::json;

use super::TestClock;

/// The expected allocations of one call. `cargo xtask bench hop --counts` profiles them.
const ALLOCATIONS: u64 = 67;
const CALLS: usize = 200;

static COUNT: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// Set on the threads of the caller and the agent.
    static IS_EXCLUDED: Cell<bool> = const { Cell::new(false) };
}

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count() {
    if !IS_EXCLUDED.get() {
        COUNT.fetch_add(1, Ordering::Relaxed);
    }
}

// SAFETY: every method passes its arguments on to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { System.alloc(layout) }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        count();
        unsafe { System.alloc_zeroed(layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        count();
        unsafe { System.realloc(pointer, layout, size) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// Starts an agent that keeps its connections open, and returns its URL.
fn start_agent() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            std::thread::spawn(move || answer_all(&socket));
        }
    });
    url
}

fn answer_all(mut socket: &TcpStream) -> Option<()> {
    IS_EXCLUDED.set(true);
    let reply = json!({ "messageId": "m", "role": "ROLE_AGENT", "parts": [{ "text": "hello" }] });
    let body = json!({ "jsonrpc": "2.0", "id": 1, "result": { "message": reply } }).to_string();
    let head = "HTTP/1.1 200 OK\r\ncontent-type: application/json";
    let response = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut reader = BufReader::new(socket);
    loop {
        let lines = reader.by_ref().lines().map_while(Result::ok);
        let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
        head.first()?;
        let length = head
            .iter()
            .find_map(|line| line.strip_prefix("content-length: "));
        let length = length.map_or(0, |length| length.parse().unwrap());
        reader.read_exact(&mut vec![0; length]).ok()?;
        socket.write_all(response.as_bytes()).ok()?;
    }
}

/// nextest gives each test a process, so no other test adds to the count.
#[test]
fn the_allocations_of_a_named_call_have_not_grown_by_a_fifth() {
    IS_EXCLUDED.set(true);
    let _folder = keep_state_in_folder();
    let mut card = Agent::start().card();
    card["supportedInterfaces"] =
        json!([{ "url": start_agent(), "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }]);
    let mesh = TestClock::new().start(Setup::default());
    let file = mesh.scratch().join("card.json");
    std::fs::write(&file, card.to_string()).unwrap();
    let add = [
        "agents",
        "add",
        file.to_str().unwrap(),
        "--name",
        "plain",
        "--allow",
        "everyone",
    ];
    until("the agent's policy to be in force", || {
        (mesh.json(&add)["in_force"] == true).then_some(())
    });
    let request = mesh
        .client()
        .rpc_request("/agents/plain", "SendMessage", &message("hello"));
    let mut connection = Connection::open(mesh.url().trim_start_matches("http://")).unwrap();
    let mut count_call = || {
        let before = COUNT.load(Ordering::Relaxed);
        assert_eq!(connection.send(&request).unwrap().words(), "hello");
        COUNT.load(Ordering::Relaxed) - before
    };
    let mut counts: Vec<_> = (0..CALLS).map(|_| count_call()).collect();
    counts.sort_unstable();
    // Timers add to some calls, and to more of them on a busy machine.
    let usual = counts[CALLS / 10];
    assert!(
        (ALLOCATIONS * 9 / 10..ALLOCATIONS * 6 / 5).contains(&usual),
        "a call makes {usual} allocations, and not {ALLOCATIONS}; if that is fewer, lower the constant"
    );
}
