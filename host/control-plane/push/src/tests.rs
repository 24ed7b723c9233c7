use super::*;
use futures_util::future::BoxFuture;
use kgents_ports::DeliveryError;
use kgents_ports::clock::SystemClock;
use kgents_types::PushTarget;
use serde_json::json;

struct HangingSender;

impl WebhookSender for HangingSender {
    fn admits(&self, _: &str) -> Result<(), Failure> {
        Ok(())
    }

    fn notify<'a>(
        &'a self,
        _: &'a PushTarget,
        _: &'a Payload,
    ) -> BoxFuture<'a, Result<(), DeliveryError>> {
        Box::pin(std::future::pending())
    }
}

/// Records deliveries. Those to the `slow` URL block until `open` has a permit.
struct RecordingSender {
    open: Semaphore,
    received: Mutex<Vec<(String, Payload)>>,
}

impl RecordingSender {
    fn received(&self, url: &str) -> Vec<Payload> {
        let received = self.received.lock();
        let received = received.iter().filter(|(to, _)| to.ends_with(url));
        received.map(|(_, event)| event.clone()).collect()
    }
}

impl WebhookSender for RecordingSender {
    fn admits(&self, _: &str) -> Result<(), Failure> {
        Ok(())
    }

    fn notify<'a>(
        &'a self,
        target: &'a PushTarget,
        event: &'a Payload,
    ) -> BoxFuture<'a, Result<(), DeliveryError>> {
        Box::pin(async move {
            if target.url.ends_with("slow") {
                let _open = self.open.acquire().await.unwrap();
            }
            self.received
                .lock()
                .push((target.url.clone(), event.clone()));
            Ok(())
        })
    }
}

fn open(dir: &tempfile::TempDir) -> Push {
    open_with_sender(dir, Arc::new(HangingSender))
}

fn open_with_sender(dir: &tempfile::TempDir, notify: Arc<dyn WebhookSender>) -> Push {
    let settings = Settings {
        trust_domain: "mesh.local".into(),
        reached_at: None,
        pace: PushBackoff::default(),
        signer: Signer::open(dir.path(), "mesh.local", Arc::new(SystemClock)).unwrap(),
    };
    let store = Arc::new(Store::open(&dir.path().join("state.redb")).unwrap());
    Push::open(store, notify, settings, PushMetrics::default()).unwrap()
}

fn ada() -> Principal {
    Principal::parse("spiffe://mesh.local/users/ada", "mesh.local").unwrap()
}

fn key(task: usize) -> Key {
    Key {
        caller: "user/ada".into(),
        task: format!("t{task}"),
        agent: "helper".into(),
    }
}

/// Fills the caller's task limit, and ends the tasks that `has_ended` selects.
fn fill_to_limit(push: &Push, has_ended: impl Fn(usize) -> bool) {
    for task in 0..TASKS_PER_CALLER_MAX {
        let mut watched = Watched::new(&ada(), &key(task), None, 0).unwrap();
        if has_ended(task) {
            watched.end(task as u64);
        }
        push.insert_row(watched);
    }
}

#[test]
fn the_task_that_ended_first_is_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let push = open(&dir);
    fill_to_limit(&push, |task| task > 2);
    let config = Payload::of(&json!({ "url": "https://ada.example/" }));
    for (task, is_over) in [
        (TASKS_PER_CALLER_MAX, true),
        (TASKS_PER_CALLER_MAX + 1, false),
    ] {
        push.add(&ada(), &key(task), (&config, None, is_over), 9_999)
            .unwrap();
        assert!(push.watched(&key(task)).is_some());
    }
    let evicted = (0..TASKS_PER_CALLER_MAX + 2).filter(|task| push.watched(&key(*task)).is_none());
    assert_eq!(evicted.collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn running_tasks_are_not_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let push = open(&dir);
    fill_to_limit(&push, |_| false);
    let config = Payload::of(&json!({ "url": "https://ada.example/" }));
    for is_over in [true, false] {
        let refused = push.add(
            &ada(),
            &key(TASKS_PER_CALLER_MAX),
            (&config, None, is_over),
            0,
        );
        assert_eq!(refused.err().unwrap().kind, FailureKind::RateLimited);
    }
}

#[test]
fn the_total_size_of_a_tasks_configs_is_limited() {
    let dir = tempfile::tempdir().unwrap();
    let push = open(&dir);
    let add = |id: &str| {
        let wide = json!({ "id": id, "url": "https://ada.example/", "x": "x".repeat(30_000) });
        push.add(&ada(), &key(0), (&Payload::of(&wide), None, false), 0)
    };
    assert!(add("1").is_ok() && add("2").is_ok());
    assert_eq!(add("3").err().unwrap().kind, FailureKind::RateLimited);
    assert!(add("2").is_ok(), "it takes the place of the one before");
}

#[tokio::test]
async fn a_slow_webhook_delays_no_other_and_catches_up_with_a_snapshot() {
    let update = |n: usize| Payload::of(&json!({ "artifactUpdate": { "taskId": "t0", "n": n } }));
    let task = Payload::of(&json!({ "task": { "id": "t0" } }));
    let count = WAITING_MAX + 10;
    for catches_up in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let sender = Arc::new(RecordingSender {
            open: Semaphore::new(0),
            received: Mutex::default(),
        });
        let push = Arc::new(open_with_sender(&dir, sender.clone()));
        for id in ["slow", "fast"] {
            let url = format!("https://ada.example/{id}");
            let config = Payload::of(&json!({ "id": id, "url": url }));
            push.add(&ada(), &key(0), (&config, None, false), 0)
                .unwrap();
        }
        let mut deliveries = Deliveries::new(Arc::clone(&push), key(0), Arc::new(|| Ok(true)));
        for n in 0..count {
            deliveries.add(push.hold(&key(0), update(n)).unwrap());
            while sender.received("fast").len() <= n {
                tokio::task::yield_now().await;
            }
        }
        assert!(deliveries.has_gap() && !deliveries.can_catch_up());
        sender.open.add_permits(1);
        while catches_up && !deliveries.can_catch_up() {
            tokio::task::yield_now().await;
        }
        // The last event is delivered in both cases.
        deliveries.add(push.hold(&key(0), task.clone()).unwrap());
        assert_eq!(deliveries.has_gap(), !catches_up);
        deliveries.finish().await;
        let delivered = sender.received("slow");
        assert!(delivered.len() < count && delivered.starts_with(&[update(0), update(1)]));
        assert_eq!(delivered.last(), Some(&task));
    }
}
