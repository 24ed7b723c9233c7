//! The background trainer, which owns the current routing model.
//!
//! One thread does all training, on Linux at a lower priority than request handling. Changes
//! are debounced, and the current model keeps serving during training. It is replaced
//! atomically, and only by a model that is not worse.

use super::debounce::Debouncer;
use super::feedback::{Decided, Feedback, FeedbackContext, Given};
use super::feedback_version::says;
use super::negative_feedback::rejections;
use super::operator_examples::ExampleFile;
use super::status::{State, TrainingStatus};
use super::training::Training;
use arc_swap::{ArcSwap, ArcSwapOption};
use kgents_classifier_training::{Progress, Report, Table};
use kgents_directory::Directory;
use kgents_engine::Router;
use kgents_registry::registry::Registry;
use kgents_routing::model::{ModelSource, Overrides, TrainedModel};
use kgents_types::{Failure, FeedbackDraft};
use parking_lot::Mutex;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// How much the thread stands back behind others: half way to the most.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 10;

/// Learns in the background. Dropping it waits for the thread, which ends at the
/// next question it has to its judge or encoder.
pub struct Trainer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// What the thread and the others share.
pub(super) struct Shared {
    pub(super) registry: Arc<Registry>,
    feedback: Feedback,
    pub(super) router: Router,
    pub(super) debouncer: Arc<Debouncer>,
    /// Operators' files. Whoever changes what people say, these or the feedback, keeps it
    /// locked until that is in force, so that nothing older comes after it.
    taught: Mutex<Arc<[ExampleFile]>>,
    pub(super) learnt: ArcSwapOption<TrainedModel>,
    pub(super) rejections: ArcSwap<Overrides>,
    /// Revision of the directory that they hold for; the greatest number at first.
    overrides_revision: AtomicU64,
    pub(super) status: Mutex<TrainingStatus>,
    /// Digest of what people said beside the cards.
    says: ArcSwap<[u8; 32]>,
    /// Changes that are taken up.
    changes_seen: AtomicU64,
    /// How often the feedback or the operators' files have changed.
    given_changes: AtomicU64,
    /// One more than that number at the last [`Trainer::retrain`], and at the last that is done. So
    /// a repeated call waits for the same training.
    retrain_asked: AtomicU64,
    retrain_done: AtomicU64,
}

impl Trainer {
    /// Ready to learn from [`Trainer::begin`] on, or from the first change.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(
        registry: Arc<Registry>,
        feedback: Feedback,
        router: Router,
    ) -> std::io::Result<Self> {
        let mut trainer = Self::idle(registry, feedback, router);
        let shared = Arc::clone(&trainer.shared);
        let thread = std::thread::Builder::new()
            .name("teacher".to_owned())
            .spawn(move || run(&shared))?;
        trainer.thread = Some(thread);
        Ok(trainer)
    }

    /// Takes up what is known now: call it once a mesh knows its cards, so that none
    /// is learnt without the others. What people said before is in force when it returns.
    pub fn begin(&self) {
        self.shared.changed(&self.shared.taught.lock());
    }

    /// One that takes in what is said and learns nothing from it: where search is
    /// to decide alone.
    pub fn idle(registry: Arc<Registry>, feedback: Feedback, router: Router) -> Self {
        let debouncer = Arc::new(Debouncer::default());
        let notifier = Arc::clone(&debouncer);
        registry.on_change(Box::new(move || notifier.notify()));
        let shared = Arc::new(Shared {
            registry,
            feedback,
            router,
            debouncer,
            taught: Mutex::new(Arc::new([])),
            learnt: ArcSwapOption::empty(),
            rejections: ArcSwap::default(),
            overrides_revision: AtomicU64::new(u64::MAX),
            status: Mutex::default(),
            says: ArcSwap::default(),
            changes_seen: AtomicU64::new(0),
            given_changes: AtomicU64::new(0),
            retrain_asked: AtomicU64::new(0),
            retrain_done: AtomicU64::new(0),
        });
        Self {
            shared,
            thread: None,
        }
    }

    /// One that learns nothing more than what is given: where a model is to be tried
    /// that somebody else trained.
    pub fn with(
        registry: Arc<Registry>,
        feedback: Feedback,
        router: Router,
        learnt: TrainedModel,
    ) -> Self {
        let trainer = Self::idle(registry, feedback, router);
        trainer.shared.learnt.store(Some(Arc::new(learnt)));
        trainer
    }

    /// Leaves agents out for words that somebody refuted: where nobody learns, so that
    /// a trial leads as the mesh does.
    pub fn reject(&self, rejections: Overrides) {
        self.shared.rejections.store(Arc::new(rejections));
    }

    /// Where the learning stands.
    pub fn standing(&self) -> TrainingStatus {
        self.shared.status.lock().clone()
    }

    /// How good the model in force is.
    pub fn report(&self) -> Option<Report> {
        Some(self.learnt()?.model.report.clone())
    }

    /// Takes the operators' files in place of those before.
    pub fn teach(&self, files: Vec<ExampleFile>) {
        let mut taught = self.shared.taught.lock();
        if **taught != *files {
            *taught = files.into();
            self.shared.changed(&taught);
        }
    }

    /// The operators' files in force.
    pub fn taught(&self) -> Arc<[ExampleFile]> {
        Arc::clone(&self.shared.taught.lock())
    }

    /// Keeps a decision at hand, for feedback on it.
    pub fn decided(&self, event: &str, decided: Decided) {
        self.shared.feedback.decided(event, decided);
    }

    /// Takes feedback in; see [`Feedback::give`]. Blocks.
    ///
    /// # Errors
    /// See there.
    pub fn give(
        &self,
        saying: &FeedbackContext<'_>,
        draft: FeedbackDraft,
    ) -> Result<Given, Failure> {
        let directory = self.shared.registry.directory();
        let has_skill = |agent: &str, skill: &str| {
            let agent = directory.agent(agent);
            agent.is_some_and(|agent| agent.card.skills.iter().any(|known| known.id == skill))
        };
        let taught = self.shared.taught.lock();
        let given = self.shared.feedback.give(saying, draft, has_skill)?;
        self.shared.changed(&taught);
        Ok(given)
    }

    /// Takes feedback back; see [`Feedback::undo`]. Blocks.
    ///
    /// # Errors
    /// See there.
    pub fn undo(&self, id: &str) -> Result<Given, Failure> {
        let taught = self.shared.taught.lock();
        let gone = self.shared.feedback.undo(id)?;
        self.shared.changed(&taught);
        Ok(gone)
    }

    /// See [`Feedback::erase`]. The model is trained again. Blocks.
    ///
    /// # Errors
    /// See there.
    pub fn erase(
        &self,
        author: &str,
        events: &std::collections::HashSet<String>,
    ) -> Result<usize, Failure> {
        let taught = self.shared.taught.lock();
        let count = self.shared.feedback.erase(author, events)?;
        if count > 0 {
            self.shared.changed(&taught);
        }
        Ok(count)
    }

    /// Replaces the model with one that is trained from nothing, even if that is worse: an
    /// incremental update keeps traces of deleted examples. Blocks until that is done, and returns
    /// false if it takes longer than `limit`. The training then goes on.
    pub fn retrain(&self, limit: Duration) -> bool {
        let (shared, began) = (&self.shared, Instant::now());
        let wanted = shared.given_changes.load(Ordering::Acquire) + 1;
        if shared.retrain_asked.fetch_max(wanted, Ordering::AcqRel) < wanted {
            shared.debouncer.notify();
        }
        while self.thread.as_ref().is_some_and(|it| !it.is_finished())
            && shared.retrain_done.load(Ordering::Acquire) < wanted
        {
            if began.elapsed() > limit {
                return false;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        true
    }

    /// All feedback, oldest first.
    pub fn feedback(&self) -> Vec<Given> {
        self.shared.feedback.all()
    }
}

impl Drop for Trainer {
    fn drop(&mut self) {
        self.shared.debouncer.stop();
        if let Some(thread) = self.thread.take() {
            // A panic in it was logged when it happened.
            let _ = thread.join();
        }
    }
}

fn run(shared: &Shared) {
    // Elsewhere than on Linux it would be that of the whole process.
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::process::nice(NICENESS) {
        tracing::debug!(%error, "cannot lower the priority of the training thread");
    }
    let table = match Table::shipped() {
        Ok(table) => table,
        Err(error) => {
            tracing::error!(code = error.code(), %error, "cannot load the static encoder; training is disabled");
            return shared.set_state(State::Failed, Some(error.to_string()));
        }
    };
    let mut training = Training::new(shared, table);
    let mut changes_seen = 0;
    while let Some(changes) = shared.debouncer.wait(changes_seen) {
        changes_seen = changes;
        let asked = shared.retrain_asked.load(Ordering::Acquire);
        let is_anew = asked > shared.retrain_done.load(Ordering::Acquire);
        if is_anew {
            training.forget();
        }
        let learning = std::panic::catch_unwind(AssertUnwindSafe(|| training.learn()));
        if learning.is_err() {
            training.fail("training panicked", "learn-panicked");
        }
        if is_anew && shared.status.lock().state != State::Learnt {
            shared.learnt.store(None);
        }
        shared.retrain_done.store(asked, Ordering::Release);
        shared.changes_seen.store(changes_seen, Ordering::Release);
    }
}

impl Shared {
    /// Everything that is known now, to be learnt from.
    pub(super) fn known(&self) -> (Arc<Directory>, Arc<[ExampleFile]>, Vec<Given>) {
        let taught = self.taught.lock();
        let directory = self.registry.directory();
        if self.overrides_revision.load(Ordering::Relaxed) != directory.revision {
            self.refresh_overrides(&directory, &taught);
        }
        (directory, Arc::clone(&taught), self.feedback.all())
    }

    /// People said something else: it is in force now, and learnt when the thread is free.
    fn changed(&self, taught: &[ExampleFile]) {
        self.given_changes.fetch_add(1, Ordering::AcqRel);
        // First, so that nobody who sees the new digest takes the old model for settled.
        self.debouncer.notify();
        self.refresh_overrides(&self.registry.directory(), taught);
    }

    /// Puts in force what people say, as far as no model has to learn it. `taught` is locked.
    fn refresh_overrides(&self, directory: &Directory, taught: &[ExampleFile]) {
        let given = self.feedback.all();
        self.says.store(Arc::new(says(taught, &given)));
        let rejections = rejections(directory, taught, &given);
        self.rejections.store(Arc::new(rejections));
        self.overrides_revision
            .store(directory.revision, Ordering::Relaxed);
    }

    pub(super) fn set_state(&self, state: State, problem: Option<String>) {
        let mut status = self.status.lock();
        status.state = state;
        status.problem = problem;
        status.progress = None;
    }
}

impl Progress for Shared {
    fn at(&self, done: usize, of: usize) {
        self.status.lock().progress = Some((done, of));
    }
}

impl ModelSource for Trainer {
    /// The model in force; none until the first is learnt, and where there are
    /// too many routes.
    fn learnt(&self) -> Option<Arc<TrainedModel>> {
        self.shared.learnt.load_full()
    }

    /// Which agents are left out for which words; in force as soon as that is said,
    /// whatever becomes of the model.
    fn rejections(&self) -> Arc<Overrides> {
        self.shared.rejections.load_full()
    }

    /// Digest of what people said beside the cards, operators' examples and feedback,
    /// as far as it is taken up.
    fn says(&self) -> Arc<[u8; 32]> {
        self.shared.says.load_full()
    }

    /// Whether everything that has changed so far is taken up.
    fn is_settled(&self) -> bool {
        self.shared.changes_seen.load(Ordering::Acquire) == self.shared.debouncer.changes()
    }
}
