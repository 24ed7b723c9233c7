//! Recognizes questions about the mesh itself, such as "who called notes?".
//!
//! The classifier takes an agent's name for its topic, and more examples on the built-in cards would
//! take probability from every other agent. So these questions are matched by vocabulary: all their
//! words belong to one topic, except for the names. A task has other words, and never matches.

use crate::builtin::{LIBRARY, is_in, vocabulary::tokens};

/// A longer text is no such question.
const WORDS_MAX: usize = 16;

// Word lists are separated by spaces.
const FILLER: &str = "is are was were has have had does do did been be the a an any all of to by \
    for on in at with there me us show list tell please s mesh kgents agent server mcp user";
const TIME: &str = "today yesterday recently lately now currently still so far this last past \
    hour day week month latest recent right since";
/// After one of these, a word is an ordinary noun ("the weather"), unless [`KIND`] follows.
const DETERMINER: &str = "a an the any all this";
const KIND: &str = "agent server mcp user";
const NOT_A_NAME: &str = "who what which why how you we it he she they my our your that";
const REFUSED: &str = "denied refused rejected blocked";
const UNSUCCESSFUL: &str = "denied refused rejected blocked denials errors failures failed fail";
const CALLS: &str = "call calls request requests";

/// The names in a question, in their order.
#[derive(Clone, Copy)]
enum Names {
    None,
    Agent,
    /// Any word, since the router knows no users.
    Caller,
    CallerAndAgent,
}

struct Topic {
    /// The built-in agent that answers.
    agent: &'static str,
    /// The question needs a word from each of these lists.
    required: &'static [&'static str],
    /// Further lists of words that it may have, besides [`FILLER`].
    optional: &'static [&'static str],
    names: &'static [Names],
}

const TOPICS: &[Topic] = &[
    Topic {
        agent: LIBRARY,
        required: &["tools skills functions capabilities"],
        optional: &["what which how many offer offers provide provides expose available"],
        names: &[Names::Agent],
    },
    Topic {
        agent: LIBRARY,
        required: &["what", "can does", "do offer"],
        optional: &[],
        names: &[Names::Agent],
    },
    Topic {
        agent: LIBRARY,
        required: &[
            "is",
            "working healthy unhealthy up down running alive online offline reachable responding",
        ],
        optional: &["and still right now currently"],
        names: &[Names::Agent],
    },
    Topic {
        agent: "n-gent",
        required: &[
            "who anyone anybody someone often many users clients callers",
            "call calls called calling callers used uses using invoked accessed",
        ],
        optional: &[TIME, "how which times get got"],
        names: &[Names::Agent],
    },
    Topic {
        agent: "n-gent",
        required: &[UNSUCCESSFUL],
        optional: &[
            TIME,
            CALLS,
            "which what who how many anyone anybody anything get got",
        ],
        names: &[Names::None],
    },
    Topic {
        agent: "n-gent",
        required: &[UNSUCCESSFUL, CALLS],
        optional: &[TIME, "which what how many"],
        names: &[Names::Agent],
    },
    Topic {
        agent: "n-gent",
        required: &["what", "did has", "do done doing", "today"],
        optional: &[],
        names: &[Names::Agent, Names::Caller],
    },
    Topic {
        agent: "n-gent",
        required: &["many number", "calls requests"],
        optional: &[
            TIME,
            "how what we handle handled serve served made get got receive received total",
        ],
        names: &[Names::None],
    },
    Topic {
        agent: "n-gent",
        required: &["slow slowest", "agent agents server servers"],
        optional: &[TIME, "which what"],
        names: &[Names::None],
    },
    Topic {
        agent: "n-gent",
        required: &[
            "audit",
            "tampered tampering intact verify modified altered changed integrity",
        ],
        optional: &["log logs trail anyone someone how i can still"],
        names: &[Names::None],
    },
    Topic {
        agent: "t-gent",
        required: &["allowed permitted may can", "call use invoke"],
        optional: &["am"],
        names: &[Names::CallerAndAgent],
    },
    Topic {
        agent: "t-gent",
        required: &["why", REFUSED],
        optional: &[TIME, CALLS, "calling from get got"],
        names: &[Names::CallerAndAgent, Names::Caller],
    },
    Topic {
        agent: "t-gent",
        required: &["policies"],
        optional: &["what which force effect place active loaded apply exist current now we"],
        names: &[Names::None],
    },
    Topic {
        agent: "b-gent",
        required: &[
            "cost costs spend spent spending",
            "model models llm inference",
        ],
        optional: &[TIME, CALLS, "what how much we our money"],
        names: &[Names::None],
    },
    Topic {
        agent: "b-gent",
        required: &["budget budgets"],
        optional: &["what which we our exist about run running out exhausted exceeded used up"],
        names: &[Names::None],
    },
];

/// A question about the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MeshQuestion {
    /// The built-in agent that answers it.
    pub agent: &'static str,
    /// Whether it is about one of the mesh's agents.
    pub names_agent: bool,
}

/// Recognizes a question about the mesh. `is_agent` tells whether a word is an agent's name.
pub fn recognize(text: &str, is_agent: &dyn Fn(&str) -> bool) -> Option<MeshQuestion> {
    let words = tokens(text);
    if words.len() > WORDS_MAX {
        return None;
    }
    TOPICS.iter().find_map(|topic| {
        let names = topic.names_in(&words)?;
        topic.names.iter().find_map(|expected| {
            let names_agent = match (expected, names.as_slice()) {
                (Names::None, []) | (Names::Caller, [_]) => false,
                (Names::Agent, [name]) | (Names::CallerAndAgent, [_, name]) if is_agent(name) => {
                    true
                }
                _ => return None,
            };
            Some(MeshQuestion {
                agent: topic.agent,
                names_agent,
            })
        })
    })
}

impl Topic {
    /// Returns the words outside the topic's vocabulary, if each of them can be a name.
    fn names_in<'a>(&self, words: &[&'a str]) -> Option<Vec<&'a str>> {
        let has = |list: &&str| words.iter().any(|word| is_in(list, word));
        if !self.required.iter().all(has) {
            return None;
        }
        let mut names = Vec::new();
        let mut previous = "";
        for (index, word) in words.iter().copied().enumerate() {
            let mut lists = self.required.iter().chain(self.optional);
            if !is_in(FILLER, word) && !lists.any(|list| is_in(list, word)) {
                let has_kind = words.get(index + 1).is_some_and(|next| is_in(KIND, next));
                if is_in(NOT_A_NAME, word) || is_in(DETERMINER, previous) && !has_kind {
                    return None;
                }
                names.push(word);
            }
            previous = word;
        }
        Some(names)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_question_about_an_agent_is_told_from_a_task_for_it() {
        let is_agent = |word: &str| is_in("notes weather orders text-stats", word);
        for (text, expected) in [
            ("Who called notes?", Some("n-gent")),
            ("who has been using text-stats today", Some("n-gent")),
            ("What tools does notes have?", Some(LIBRARY)),
            ("What can weather do?", Some(LIBRARY)),
            ("Is the notes server working?", Some(LIBRARY)),
            ("Is bob allowed to call notes?", Some("t-gent")),
            ("Why was bob denied?", Some("t-gent")),
            ("Which calls were denied today?", Some("n-gent")),
            ("What did alice do today?", Some("n-gent")),
            ("Show me all budgets", Some("b-gent")),
            ("ask notes to list the tools", None),
            ("add a note about who called", None),
            ("what notes do I have?", None),
            ("can you use notes?", None),
            ("who can call notes?", None),
            ("who called mum?", None),
            ("what did the weather do today?", None),
            ("which orders were rejected?", None),
            ("why was my visa denied?", None),
            ("", None),
        ] {
            let agent = recognize(text, &is_agent).map(|question| question.agent);
            assert_eq!(agent, expected, "{text}");
        }
    }
}
