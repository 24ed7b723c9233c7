//! Tells questions about the mesh from others, by one rule: such a question has only the mesh's
//! words, and names.
//!
//! Any business has requests, budgets and approvals, so these words prove nothing. But its questions
//! also say what they are about, in a word that a mesh has no use for: "why was my *claim* denied?"

use super::{LIBRARY, after, is_builtin, is_in, words};
use crate::typo::keyword_for;

/// Only a mesh has these. With one of them, or a call to an agent by name, a question may have
/// [`NAMES_MAX`] unknown words.
const MESH: &str = "mesh kgents agents mcp cedar api token tokens llm";
const NAMES_MAX: usize = 2;

/// Words that say nothing about the subject. "it" and "them" refer to one, and are left out.
const COMMON: &str = "a about all already am an and another any anybody anyone anything are as at \
    be been being by came can cannot come could d did didn do does doesn doing don done each else every \
    everyone everything exist few for from get gets getting give go going got had has hasn have \
    haven hello here hey hi how i if in into is isn its just know let like list ll look lot m many \
    may me might more most much must my myself need needs new no not now of off on one ones only or \
    other our out over overview own please re right s see should show so some someone something \
    still summary t tell than thanks that the there these this to too total up us ve want was wasn \
    we were what when where which who whole whom whose why will with won would yet you \
    actually again always anyway basically constantly even ever exactly really repeatedly roughly \
    add change check configure configured create delete explain find help keep keeps make put \
    remove set start use used uses using way write \
    current currently daily day days far hour hours last lately latest minute minutes moment month \
    monthly morning newest next often overnight past previous recent recently since time times today week yesterday \
    agent call called caller callers calling calls client clients group message messages request \
    requests server servers tool tools user users";

/// A question for a built-in agent has one of its `keywords`, and may have its `words`.
struct Topic {
    agent: &'static str,
    keywords: &'static str,
    words: &'static str,
}

const TOPICS: [Topic; 5] = [
    Topic {
        agent: "b-gent",
        keywords: "budget budgets balance balances quota quotas allowance allocate allocated \
            allocation settle consumer consumers consume consumed consumes consuming consumption \
            spend spends spending spent spender spenders usage used agent calls requests",
        words: "available biggest break burn burned burning cap charge charged close cost costing \
            costs down enough exceeded exhausted expensive gone heaviest highest increase \
            largest left limit limits lower model models nearly raise rank reached remain remaining \
            remains reset rest run running team teams through top",
    },
    Topic {
        agent: LIBRARY,
        keywords: "health healthy unhealthy status up down broken degraded failing failed working \
            paused running ok okay fine good wrong alive online offline reachable responding problem \
            problems issues outage outages alert alerts system tool tools server servers skills \
            registered registry started describe agent",
        words: "available built capabilities cluster clusters command connect connected deploy expose \
            firing functions install itself join offer onboard onboarding plug provide provides \
            register run service services steps unregister",
    },
    Topic {
        agent: "n-gent",
        keywords: "happened happen happening going activity recent recently latest lately events \
            log logs trail call calls called calling caller callers invoked uses used using \
            accessed requests traffic agent user",
        words: "audit denied error errors fail failed failures history made sent slow slowest \
            talked task",
    },
    Topic {
        agent: "t-gent",
        keywords: "fail failed stop stopped denied deny denial denials blocked block rejected \
            refused refuse forbidden forbid forbidding 401 403 429 unauthorized allowed allow \
            permitted permit permission permissions access call invoke restrict let grant policy \
            policies rule rules approval approvals approve approved pending waiting held review \
            sign sign-off key keys credentials authenticate may",
        words: "app awaiting bearer error generate happened hold open reason revoke rotate script \
            says wait waits",
    },
    Topic {
        agent: "echo",
        keywords: "echo repeat parrot ping connectivity back connection",
        words: "after say test",
    },
];

/// The next word is a noun, or describes one.
const DETERMINER: &str = "a an the my our your his her their this that which what any all many \
    much most";
/// Everyday phrases that consist of the mesh's words.
const IDIOMS: &str = "my balance,my history,my policy,my limit,my status,my health,my allowance,\
    my review,call me,called me,day off,days off,time off";
/// The word before one of these is a caller's name.
const AFTER_NAME: &str = "spend spent use used";
/// The word before one of these is a name.
const KIND: &str = "agent server tool team account";
/// The word after one of these is a name.
const BEFORE_NAME: &str = "user,agent,task,balance of";
/// A number after one of these is a count.
const BEFORE_COUNT: &str = "top last past";
/// The rest of a text with one of these openings is for `echo` to say.
const ECHO_OPENING: &str = "echo,repeat after me";

/// Whether the text says that it is about the mesh, and so cannot be meant for a user's agent.
pub(super) fn names_mesh(text: &str) -> bool {
    is_echo_command(text) || tokens(text).into_iter().any(is_mesh_word)
}

/// Whether the text has a word of the built-in agent's topic.
pub(crate) fn shares_word(agent: &str, text: &str) -> bool {
    let mut topics = TOPICS.iter().filter(|topic| topic.agent == agent);
    topics.any(|topic| tokens(text).iter().any(|word| topic.has(word)))
}

/// Whether the text is in the built-in agent's vocabulary. `is_agent` tells whether a word is an
/// agent's name.
pub(super) fn fits(agent: &str, text: &str, is_agent: &dyn Fn(&str) -> bool) -> bool {
    let Some(topic) = TOPICS.iter().find(|topic| topic.agent == agent) else {
        return false;
    };
    let is_echo = agent == "echo";
    if is_echo && is_echo_command(text) {
        return true;
    }
    let request = text.split_once(':').filter(|_| is_echo);
    let mut words = tokens(request.map_or(text, |(request, _)| request));
    for word in words.iter_mut().filter(|word| !is_agent(word)) {
        *word = keyword_for(word).unwrap_or(word);
    }
    let names_mesh = !is_echo && words.iter().copied().any(is_mesh_word);
    let is_known = |word: &str| {
        if names_mesh {
            is_mesh_word(word) || TOPICS.iter().any(|topic| topic.has(word))
        } else {
            topic.has(word)
        }
    };
    let mut unknown = 0;
    let mut has_callee = false;
    for (index, word) in words.iter().copied().enumerate() {
        let (before, rest) = words.split_at(index);
        if after(IDIOMS, rest).next().is_some() {
            return false;
        }
        let previous = before.last().copied().unwrap_or_default();
        let next = rest.get(1).copied().unwrap_or_default();
        let is_count = word.starts_with(|c: char| c.is_ascii_digit())
            && (names_mesh || is_in(BEFORE_COUNT, previous));
        if is_in(COMMON, word) || is_known(word) || is_count || is_in("team", next) {
            continue;
        }
        let has_kind = is_in(KIND, next) && (names_mesh || !is_in("my", previous));
        let is_noun = is_in(DETERMINER, previous) && !has_kind;
        // An agent may be named after its subject, as in "spent on travel".
        let is_subject = is_noun || is_in("on at in with", previous) && !has_kind;
        if is_agent(word) && (names_mesh || !is_subject) {
            has_callee |= is_in("to call calling invoke use", previous);
        } else if is_noun || is_in(MESH, next) {
            // "travel agents" and "loyalty tokens" are not the mesh's.
            return false;
        } else if !is_introduced(before)
            && !is_in(AFTER_NAME, next)
            && !is_asked_about(previous, next)
        {
            unknown += 1;
        }
    }
    let unknown_max = if names_mesh || has_callee {
        NAMES_MAX
    } else {
        0
    };
    unknown <= unknown_max && (names_mesh || words.iter().any(|word| is_in(topic.keywords, word)))
}

impl Topic {
    fn has(&self, word: &str) -> bool {
        is_in(self.keywords, word) || is_in(self.words, word)
    }
}

/// Whether a name follows these words. It does after "may user", but not after "the user".
fn is_introduced(before: &[&str]) -> bool {
    let is_after_determiner = matches!(before, [.., word, _] if is_in(DETERMINER, word));
    let mut ends = (0..before.len()).filter_map(|start| before.get(start..));
    !is_after_determiner && ends.any(|end| after(BEFORE_NAME, end).any(<[_]>::is_empty))
}

/// Whether the word between these is a name, as in "did ada call" and "does marketing have".
fn is_asked_about(previous: &str, next: &str) -> bool {
    is_in("does did", previous) && is_in("have call", next)
}

fn is_echo_command(text: &str) -> bool {
    after(ECHO_OPENING, &words(text)).next().is_some()
}

fn is_mesh_word(word: &str) -> bool {
    is_in(MESH, word) || word.contains('-') && is_builtin(&word.to_ascii_lowercase())
}

/// Splits a text into words. A name such as `text-stats` is one.
pub(crate) fn tokens(text: &str) -> Vec<&str> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"-_.".contains(c));
    let words = words.map(|word| word.trim_matches(['.', '-']));
    let words = words.filter(|word| !word.is_empty());
    words.take(super::WORDS_MAX).collect()
}
