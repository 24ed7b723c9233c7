//! Recognizes questions about the mesh itself, such as "who called notes?".
//!
//! The classifier takes an agent's name for its topic, and more examples on the built-in cards would
//! take probability from every other agent. So these questions are matched by vocabulary: all their
//! words belong to one topic, except for the names (`named`). A task has other words, and never matches.

mod named;

use crate::builtin::{is_in, vocabulary::tokens};

/// A longer text is no such question.
const WORDS_MAX: usize = 16;

// Word lists are separated by spaces.
const FILLER: &str = "is are was were has have had does do did been be the a an any all of to by \
    for on in at with there me us show list tell please s mesh kgents agent server mcp user";
const TIME: &str = "today yesterday recently lately now currently still so far this last past \
    hour day week month latest recent right since";
const KIND: &str = "agent server mcp user";
const UNSUCCESSFUL: &str = "denied refused rejected blocked denials errors failures failed fail";
const CALLS: &str = "call calls request requests";

/// A question that names nobody.
struct Topic {
    /// The built-in agent that answers.
    agent: &'static str,
    /// The question needs a word from each of these lists.
    required: &'static [&'static str],
    /// Further lists of words that it may have, besides [`FILLER`].
    optional: &'static [&'static str],
}

const TOPICS: &[Topic] = &[
    Topic {
        agent: "n-gent",
        required: &[UNSUCCESSFUL],
        optional: &[
            TIME,
            CALLS,
            "which what who how many anyone anybody anything get got",
        ],
    },
    Topic {
        agent: "n-gent",
        required: &["many number", "calls requests"],
        optional: &[
            TIME,
            "how what we handle handled serve served made get got receive received total",
        ],
    },
    Topic {
        agent: "n-gent",
        required: &["slow slowest", "agent agents server servers"],
        optional: &[TIME, "which what"],
    },
    Topic {
        agent: "n-gent",
        required: &[
            "audit",
            "tampered tampering intact verify modified altered changed integrity",
        ],
        optional: &["log logs trail anyone someone how i can still"],
    },
    Topic {
        agent: "t-gent",
        required: &["policies"],
        optional: &["what which force effect place active loaded apply exist current now we"],
    },
    Topic {
        agent: "b-gent",
        required: &[
            "cost costs spend spent spending",
            "model models llm inference",
        ],
        optional: &[TIME, CALLS, "what how much we our money"],
    },
    Topic {
        agent: "b-gent",
        required: &["budget budgets"],
        optional: &["what which we our exist about run running out exhausted exceeded used up"],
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
    let words = words(text)?;
    let unnamed = TOPICS.iter().find(|topic| topic.has_all(&words));
    let unnamed = unnamed.map(|topic| MeshQuestion {
        agent: topic.agent,
        names_agent: false,
    });
    unnamed.or_else(|| named::recognize(&words, is_agent))
}

/// Whether the text is a question about the mesh for some set of agents.
#[must_use]
pub fn is_possible(text: &str) -> bool {
    words(text).is_some_and(|words| {
        TOPICS.iter().any(|topic| topic.has_all(&words)) || named::is_possible(&words)
    })
}

/// Splits a short text into words. An email address is one.
fn words(text: &str) -> Option<Vec<&str>> {
    let words = text.split_whitespace().flat_map(|chunk| {
        if chunk.contains('@') && !chunk.starts_with('@') {
            vec![chunk]
        } else {
            tokens(chunk)
        }
    });
    let words: Vec<&str> = words.take(WORDS_MAX + 1).collect();
    (words.len() <= WORDS_MAX).then_some(words)
}

impl Topic {
    /// Whether the question has the required words, and no word of another topic.
    fn has_all(&self, words: &[&str]) -> bool {
        let has = |list: &&str| words.iter().any(|word| is_in(list, word));
        let is_known = |word: &&str| {
            let mut lists = self.required.iter().chain(self.optional);
            is_in(FILLER, word) || lists.any(|list| is_in(list, word))
        };
        self.required.iter().all(has) && words.iter().all(is_known)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::builtin::LIBRARY;
    use proptest::prelude::*;

    const WORD: &str = "(who|why|is|did|can|you|the|to|on|s|agent|call|failed|requests|available|\
        cost|policies|apply|today|notes|expense|bob|a@b\\.c|[0-9]{1,3}|\\PC{0,8})";

    proptest! {
        #[test]
        fn only_a_short_text_with_an_agents_name_is_about_that_agent(
            parts in prop::collection::vec(WORD, 0..20),
        ) {
            let text = parts.join(" ");
            let without = recognize(&text, &|_| false);
            let has_model = tokens(&text).into_iter().any(crate::model_name::is_model_name);
            prop_assert!(has_model || without.is_none_or(|asked| !asked.names_agent));
            let with = recognize(&text, &|word| is_in("notes expense-agent", word));
            prop_assert!(with.is_none_or(|asked| crate::builtin::is_builtin(asked.agent)));
            prop_assert!(words(&text).is_some() || with.is_none() && !is_possible(&text));
        }
    }

    #[test]
    fn a_question_about_an_agent_is_told_from_a_task_for_it() {
        let is_agent =
            |word: &str| is_in("notes weather orders text-stats expense-agent cars", word);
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
            ("did bob call notes?", Some("n-gent")),
            ("has ada@example.com ever used notes?", Some("n-gent")),
            ("why is notes failing?", Some("n-gent")),
            ("why is notes faling?", Some("n-gent")),
            ("why does the expense agent keep crashing?", Some("n-gent")),
            ("who secretly called notes?", Some("n-gent")),
            ("who owns the notes server?", Some(LIBRARY)),
            ("why can't eve call notes?", Some("t-gent")),
            ("who can call notes?", Some("t-gent")),
            ("what can sam do?", Some("t-gent")),
            ("how many tokens did notes use?", Some("b-gent")),
            ("can you tell me if bob called notes?", Some("n-gent")),
            ("why does notes time out?", Some("n-gent")),
            ("is orders available?", Some(LIBRARY)),
            ("is orders available to bob?", Some("t-gent")),
            ("does weather work?", Some(LIBRARY)),
            ("how much did orders cost today?", Some("b-gent")),
            ("what does the expense agent cost?", Some("b-gent")),
            ("which policies apply to eve?", Some("t-gent")),
            ("list the policies for orders", Some("t-gent")),
            ("which policy blocks eve?", Some("t-gent")),
            ("what is bob allowed to do?", Some("t-gent")),
            ("was bob denied on notes?", Some("n-gent")),
            ("show http requests to notes", Some("n-gent")),
            ("show failed tasks of notes", Some("n-gent")),
            ("orders is down, why?", Some("n-gent")),
            ("orders keeps timing out, any idea why?", Some("n-gent")),
            (
                "why is the cars agent returning 500 errors to my customers?",
                Some("n-gent"),
            ),
            ("why is gpt-5 failing?", Some("n-gent")),
            ("did bob call gpt-5?", Some("n-gent")),
            ("how much has dana@example.com spent?", Some("b-gent")),
            ("what is eve's budget?", Some("b-gent")),
            ("when was gpt-5 released?", None),
            ("why is INV-7 failing?", None),
            ("notes is down, open a ticket", None),
            ("are cars available?", None),
            ("is cars available for 3 days?", None),
            ("how does weather work?", None),
            ("how much does weather cost?", None),
            ("how much did cars cost in 2019?", None),
            ("how much did I spend on cars last month?", None),
            ("what is the policy for orders?", None),
            ("is weather ok tomorrow?", None),
            ("what is the status of orders 4711?", None),
            ("show pull requests from notes", None),
            ("show failed payments from expense-agent", None),
            ("why did CI fail on notes?", None),
            ("start using notes", None),
            ("am I running low on cars?", None),
            ("why are orders failing?", None),
            ("show failed orders", None),
            ("show used cars", None),
            ("is weather data down?", None),
            ("can I use notes in Rome?", None),
            ("tell notes to call bob", None),
            ("can the notes server find my list?", None),
            ("what did Napoleon do?", None),
            ("ask notes to list the tools", None),
            ("add a note about who called", None),
            ("what notes do I have?", None),
            ("can you use notes?", None),
            ("who called mum?", None),
            ("what did the weather do today?", None),
            ("which orders were rejected?", None),
            ("why was my visa denied?", None),
            ("", None),
        ] {
            let agent = recognize(text, &is_agent).map(|question| question.agent);
            assert_eq!(agent, expected, "{text}");
            assert!(agent.is_none() || is_possible(text), "{text}");
        }
    }
}
