//! Key-value stores, as guests see them.

use std::process::{Child, Command, Stdio};

use http::StatusCode;
use kgents_spin_app::Component;
use kgents_spin_runtime::{Runner, RunnerSettings};

use crate::{answer, app, hostile, run, runtime, settings};

/// The guest's output when the store works.
const GOOD: &str = "get: Ok(None)\nset: Ok(())\nget: Ok(Some(3))\nexists: Ok(true)\n\
                    keys: Ok(1)\ndelete: Ok(())\nexists: Ok(false)\n";

fn using(labels: &[&str]) -> Component {
    Component {
        key_value_stores: labels.iter().map(|label| (*label).to_owned()).collect(),
        ..hostile()
    }
}

async fn run_kv(runner: &Runner, query: &str) -> String {
    let (status, output) = answer(runner, &format!("/hostile/kv?{query}")).await;
    assert_eq!(status, StatusCode::OK, "{output}");
    output
}

#[tokio::test]
async fn a_store_works_and_undeclared_labels_are_denied() {
    let runner = run(vec![using(&["default"])], settings()).await;
    assert_eq!(run_kv(&runner, "").await, GOOD);
    assert_eq!(
        run_kv(&runner, "label=other").await,
        "open: Error::AccessDenied\n"
    );
    let runner = run(vec![hostile()], settings()).await;
    assert_eq!(run_kv(&runner, "").await, "open: Error::AccessDenied\n");
}

#[tokio::test]
async fn size_limits_are_reported_to_the_guest() {
    let runner = run(vec![using(&["default"])], settings()).await;
    let output = run_kv(&runner, "key=1024&n=1000000").await;
    assert!(output.contains("get: Ok(Some(1000000))"), "{output}");
    let output = run_kv(&runner, "key=1025").await;
    assert!(
        output.contains("set: Err(Error::Other(\"the key is too long (1025 bytes"),
        "{output}"
    );
    let output = run_kv(&runner, "n=9000000").await;
    assert!(
        output.contains("set: Err(Error::Other(\"the value is too large (9000000 bytes"),
        "{output}"
    );
}

#[tokio::test]
async fn stores_persist_across_runners() {
    let folder = tempfile::tempdir().unwrap();
    let expected = |found: &str| {
        format!("get: Ok({found})\nset: Ok(())\nget: Ok(Some(3))\nexists: Ok(true)\nkeys: Ok(1)\n")
    };
    let config = "[key_value_store.other]\ntype = \"spin\"\npath = \"other.redb\"\n";
    for found in ["None", "Some(3)"] {
        let settings = || RunnerSettings {
            data: Some(folder.path().to_owned()),
            runtime: runtime(config),
            ..settings()
        };
        // The previous runner closes its store file shortly after it is dropped.
        let runner = loop {
            let app = app(vec![using(&["default", "other"])]);
            match Runner::new(app, settings()).await {
                Ok(runner) => break runner,
                Err(error) => assert_eq!(error.code(), "run-store", "{error}"),
            }
            tokio::task::yield_now().await;
        };
        assert_eq!(run_kv(&runner, "keep").await, expected(found));
        assert_eq!(run_kv(&runner, "keep&label=other").await, expected(found));
    }
    assert!(folder.path().join("key-value.redb").exists());
    assert!(folder.path().join("other.redb").exists());
}

/// A Redis server that is killed on drop.
struct Redis {
    process: Child,
    url: String,
    _folder: tempfile::TempDir,
}

impl Redis {
    /// `None` where the program is not installed.
    async fn start() -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        let port = kgents_free_port::free_port();
        let started = Command::new("redis-server")
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            .args(["--save", "", "--appendonly", "no", "--dir"])
            .arg(folder.path())
            .stdout(Stdio::null())
            .spawn();
        let Ok(process) = started else {
            println!("skipped: redis-server: not installed");
            return None;
        };
        while tokio::net::TcpStream::connect(("127.0.0.1", port))
            .await
            .is_err()
        {
            tokio::task::yield_now().await;
        }
        Some(Self {
            process,
            url: format!("redis://127.0.0.1:{port}/0"),
            _folder: folder,
        })
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[tokio::test]
async fn a_redis_store_behaves_like_the_local_one() {
    let Some(redis) = Redis::start().await else {
        return;
    };
    let config = format!(
        "[key_value_store.default]\ntype = \"redis\"\nurl = \"{url}\"\n\
         [key_value_store.cache]\ntype = \"redis\"\nurl = \"{url}\"\n",
        url = redis.url,
    );
    let settings = || RunnerSettings {
        runtime: runtime(&config),
        ..settings()
    };
    let runner = run(vec![using(&["default", "cache"])], settings()).await;
    assert_eq!(run_kv(&runner, "").await, GOOD);
    // Labels and applications on one server are isolated.
    let first = run_kv(&runner, "keep").await;
    assert!(first.starts_with("get: Ok(None)"), "{first}");
    assert_eq!(run_kv(&runner, "label=cache").await, GOOD);
    let mut other = app(vec![using(&["default"])]);
    other.name = "other".to_owned();
    let other = Runner::new(other, settings()).await.unwrap();
    assert_eq!(run_kv(&other, "").await, GOOD);
    let again = run(vec![using(&["default"])], settings()).await;
    assert!(run_kv(&again, "keep").await.starts_with("get: Ok(Some(3))"));
}

#[tokio::test]
async fn an_unreachable_redis_is_an_error_for_the_guest() {
    let port = kgents_free_port::free_port();
    let config = format!(
        "[key_value_store.default]\ntype = \"redis\"\nurl = \"redis://:hidden@127.0.0.1:{port}\"\n"
    );
    let settings = RunnerSettings {
        runtime: runtime(&config),
        ..settings()
    };
    let runner = run(vec![using(&["default"])], settings).await;
    let output = run_kv(&runner, "").await;
    assert!(
        output.contains("get: Err(Error::Other(\"the store "),
        "{output}"
    );
    assert!(!output.contains("hidden"), "{output}");
}
