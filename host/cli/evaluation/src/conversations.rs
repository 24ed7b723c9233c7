//! Plays labelled conversations turn by turn, and counts where the turns go.

use std::collections::HashMap;

use kgents_engine::deciders::router::{Decision, Memory};
use kgents_types::{Payload, ResultMetadata};
use serde::Serialize;
use serde_json::json;

use crate::clock::Times;
use crate::error::Error;
use crate::lines::Labelled;
use crate::trial::{Question, Trial};

/// Where the turns of conversations went, at the default threshold.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Conversations {
    /// The number of conversations.
    pub count: usize,
    /// All turns.
    pub all: Turns,
    /// The first turn of each conversation.
    pub opening: Turns,
    /// Turns that share a right agent with the turn before.
    pub follow_up: Turns,
    /// The other turns.
    pub new_subject: Turns,
}

/// Counts of turns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Turns {
    /// All of them.
    pub turns: usize,
    /// Those that reached a right agent, or no agent if none is right.
    pub right: usize,
    /// Those that reached another agent.
    pub wrong: usize,
    /// Those that reached no agent although one is right.
    pub refused: usize,
}

/// A conversation so far.
struct Played<'a> {
    last: &'a Labelled,
    holder: Option<String>,
    has_asked: bool,
    memory: Option<Memory>,
}

/// Plays the turns of any number of conversations, which may be interleaved.
#[derive(Default)]
pub(crate) struct Player<'a> {
    conversations: HashMap<&'a str, Played<'a>>,
    opening: Turns,
    follow_up: Turns,
    new_subject: Turns,
    all: Turns,
}

impl<'a> Player<'a> {
    /// Routes the next turn of the conversation `id`. Only a right agent gives the line's reply.
    pub(crate) fn play(
        &mut self,
        trial: &Trial,
        id: &'a str,
        line: &'a Labelled,
    ) -> Result<(Decision, Times), Error> {
        let before = self.conversations.remove(id);
        let (decision, times, memory) = trial.decide_turn(Question {
            text: &line.query,
            has_context: true,
            holder: before.as_ref().and_then(|played| played.holder.as_deref()),
            has_asked: before.as_ref().is_some_and(|played| played.has_asked),
            memory: before.as_ref().and_then(|played| played.memory.as_ref()),
            rule: None,
        })?;
        let is_right = match &decision.agent {
            Some(agent) => line.routes().any(|route| route == agent),
            None => line.route.is_none(),
        };
        let is_shared = |last: &Labelled| {
            last.routes()
                .any(|one| line.routes().any(|other| one == other))
        };
        let kind = match &before {
            None => &mut self.opening,
            Some(played) if is_shared(played.last) => &mut self.follow_up,
            Some(_) => &mut self.new_subject,
        };
        for turns in [kind, &mut self.all] {
            turns.turns += 1;
            match (is_right, &decision.agent) {
                (true, _) => turns.right += 1,
                (false, Some(_)) => turns.wrong += 1,
                (false, None) => turns.refused += 1,
            }
        }
        let played = Played {
            last: line,
            holder: decision
                .agent
                .clone()
                .or(before.and_then(|played| played.holder)),
            has_asked: is_right && line.reply.as_deref().is_some_and(asks),
            memory,
        };
        self.conversations.insert(id, played);
        Ok((decision, times))
    }

    /// Returns `None` if no turn was played.
    pub(crate) fn finish(self) -> Option<Conversations> {
        (self.all.turns > 0).then_some(Conversations {
            count: self.conversations.len(),
            all: self.all,
            opening: self.opening,
            follow_up: self.follow_up,
            new_subject: self.new_subject,
        })
    }
}

/// Whether the mesh would take this reply of an agent for a question.
fn asks(reply: &str) -> bool {
    let message = json!({ "message": { "parts": [{ "text": reply }] } });
    let message = Payload::of(&message);
    ResultMetadata::of(&message).asks(&message)
}
