//! Stores callers' feedback on routing decisions: right or wrong, and the correct agent.
//!
//! Feedback keeps the request text and its author until it is deleted, because training needs
//! the text. Without feedback, the text of recent decisions is held only in memory, and only
//! the original caller can refer to it.

use kgents_records::store;
use kgents_records::store::Store;
use kgents_search::words::normalise;
use kgents_types::{Failure, FailureKind, FeedbackDraft, Verdict};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;

/// Number of recent decisions whose text is kept in memory.
pub const DECISIONS_MAX: usize = 4_096;
/// Maximum length in bytes of a recent question or a feedback text. An example is a sentence or two.
pub const TEXT_BYTES_MAX: usize = kgents_routing::examples::TEXT_BYTES_MAX;
/// Maximum number of feedback entries in total.
pub const FEEDBACK_MAX: usize = 20_000;
/// Maximum number of feedback entries per author.
pub const FEEDBACK_OF_ONE_MAX: usize = 5_000;

/// Stored feedback on a routing decision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schemars(rename = "Feedback")]
pub struct FeedbackEntry {
    /// ID of the audit event that recorded the feedback. Use it to delete the feedback.
    pub id: String,
    /// ID of the decision's audit event.
    pub decision: String,
    /// SPIFFE ID of the author; empty for the anonymous caller.
    pub who: String,
    /// Submission time, in milliseconds since the Unix epoch.
    pub when_ms: u64,
    /// Whether the decision was right or wrong.
    pub verdict: Verdict,
    /// The agent that was chosen; absent if none was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
    /// The agent that should have been chosen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub should_be: Option<String>,
    /// ID of the skill that should handle the request, if given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skill: Option<String>,
    /// The request text. Deleting another caller's feedback without `audit` returns an empty
    /// `text`, `who` and `decision`.
    pub text: String,
}

/// Feedback on routing decisions.
#[derive(Debug, Serialize, JsonSchema)]
pub struct FeedbackList {
    /// Oldest first.
    pub feedback: Vec<FeedbackEntry>,
    /// Whether other callers' feedback is left out, because the caller lacks `audit`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub withheld: bool,
}

impl FeedbackEntry {
    /// Whether the caller with this SPIFFE ID wrote it. Anonymous callers cannot be told apart, so
    /// none of them did.
    pub fn is_by(&self, caller: &str) -> bool {
        !caller.is_empty() && self.who == caller
    }

    /// Empties the question, the author and the decision, for a caller who may not read them.
    #[must_use]
    pub fn redacted(self) -> Self {
        Self {
            decision: String::new(),
            who: String::new(),
            text: String::new(),
            ..self
        }
    }

    /// Returns the right agent for the request, if the feedback names one.
    pub fn correct_agent(&self) -> Option<&str> {
        match self.verdict {
            Verdict::Right => self.agent.as_deref(),
            Verdict::Wrong => self.should_be.as_deref(),
        }
    }
}

/// The author and time of new feedback.
#[derive(Clone, Debug)]
pub struct FeedbackContext<'a> {
    /// Name of the audit event.
    pub id: &'a str,
    /// SPIFFE id of the caller.
    pub who: &'a str,
    /// Milliseconds since the epoch.
    pub now_ms: u64,
}

/// A recent routing decision that feedback can refer to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decided {
    /// The question.
    pub text: String,
    /// The chosen agent.
    pub agent: Option<String>,
    /// SPIFFE id of the caller.
    pub caller: String,
}

/// The feedback store, and the texts of recent decisions.
pub struct Feedback {
    store: Arc<Store>,
    /// Entries by id. For each author, text and agent the last two are kept, and the latest applies.
    /// INVARIANT: changed only under this lock, and only after the store was updated.
    given: Mutex<BTreeMap<String, FeedbackEntry>>,
    decisions: Mutex<RecentDecisions>,
}

/// INVARIANT: `order` has the names of `decisions`, oldest first.
#[derive(Default)]
struct RecentDecisions {
    decisions: HashMap<String, Decided>,
    order: VecDeque<String>,
}

impl Feedback {
    /// Loads the stored feedback. An unreadable entry is skipped with a warning, but not deleted.
    ///
    /// # Errors
    /// When the store fails.
    pub fn open(store: Arc<Store>) -> Result<Self, store::Error> {
        let mut given = BTreeMap::new();
        for (id, bytes) in store.feedback()? {
            match serde_json::from_slice::<FeedbackEntry>(&bytes) {
                Ok(row) => drop(given.insert(id, row)),
                Err(error) => tracing::warn!(id, %error, "skipping unreadable stored feedback"),
            }
        }
        Ok(Self {
            store,
            given: Mutex::new(given),
            decisions: Mutex::default(),
        })
    }

    /// Remembers a decision under the name of its audit event.
    pub fn decided(&self, event: &str, decided: Decided) {
        if decided.text.len() > TEXT_BYTES_MAX {
            return;
        }
        let mut latest = self.decisions.lock();
        if latest.decisions.insert(event.to_owned(), decided).is_none() {
            latest.order.push_back(event.to_owned());
        }
        if latest.order.len() > DECISIONS_MAX
            && let Some(oldest) = latest.order.pop_front()
        {
            latest.decisions.remove(&oldest);
        }
    }

    /// Stores feedback durably. Blocks. It supersedes the caller's earlier feedback on the same text
    /// and agent, until it is undone. `has_skill(agent, skill)` validates the `skill` field.
    ///
    /// # Errors
    /// `InvalidParams`, naming the field; `Refused` at a limit; `Unavailable` when the store fails.
    /// Nothing is changed then.
    pub fn give(
        &self,
        context: &FeedbackContext<'_>,
        draft: FeedbackDraft,
        has_skill: impl Fn(&str, &str) -> bool,
    ) -> Result<FeedbackEntry, Failure> {
        let fresh = self.complete(context, draft)?;
        if let Some((agent, skill)) = fresh.correct_agent().zip(fresh.skill.as_deref())
            && !has_skill(agent, skill)
        {
            let message = format!("`skill`: `{agent}` has no skill `{}`", truncated(skill));
            return Err(invalid(&message).hint("use one of the agent's skill ids, or omit `skill`"));
        }
        let mut given = self.given.lock();
        let normalised = normalise(&fresh.text);
        let same = |old: &&FeedbackEntry| {
            old.who == fresh.who && old.agent == fresh.agent && normalise(&old.text) == normalised
        };
        let mut replaced: Vec<&FeedbackEntry> = given.values().filter(same).collect();
        if replaced.is_empty() {
            let by_author = given.values().filter(|old| old.who == fresh.who).count();
            if given.len() >= FEEDBACK_MAX || by_author >= FEEDBACK_OF_ONE_MAX {
                return Err(limit_reached());
            }
        }
        replaced.sort_by_key(|old| (old.when_ms, old.id.as_str()));
        replaced.pop();
        let replaced: Vec<String> = replaced.iter().map(|old| old.id.clone()).collect();
        let row = serde_json::to_vec(&fresh).unwrap_or_default();
        let mut changes: Vec<(&str, Option<&[u8]>)> =
            replaced.iter().map(|id| (id.as_str(), None)).collect();
        changes.push((&fresh.id, Some(&row)));
        self.store.change_feedback(&changes).map_err(unavailable)?;
        for id in &replaced {
            given.remove(id);
        }
        given.insert(fresh.id.clone(), fresh.clone());
        Ok(fresh)
    }

    /// Deletes feedback durably, so that the entry it superseded applies again. Blocks.
    ///
    /// # Errors
    /// `InvalidParams` for an unknown id, `Unavailable` when the store fails.
    pub fn undo(&self, id: &str) -> Result<FeedbackEntry, Failure> {
        let mut given = self.given.lock();
        let Some(removed) = given.get(id).cloned() else {
            return Err(none(id));
        };
        let change = [(id, None)];
        self.store.change_feedback(&change).map_err(unavailable)?;
        given.remove(id);
        Ok(removed)
    }

    /// Deletes the feedback and recent questions of `author` (unless empty) and of these audit events.
    /// Returns the number of feedback entries deleted. Blocks.
    ///
    /// # Errors
    /// `Unavailable` when the store fails.
    pub fn erase(&self, author: &str, events: &HashSet<String>) -> Result<usize, Failure> {
        // The anonymous caller's name is empty too.
        let is_author = |who: &str| !author.is_empty() && who == author;
        {
            let RecentDecisions { decisions, order } = &mut *self.decisions.lock();
            decisions
                .retain(|event, decided| !is_author(&decided.caller) && !events.contains(event));
            order.retain(|event| decisions.contains_key(event));
        }
        let is_erased = |entry: &FeedbackEntry| {
            is_author(&entry.who) || events.contains(&entry.id) || events.contains(&entry.decision)
        };
        let mut given = self.given.lock();
        let changes: Vec<_> = given
            .values()
            .filter(|entry| is_erased(entry))
            .map(|entry| (entry.id.as_str(), None))
            .collect();
        self.store.change_feedback(&changes).map_err(unavailable)?;
        let count = changes.len();
        given.retain(|_, entry| !is_erased(entry));
        Ok(count)
    }

    /// Returns all feedback that is not superseded, oldest first.
    pub fn all(&self) -> Vec<FeedbackEntry> {
        let mut all: Vec<FeedbackEntry> = self.given.lock().values().cloned().collect();
        all.sort_by(|a, b| (b.when_ms, &b.id).cmp(&(a.when_ms, &a.id)));
        let mut seen = HashSet::new();
        all.retain(|given| {
            let normalised = normalise(&given.text);
            seen.insert((given.who.clone(), given.agent.clone(), normalised))
        });
        all.reverse();
        all
    }

    /// Validates a draft, and completes it from the remembered decision.
    fn complete(
        &self,
        context: &FeedbackContext<'_>,
        draft: FeedbackDraft,
    ) -> Result<FeedbackEntry, Failure> {
        if draft.verdict == Verdict::Right && draft.should_be.is_some() {
            return Err(
                invalid("`shouldBe` cannot be combined with the verdict `right`")
                    .hint("use the verdict `wrong` to name the agent that should have answered"),
            );
        }
        let known = self.recent_decision(context.who, &draft.decision);
        let text = text(known.as_ref(), draft.text)?;
        let agent = match (known.map(|known| known.agent), draft.agent) {
            (Some(chosen), Some(supplied)) if chosen.as_ref() != Some(&supplied) => {
                let chosen = chosen.as_deref().unwrap_or("no agent");
                let message = format!(
                    "`agent`: the decision chose {chosen}, not `{}`",
                    truncated(&supplied)
                );
                return Err(invalid(&message));
            }
            (Some(chosen), _) => chosen,
            (None, supplied) => supplied,
        };
        match draft.verdict {
            Verdict::Right if agent.is_none() => {
                return Err(invalid(
                    "`agent` is required: the agent chosen by this decision is unknown",
                )
                .hint(
                    "set `agent` to the agent that answered, or use the verdict `wrong` \
                             with `shouldBe`",
                ));
            }
            Verdict::Wrong if agent.is_none() && draft.should_be.is_none() => {
                return Err(invalid("`agent` or `shouldBe` is required")
                    .hint("set `agent` to the wrong agent, or `shouldBe` to the correct one"));
            }
            Verdict::Wrong if agent.is_some() && agent == draft.should_be => {
                let message = "`shouldBe` names the chosen agent or one of its predecessors";
                return Err(invalid(message).hint("use the verdict `right`"));
            }
            _ => {}
        }
        Ok(FeedbackEntry {
            id: context.id.to_owned(),
            decision: draft.decision,
            who: context.who.to_owned(),
            when_ms: context.now_ms,
            verdict: draft.verdict,
            agent,
            should_be: draft.should_be,
            skill: draft.skill,
            text,
        })
    }

    fn recent_decision(&self, who: &str, decision: &str) -> Option<Decided> {
        let latest = self.decisions.lock();
        let known = latest.decisions.get(decision);
        known.filter(|known| known.caller == who).cloned()
    }
}

/// Returns the error for an unknown feedback id.
pub fn none(id: &str) -> Failure {
    let message = format!("`id`: feedback `{}` not found", truncated(id));
    Failure::new(FailureKind::InvalidParams, message).hint(
        "use the id returned when the feedback was submitted, or list ids with GET \
                 /v1/router/feedback",
    )
}

/// Returns the request text: the remembered one, or else the caller's. If both exist they must match.
fn text(known: Option<&Decided>, supplied: Option<String>) -> Result<String, Failure> {
    let text = match (known, supplied) {
        (Some(known), Some(supplied)) if normalise(&known.text) != normalise(&supplied) => {
            return Err(
                invalid("`text` does not match the request of this decision")
                    .hint("omit `text`: the request is still cached"),
            );
        }
        (Some(known), _) => known.text.clone(),
        (None, Some(supplied)) => supplied,
        (None, None) => {
            return Err(invalid(
                "`decision`: its request is not cached, or belongs to another caller",
            )
            .hint("pass the request in `text`, or with --text"));
        }
    };
    let text = text.trim();
    if text.len() > TEXT_BYTES_MAX {
        let message = format!("`text` exceeds {TEXT_BYTES_MAX} bytes");
        return Err(invalid(&message).hint("shorten it to one or two sentences"));
    }
    if normalise(text).is_empty() {
        return Err(invalid("`text` contains no words").hint("pass the text of the request"));
    }
    Ok(text.to_owned())
}

fn invalid(message: &str) -> Failure {
    Failure::new(FailureKind::InvalidParams, message)
}

/// Truncates user input for an error message.
fn truncated(text: &str) -> String {
    text.chars().take(64).collect()
}

fn limit_reached() -> Failure {
    let message = format!(
        "feedback limit reached ({FEEDBACK_OF_ONE_MAX} entries per author, {FEEDBACK_MAX} in \
         total)"
    );
    Failure::new(FailureKind::Refused, message)
        .hint("delete some feedback, or move the examples to routing/*.yaml in the mesh folder")
}

fn unavailable(error: store::Error) -> Failure {
    tracing::error!(
        code = error.code(),
        error = &error as &dyn std::error::Error,
        "cannot store feedback"
    );
    Failure::new(FailureKind::Unavailable, "cannot store the feedback")
        .hint("check the disk that holds the data folder: kgents check")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn open(dir: &tempfile::TempDir) -> Feedback {
        let store = Store::open(&dir.path().join("state.redb")).unwrap();
        Feedback::open(Arc::new(store)).unwrap()
    }

    fn draft(decision: &str, verdict: Verdict) -> FeedbackDraft {
        FeedbackDraft {
            decision: decision.into(),
            verdict,
            should_be: None,
            skill: None,
            text: None,
            agent: None,
        }
    }

    fn decision(text: &str, agent: Option<&str>) -> Decided {
        Decided {
            text: text.into(),
            agent: agent.map(str::to_owned),
            caller: "ada".into(),
        }
    }

    fn give(feedback: &Feedback, id: &str, draft: FeedbackDraft) -> Result<FeedbackEntry, Failure> {
        let context = FeedbackContext {
            id,
            who: "ada",
            now_ms: 7,
        };
        feedback.give(&context, draft, |_, skill| skill == "plan")
    }

    /// Returns the error message for invalid feedback.
    fn refused(feedback: &Feedback, draft: FeedbackDraft) -> String {
        let failure = give(feedback, "f", draft).unwrap_err();
        assert_eq!(failure.kind, FailureKind::InvalidParams);
        assert!(
            failure.hint.is_some() || failure.message.contains("chose"),
            "{failure:?}"
        );
        failure.message
    }

    #[test]
    fn feedback_on_a_recent_decision_needs_no_text_and_is_durable() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        feedback.decided("d1", decision("Fold a boat", Some("planner")));
        let wrong = FeedbackDraft {
            should_be: Some("paper".into()),
            ..draft("d1", Verdict::Wrong)
        };
        let given = give(&feedback, "f1", wrong).unwrap();
        assert_eq!(
            (&*given.text, given.agent.as_deref()),
            ("Fold a boat", Some("planner"))
        );
        assert_eq!((given.when_ms, given.correct_agent()), (7, Some("paper")));
        drop(feedback);
        assert_eq!(open(&dir).all(), [given]);
    }

    #[test]
    fn undone_feedback_stays_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        feedback.decided("d1", decision("Fold a boat", Some("planner")));
        let given = give(&feedback, "f1", draft("d1", Verdict::Right)).unwrap();
        assert_eq!(feedback.undo("f1").unwrap(), given);
        let none = feedback.undo("f1").unwrap_err();
        assert!(none.message.starts_with("`id`"), "{none:?}");
        drop(feedback);
        assert!(open(&dir).all().is_empty());
    }

    #[test]
    fn later_feedback_on_the_same_text_and_agent_supersedes() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        feedback.decided("d1", decision("Fold a boat", Some("planner")));
        feedback.decided("d2", decision("fold a boat!", Some("planner")));
        give(&feedback, "f1", draft("d1", Verdict::Right)).unwrap();
        give(&feedback, "f2", draft("d2", Verdict::Wrong)).unwrap();
        let all = feedback.all();
        assert_eq!(all.len(), 1);
        assert_eq!((&*all[0].id, all[0].verdict), ("f2", Verdict::Wrong));
    }

    #[test]
    fn undo_restores_the_superseded_feedback() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        feedback.decided("d1", decision("Fold a boat", Some("planner")));
        for (id, verdict) in [
            ("f1", Verdict::Right),
            ("f2", Verdict::Wrong),
            ("f3", Verdict::Right),
        ] {
            give(&feedback, id, draft("d1", verdict)).unwrap();
        }
        drop(feedback);
        let feedback = open(&dir);
        feedback.undo("f3").unwrap();
        let all = feedback.all();
        assert_eq!(all.len(), 1);
        assert_eq!((&*all[0].id, all[0].verdict), ("f2", Verdict::Wrong));
        feedback.undo("f2").unwrap();
        assert!(feedback.all().is_empty(), "only the last two are kept");
    }

    #[test]
    fn another_callers_decision_is_unknown() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        let theirs = Decided {
            caller: "eve".into(),
            ..decision("a secret", Some("planner"))
        };
        feedback.decided("d1", theirs);
        let unknown = refused(&feedback, draft("d0", Verdict::Right));
        assert_eq!(refused(&feedback, draft("d1", Verdict::Right)), unknown);
    }

    #[test]
    fn invalid_feedback_is_refused_by_field() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        feedback.decided("d1", decision("Fold a boat", Some("planner")));
        let read = |decision: &str, verdict: &str, more: Value| -> FeedbackDraft {
            let mut draft = more;
            draft["decision"] = json!(decision);
            draft["verdict"] = json!(verdict);
            serde_json::from_value(draft).unwrap()
        };
        let long = "x".repeat(TEXT_BYTES_MAX + 1);
        for (decision, verdict, more, field) in [
            ("d1", "right", json!({"shouldBe": "a"}), "`shouldBe`"),
            ("d1", "right", json!({"text": "Fold a hat"}), "`text`"),
            ("d1", "right", json!({"agent": "other"}), "`agent`"),
            ("d1", "right", json!({"skill": "fly"}), "`skill`"),
            ("d0", "right", json!({"text": "x"}), "`agent`"),
            ("d0", "wrong", json!({"text": "x"}), "`agent` or `shouldBe`"),
            ("d0", "wrong", json!({"text": "?!", "agent": "a"}), "`text`"),
            ("d0", "wrong", json!({"text": long, "agent": "a"}), "`text`"),
            ("d1", "wrong", json!({"shouldBe": "planner"}), "`shouldBe`"),
        ] {
            let message = refused(&feedback, read(decision, verdict, more));
            assert!(message.starts_with(field), "{message}");
        }
        let fits = json!({"skill": "plan", "text": "FOLD a boat"});
        assert!(give(&feedback, "f", read("d1", "right", fits)).is_ok());
    }

    #[test]
    fn feedback_can_correct_a_decision_without_an_agent() {
        let dir = tempfile::tempdir().unwrap();
        let feedback = open(&dir);
        feedback.decided("d1", decision("Fold a boat", None));
        let wrong = FeedbackDraft {
            should_be: Some("paper".into()),
            ..draft("d1", Verdict::Wrong)
        };
        assert_eq!(give(&feedback, "f", wrong).unwrap().agent, None);
    }

    #[test]
    fn only_the_latest_decisions_are_remembered() {
        let feedback = open(&tempfile::tempdir().unwrap());
        for n in 0..=DECISIONS_MAX {
            feedback.decided(&format!("d{n}"), decision("Fold a boat", Some("planner")));
        }
        assert_eq!(feedback.decisions.lock().decisions.len(), DECISIONS_MAX);
        assert!(feedback.recent_decision("ada", "d0").is_none());
        assert!(feedback.recent_decision("ada", "d1").is_some());
    }
}
