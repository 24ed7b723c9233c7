//! The background trainer, which owns the current routing model.
//!
//! One training runs at a time, at low priority unless a request waits for it. Changes are
//! debounced, and the current model keeps serving during training. It is replaced atomically,
//! and only by a model that is not worse. While the mesh has only its built-in agents, the first
//! training waits until something reads the model, and no model is stored.

mod restore;
mod run;
mod training;

use super::debounce::Debouncer;
use super::feedback::{Decided, Feedback, FeedbackContext, FeedbackEntry};
use super::feedback_version::feedback_digest;
use super::negative_feedback::{rejections, still_rejected};
use super::operator_examples::ExampleFile;
use super::search_examples::SearchExamples;
use super::status::{State, TrainingStatus};
use super::stored_model::{Header, StoredModel};
use arc_swap::{ArcSwap, ArcSwapOption};
use kgents_classifier_training::{Progress, Report};
use kgents_directory::Directory;
use kgents_engine::Router;
use kgents_registry::Registry;
use kgents_routing::model::{ModelSource, Overrides, TrainedModel};
use kgents_storage_api::Documents;
use kgents_types::{Failure, FeedbackDraft};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Trains in the background. Dropping it cancels a training in progress, and joins the thread.
pub struct Trainer {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

/// The state shared with the training thread.
pub(super) struct Shared {
    pub(super) registry: Arc<Registry>,
    feedback: Feedback,
    pub(super) router: Router,
    pub(super) debouncer: Arc<Debouncer>,
    /// Operators' example files. The lock is held across every change to them or to the feedback,
    /// until the overrides are updated, so that updates apply in order.
    example_files: Mutex<Arc<[ExampleFile]>>,
    pub(super) trained_model: ArcSwapOption<TrainedModel>,
    pub(super) rejections: ArcSwap<Overrides>,
    search_examples: SearchExamples,
    /// The directory revision that the overrides were built for; `u64::MAX` at first, and after a failure.
    overrides_revision: AtomicU64,
    pub(super) status: Mutex<TrainingStatus>,
    /// Digest of the example files and the feedback.
    inputs_digest: ArcSwap<[u8; 32]>,
    /// The number of changes that training has processed.
    changes_seen: AtomicU64,
    /// How often the feedback or the operators' files have changed.
    given_changes: AtomicU64,
    /// The value of `given_changes` + 1 at the last requested and the last completed
    /// [`Trainer::retrain`]. A repeated call therefore waits for the same training.
    retrain_requested: AtomicU64,
    retrain_done: AtomicU64,
    /// Whether the mesh has had only its built-in agents, and their training has not ended.
    is_deferred: AtomicBool,
    /// Whether something has read the model, which starts a deferred training.
    is_needed: AtomicBool,
    /// Whether [`Trainer::begin`] was called.
    has_begun: AtomicBool,
    /// Ends the training in progress.
    is_cancelled: AtomicBool,
    /// `None` for a trainer without a thread.
    stored: Option<StoredModel>,
    /// Describes the model that was restored, until the training thread takes over.
    restored: Mutex<Option<Header>>,
}

impl Trainer {
    /// Starts the training thread. It idles until [`Trainer::begin`], and stores its models in `documents`.
    ///
    /// # Errors
    /// When the thread cannot be spawned.
    pub fn start(
        registry: Arc<Registry>,
        feedback: Feedback,
        router: Router,
        documents: &Documents,
    ) -> std::io::Result<Self> {
        let mut trainer = Self::new(registry, feedback, router, Some(StoredModel::of(documents)));
        let shared = Arc::clone(&trainer.shared);
        shared.is_deferred.store(true, Ordering::Relaxed);
        let thread = std::thread::Builder::new()
            .name("trainer".to_owned())
            .spawn(move || run::run(&shared))?;
        trainer.thread = Some(thread);
        Ok(trainer)
    }

    /// Triggers the first training. Call it once all cards are registered, so that they are trained
    /// together. The stored model and feedback are active when it returns. Blocks.
    pub fn begin(&self) {
        self.shared.restore();
        self.shared.has_begun.store(true, Ordering::Release);
        self.shared.changed(&self.shared.example_files.lock());
    }

    /// Cancels a training in progress, and starts no other. The active model goes on serving.
    pub fn stop(&self) {
        self.shared.debouncer.stop();
    }

    /// Creates a trainer without a thread: it accepts feedback but never trains, so the search
    /// decides alone.
    pub fn idle(registry: Arc<Registry>, feedback: Feedback, router: Router) -> Self {
        Self::new(registry, feedback, router, None)
    }

    fn new(
        registry: Arc<Registry>,
        feedback: Feedback,
        router: Router,
        stored: Option<StoredModel>,
    ) -> Self {
        let debouncer = Arc::new(Debouncer::default());
        let notifier = Arc::clone(&debouncer);
        registry.on_change(Box::new(move || notifier.notify()));
        let shared = Arc::new(Shared {
            registry,
            feedback,
            router,
            debouncer,
            example_files: Mutex::new(Arc::new([])),
            trained_model: ArcSwapOption::empty(),
            rejections: ArcSwap::default(),
            search_examples: SearchExamples::default(),
            overrides_revision: AtomicU64::new(u64::MAX),
            status: Mutex::default(),
            inputs_digest: ArcSwap::default(),
            changes_seen: AtomicU64::new(0),
            given_changes: AtomicU64::new(0),
            retrain_requested: AtomicU64::new(0),
            retrain_done: AtomicU64::new(0),
            is_deferred: AtomicBool::new(false),
            is_needed: AtomicBool::new(false),
            has_begun: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
            stored,
            restored: Mutex::default(),
        });
        Self {
            shared,
            thread: None,
        }
    }

    /// Creates a trainer that serves a model trained elsewhere, and never trains.
    pub fn with(
        registry: Arc<Registry>,
        feedback: Feedback,
        router: Router,
        trained_model: TrainedModel,
    ) -> Self {
        let trainer = Self::idle(registry, feedback, router);
        trainer
            .shared
            .trained_model
            .store(Some(Arc::new(trained_model)));
        trainer
    }

    /// Sets the overrides directly, so that a trial without a training thread routes as the mesh does.
    pub fn reject(&self, rejections: Overrides) {
        self.shared.rejections.store(Arc::new(rejections));
    }

    /// Returns the router that judges the examples.
    pub fn router(&self) -> &Router {
        &self.shared.router
    }

    /// Returns the training status.
    pub fn training_status(&self) -> TrainingStatus {
        self.shared.status.lock().clone()
    }

    /// Returns the active model. Unlike [`ModelSource::trained_model`], it starts no deferred training.
    pub fn active_model(&self) -> Option<Arc<TrainedModel>> {
        self.shared.trained_model.load_full()
    }

    /// Schedules the first training, if it was deferred.
    pub fn need_model(&self) {
        self.shared.need_model();
    }

    /// Returns the active model's training report.
    pub fn report(&self) -> Option<Report> {
        Some(self.trained_model()?.model.report.clone())
    }

    /// Replaces the operators' example files. Blocks.
    pub fn set_example_files(&self, files: Vec<ExampleFile>) {
        let mut example_files = self.shared.example_files.lock();
        if **example_files != *files {
            *example_files = files.into();
            self.shared.changed(&example_files);
        }
    }

    /// Has a new router select the examples again, and schedules a training. Blocks.
    pub fn router_switched(&self) {
        self.shared.changed(&self.shared.example_files.lock());
    }

    /// Returns the operators' current example files.
    pub fn example_files(&self) -> Arc<[ExampleFile]> {
        Arc::clone(&self.shared.example_files.lock())
    }

    /// Remembers a decision, so that feedback can refer to it.
    pub fn decided(&self, event: &str, decided: Decided) {
        self.shared.feedback.decided(event, decided);
    }

    /// Stores feedback and schedules a training. Blocks.
    ///
    /// # Errors
    /// See [`Feedback::give`].
    pub fn give(
        &self,
        context: &FeedbackContext<'_>,
        draft: FeedbackDraft,
    ) -> Result<FeedbackEntry, Failure> {
        let directory = self.shared.registry.directory();
        let has_skill = |agent: &str, skill: &str| {
            let agent = directory.agent(agent);
            agent.is_some_and(|agent| agent.card.skills.iter().any(|own| own.id == skill))
        };
        let example_files = self.shared.example_files.lock();
        let given = self.shared.feedback.give(context, draft, has_skill)?;
        self.shared.changed(&example_files);
        Ok(given)
    }

    /// Deletes feedback and a stored model that was trained on it, and schedules a training. Blocks.
    ///
    /// # Errors
    /// See [`Feedback::undo`].
    pub fn undo(&self, id: &str) -> Result<FeedbackEntry, Failure> {
        let example_files = self.shared.example_files.lock();
        let removed = self.shared.feedback.undo(id)?;
        self.shared.changed(&example_files);
        drop(example_files);
        self.shared.purge_stored().map(|()| removed)
    }

    /// Erases an author's feedback, as [`Trainer::undo`] deletes one entry. Blocks.
    ///
    /// # Errors
    /// See [`Feedback::erase`].
    pub fn erase(
        &self,
        author: &str,
        events: &std::collections::HashSet<String>,
    ) -> Result<usize, Failure> {
        let example_files = self.shared.example_files.lock();
        let count = self.shared.feedback.erase(author, events)?;
        if count > 0 {
            self.shared.changed(&example_files);
        }
        drop(example_files);
        // Also without a deletion, since this may repeat an erasure that failed here.
        self.shared.purge_stored().map(|()| count)
    }

    /// Replaces the model with one trained from scratch, even if that is worse, because an
    /// incremental update keeps traces of deleted examples. Blocks until done, or returns false
    /// after `limit` while the training continues.
    pub fn retrain(&self, limit: Duration) -> bool {
        let shared = &self.shared;
        let began = Instant::now();
        let generation = shared.given_changes.load(Ordering::Acquire) + 1;
        if shared
            .retrain_requested
            .fetch_max(generation, Ordering::AcqRel)
            < generation
        {
            shared.debouncer.notify();
        }
        while self
            .thread
            .as_ref()
            .is_some_and(|thread| !thread.is_finished())
            && shared.retrain_done.load(Ordering::Acquire) < generation
        {
            if began.elapsed() > limit {
                return false;
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        if self.thread.is_some() && shared.retrain_done.load(Ordering::Acquire) < generation {
            // Training has stopped.
            shared.trained_model.store(None);
        }
        true
    }

    /// All feedback, oldest first.
    pub fn feedback(&self) -> Vec<FeedbackEntry> {
        self.shared.feedback.all()
    }
}

impl Drop for Trainer {
    fn drop(&mut self) {
        self.stop();
        if let Some(thread) = self.thread.take() {
            // A panic on the training thread has already been logged.
            let _ = thread.join();
        }
    }
}

impl Shared {
    /// Returns a consistent snapshot of the training inputs.
    pub(super) fn inputs(&self) -> (Arc<Directory>, Arc<[ExampleFile]>, Vec<FeedbackEntry>) {
        let example_files = self.example_files.lock();
        let directory = self.registry.directory();
        if self.overrides_revision.load(Ordering::Relaxed) != directory.revision {
            self.refresh_overrides(&directory, &example_files);
        }
        (directory, Arc::clone(&example_files), self.feedback.all())
    }

    fn has_only_built_in_cards(&self) -> bool {
        let (directory, example_files, feedback) = self.inputs();
        let is_built_in = directory.agents().all(|agent| agent.is_builtin());
        is_built_in && example_files.is_empty() && feedback.is_empty()
    }

    /// Whether [`Trainer::retrain`] waits for a training.
    fn is_awaited(&self) -> bool {
        self.retrain_requested.load(Ordering::Acquire) > self.retrain_done.load(Ordering::Acquire)
    }

    /// Schedules the first training, if it was deferred.
    fn need_model(&self) {
        if self.is_deferred.load(Ordering::Relaxed) && !self.is_needed.swap(true, Ordering::Relaxed)
        {
            self.debouncer.notify();
        }
    }

    /// Applies changed files or feedback to the overrides and the search at once, and schedules a training.
    fn changed(&self, example_files: &[ExampleFile]) {
        self.given_changes.fetch_add(1, Ordering::AcqRel);
        // Notify first, so that a reader of the new digest also sees that a training is pending.
        self.debouncer.notify();
        self.refresh_overrides(&self.registry.directory(), example_files);
    }

    /// Rebuilds the overrides, their digest and the search's examples. The caller holds the
    /// `example_files` lock.
    fn refresh_overrides(&self, directory: &Directory, example_files: &[ExampleFile]) {
        let given = self.feedback.all();
        self.inputs_digest
            .store(Arc::new(feedback_digest(example_files, &given)));
        let counted = rejections(&self.router, directory, example_files, &given);
        let is_counted = counted.is_ok();
        let rejections = Arc::new(counted.unwrap_or_else(|error| {
            tracing::error!(code = error.code(), %error, "cannot count feedback; retrying before the next training");
            still_rejected(&self.rejections.load(), example_files, &given)
        }));
        self.rejections.store(Arc::clone(&rejections));
        let search = &self.search_examples;
        let registry = &self.registry;
        let revision = match search.apply(
            &self.router,
            registry,
            example_files,
            &given,
            &rejections,
        ) {
            Ok(_) if !is_counted => u64::MAX,
            // The revision that the examples have caused needs no refresh.
            Ok(is_changed) => directory.revision + u64::from(is_changed),
            Err(error) => {
                tracing::error!(%error, "cannot index examples; retrying before the next training");
                u64::MAX
            }
        };
        self.overrides_revision.store(revision, Ordering::Relaxed);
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
    /// `None` until a model is restored or trained, and while there are too many routes.
    fn trained_model(&self) -> Option<Arc<TrainedModel>> {
        self.shared.need_model();
        self.shared.trained_model.load_full()
    }

    /// Overrides apply at once, whatever happens to the model.
    fn rejections(&self) -> Arc<Overrides> {
        self.shared.rejections.load_full()
    }

    fn feedback_digest(&self) -> Arc<[u8; 32]> {
        self.shared.inputs_digest.load_full()
    }

    fn is_deferred(&self) -> bool {
        self.shared.is_deferred.load(Ordering::Relaxed) && self.trained_model().is_none()
    }

    fn is_settled(&self) -> bool {
        self.shared.need_model();
        self.shared.changes_seen.load(Ordering::Acquire) == self.shared.debouncer.changes()
    }
}
