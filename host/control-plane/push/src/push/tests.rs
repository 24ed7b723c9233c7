use super::*;
use futures_util::future::BoxFuture;
use kgents_exchange::clock::SystemClock;
use kgents_exchange::ports::DeliveryError;
use kgents_types::PushTarget;
use serde_json::json;

struct Nobody;

impl WebhookSender for Nobody {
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

/// Takes what it is told; at `slow` once that is open.
struct Mailbox {
    open: Semaphore,
    got: Mutex<Vec<(String, Payload)>>,
}

impl Mailbox {
    fn got(&self, url: &str) -> Vec<Payload> {
        let got = self.got.lock();
        let got = got.iter().filter(|(to, _)| to.ends_with(url));
        got.map(|(_, event)| event.clone()).collect()
    }
}

impl WebhookSender for Mailbox {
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
            self.got.lock().push((target.url.clone(), event.clone()));
            Ok(())
        })
    }
}

fn open(dir: &tempfile::TempDir) -> Push {
    notifying(dir, Arc::new(Nobody))
}

fn notifying(dir: &tempfile::TempDir, notify: Arc<dyn WebhookSender>) -> Push {
    let settings = Settings {
        trust_domain: "mesh.local".into(),
        reached_at: None,
        pace: Pace::default(),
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

/// Has so many tasks in memory already, of which these have ended.
fn full(push: &Push, has_ended: impl Fn(usize) -> bool) {
    for task in 0..KEPT_MAX {
        let mut watched = Watched::new(&ada(), &key(task), None, 0).unwrap();
        if has_ended(task) {
            watched.end(task as u64);
        }
        push.insert_row(watched);
    }
}

#[test]
fn of_a_callers_tasks_that_have_ended_the_first_gives_way() {
    let dir = tempfile::tempdir().unwrap();
    let push = open(&dir);
    full(&push, |task| task > 2);
    let config = Payload::of(&json!({ "url": "https://ada.example/" }));
    for (task, is_over) in [(KEPT_MAX, true), (KEPT_MAX + 1, false)] {
        push.add(&ada(), &key(task), (&config, None, is_over), 9_999)
            .unwrap();
        assert!(push.watched(&key(task)).is_some());
    }
    let gone = (0..KEPT_MAX + 2).filter(|task| push.watched(&key(*task)).is_none());
    assert_eq!(gone.collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn tasks_that_go_on_do_not_give_way() {
    let dir = tempfile::tempdir().unwrap();
    let push = open(&dir);
    full(&push, |_| false);
    let config = Payload::of(&json!({ "url": "https://ada.example/" }));
    for is_over in [true, false] {
        let refused = push.add(&ada(), &key(KEPT_MAX), (&config, None, is_over), 0);
        assert_eq!(refused.err().unwrap().kind, FailureKind::RateLimited);
    }
}

#[test]
fn a_tasks_configurations_are_bounded_together() {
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
async fn who_is_a_queue_behind_holds_up_nobody_and_gets_the_task_for_what_it_missed() {
    let piece = |n: usize| Payload::of(&json!({ "artifactUpdate": { "taskId": "t0", "n": n } }));
    let task = Payload::of(&json!({ "task": { "id": "t0" } }));
    let count = WAITING_MAX + 10;
    for catches_up in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let mailbox = Arc::new(Mailbox {
            open: Semaphore::new(0),
            got: Mutex::default(),
        });
        let push = Arc::new(notifying(&dir, mailbox.clone()));
        for id in ["slow", "fast"] {
            let url = format!("https://ada.example/{id}");
            let config = Payload::of(&json!({ "id": id, "url": url }));
            push.add(&ada(), &key(0), (&config, None, false), 0)
                .unwrap();
        }
        let mut deliveries = Deliveries::new(Arc::clone(&push), key(0), Arc::new(|| Ok(true)));
        for n in 0..count {
            deliveries.add(push.hold(&key(0), piece(n)).unwrap());
            while mailbox.got("fast").len() <= n {
                tokio::task::yield_now().await;
            }
        }
        assert!(deliveries.has_gap() && !deliveries.can_catch_up());
        mailbox.open.add_permits(1);
        while catches_up && !deliveries.can_catch_up() {
            tokio::task::yield_now().await;
        }
        // What comes last is told in any case.
        deliveries.add(push.hold(&key(0), task.clone()).unwrap());
        assert_eq!(deliveries.has_gap(), !catches_up);
        deliveries.finish().await;
        let told = mailbox.got("slow");
        assert!(told.len() < count && told.starts_with(&[piece(0), piece(1)]));
        assert_eq!(told.last(), Some(&task));
    }
}
