use super::*;
use crate::route_cache::tests::{FLEET, QUESTION, World, decided, encode, key};
use crate::route_cache::{Lookup, RouteCache};
use kgents_free_port::free_port;
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

/// A `redis-server` process, killed on drop.
struct Process {
    process: Child,
    port: u16,
    _folder: tempfile::TempDir,
}

impl Process {
    /// Starts a server. Returns `None` if `redis-server` is not installed.
    fn start(port: u16) -> Option<Self> {
        Self::with(port, &[])
    }

    fn with(port: u16, options: &[&str]) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let started = Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            .args(["--requirepass", "hidden"])
            .args(["--save", "", "--appendonly", "no", "--dir"])
            .arg(folder.path())
            .args(options)
            .stdout(Stdio::null())
            .spawn();
        let Ok(process) = started else {
            println!("skipped: redis-server: not installed");
            return None;
        };
        until(|| TcpStream::connect(("127.0.0.1", port)).is_ok());
        Some(Self {
            process,
            port,
            _folder: folder,
        })
    }

    fn url(&self) -> RedisUrl {
        url(self.port)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn url(port: u16) -> RedisUrl {
    let url = format!("redis://:hidden@127.0.0.1:{port}/1");
    url.parse().unwrap()
}

/// Polls until the condition holds. The deadline only turns a hang into a failure.
#[track_caller]
fn until(mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "the condition never held");
        std::thread::yield_now();
    }
}

/// A client without a circuit breaker cooldown.
fn client(url: &RedisUrl) -> Arc<Redis> {
    Arc::new(Redis::with_cooldown(url, Duration::ZERO).unwrap())
}

fn decisions(world: &World, redis: &Arc<Redis>) -> RouteCache {
    let shared = Arc::clone(redis) as Arc<dyn Shared>;
    RouteCache::new(64, &world.directory(), Some(Arc::new(encode)), Some(shared))
}

/// Returns the agent for a question, caching a fixed decision on a miss.
fn ask(decisions: &RouteCache, world: &World, question: &str) -> String {
    let timeout = Some(Duration::from_secs(60));
    match decisions.lookup(&key(question), &world.directory(), timeout) {
        Lookup::Hit(served) => served.agent.name.clone(),
        Lookup::Lead(lead) => {
            lead.keep(decided("translator", &[]), None);
            "translator".to_owned()
        }
        Lookup::Pass => panic!("no other request is in flight"),
    }
}

#[test]
fn clearing_removes_every_decision_and_no_other_key_or_fails() {
    let Some(server) = Process::start(free_port()) else {
        return;
    };
    let world = World::with(&FLEET);
    let redis = client(&server.url());
    let mut connection = Client::open(server.url().secret())
        .unwrap()
        .get_connection()
        .unwrap();
    cmd("SET")
        .arg("other")
        .arg(1)
        .query::<()>(&mut connection)
        .unwrap();
    let mut keys = || {
        cmd("KEYS")
            .arg("*")
            .query::<Vec<String>>(&mut connection)
            .unwrap()
    };
    let cache = decisions(&world, &redis);
    ask(&cache, &world, QUESTION);
    until(|| {
        redis.put(format!("{PREFIX}0"), vec![1]);
        keys().len() > 1
    });
    cache.clear().unwrap();
    assert_eq!(
        (keys(), cache.counts().entries),
        (vec!["other".to_owned()], 0)
    );
    drop(server);
    assert!(cache.clear().is_err());
}

#[test]
fn decisions_survive_a_restart_and_a_server_outage_fails_no_request() {
    let Some(server) = Process::start(free_port()) else {
        return;
    };
    let world = World::with(&FLEET);
    let first = client(&server.url());
    ask(&decisions(&world, &first), &world, QUESTION);

    // Another process with the same registry. It connects in the background, so poll.
    let second = client(&server.url());
    until(|| {
        let later = decisions(&world, &second);
        ask(&later, &world, QUESTION);
        later.counts().shared_hits == 1
    });

    // Kill the server while the client is connected.
    let port = server.port;
    drop(server);
    let later = decisions(&world, &second);
    assert_eq!(ask(&later, &world, QUESTION), "translator");
    assert_eq!(ask(&later, &world, QUESTION), "translator");
    assert_eq!((later.counts().shared_hits, later.counts().hits), (0, 1));
    until(|| {
        ask(&decisions(&world, &second), &world, "another in french");
        second.counts().failures > 0 && second.counts().dropped > 0
    });

    // Restart the server, now empty.
    let Some(_server) = Process::start(port) else {
        return;
    };
    until(|| {
        let later = decisions(&world, &second);
        ask(&later, &world, QUESTION);
        later.counts().shared_hits == 1
    });
}

#[test]
fn the_check_fails_only_without_a_server() {
    let gone = client(&url(free_port()));
    assert_eq!(gone.check(), Err(SharedError::Connection));
    let Some(server) = Process::start(free_port()) else {
        return;
    };
    let running = client(&server.url());
    until(|| running.check().is_ok());
}

#[test]
fn the_check_names_a_cluster_as_unsupported() {
    let bus = free_port().to_string();
    let options = ["--cluster-enabled", "yes", "--cluster-port", &bus];
    let Some(node) = Process::with(free_port(), &options) else {
        return;
    };
    // A cluster has database 0 only.
    let url = format!("redis://:hidden@127.0.0.1:{}", node.port);
    let redis = client(&url.parse().unwrap());
    until(|| match redis.check() {
        // The check has the timeouts of a request, which a busy machine can exceed.
        Err(SharedError::TimedOut) => false,
        result => {
            assert_eq!(result, Err(SharedError::Cluster));
            true
        }
    });
}

#[test]
fn an_unresponsive_server_opens_the_circuit_breaker() {
    // It accepts connections and never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let redis = Redis::new(&url(silent.local_addr().unwrap().port())).unwrap();
    until(|| redis.counts().failures == 1);
    // No reconnect happens during the cooldown.
    assert_eq!(redis.get("name"), None);
    redis.put("name".to_owned(), Vec::new());
    until(|| redis.counts().dropped == 1);
    assert_eq!(redis.counts().failures, 1);
}

#[test]
fn an_invalid_value_is_a_miss() {
    let Some(server) = Process::start(free_port()) else {
        return;
    };
    let world = World::with(&FLEET);
    let redis = client(&server.url());
    let name = crate::route_cache::shared::name(&key(QUESTION));
    redis.put(name.clone(), vec![0xff; 40]);
    until(|| redis.get(&name).is_some());
    let decisions = decisions(&world, &redis);
    assert_eq!(ask(&decisions, &world, QUESTION), "translator");
    assert_eq!(decisions.counts().shared_hits, 0);
    // The invalid value is then overwritten.
    until(|| {
        redis
            .get(&name)
            .is_some_and(|value| value.starts_with(b"{"))
    });
}

#[test]
fn a_bad_value_does_not_open_the_circuit_breaker() {
    let Some(server) = Process::start(free_port()) else {
        return;
    };
    let redis = client(&server.url());
    let long = vec![b'x'; 10 * VALUE_BYTES_MAX];
    redis.put("long".to_owned(), long);
    until(|| {
        let read = redis.get("long");
        read.is_some_and(|value| value.len() == VALUE_BYTES_MAX + 1)
    });
    let mut push = cmd("RPUSH");
    push.arg("list").arg("one");
    until(|| {
        let connection = redis.server.connection();
        let pushed = connection.and_then(|connection| redis.server.ask::<()>(connection, &push));
        pushed.is_some()
    });
    // The connection stays in the pool, unlike after a connection failure.
    until(|| {
        assert_eq!(redis.get("list"), None);
        let has_refused = redis.server.has_refused.load(Ordering::Relaxed);
        has_refused && !redis.server.idle.lock().is_empty()
    });
}

#[test]
fn tls_to_a_plaintext_server_is_an_ordinary_failure() {
    let Some(server) = Process::start(free_port()) else {
        return;
    };
    let url = format!("rediss://127.0.0.1:{}", server.port)
        .parse()
        .unwrap();
    let redis = client(&url);
    until(|| redis.counts().failures > 0);
    assert_eq!(redis.get("name"), None);
}

#[test]
fn an_address_shows_neither_user_nor_password() {
    for text in [
        "redis://ada:hidden@host:1/2",
        "redis://:hid@den@host:1/2",
        "rediss://:hidden@host",
        "redis://host",
    ] {
        if let Ok(url) = text.parse::<RedisUrl>() {
            let shown = format!("{url} {url:?}");
            assert!(shown.contains("host") && !shown.contains("hid"), "{shown}");
            assert_eq!(url.secret(), text);
        }
    }
    for text in [
        "http://:hidden@host",
        "redis//hidden",
        "redis://hidden@ host",
        "redis://host/hidden",
        "unix:///hidden",
        "",
    ] {
        let error = text.parse::<RedisUrl>().unwrap_err().to_string();
        assert!(
            !error.contains("hidden") && error.contains("redis://"),
            "{error}"
        );
    }
}
