//! Reads what a question is limited to: names, a time range, a negation. An answer must honour
//! all of it, so every word is either in the vocabulary or gets a role here.

use super::period::{self, When};
use super::text::{LISTED_MAX, Words, is_in};
use super::vocabulary::{
    ACT, ACTIVITY, CALL, FAILED, KIND, NEGATED, REFUSED, SPENDING, TOOLS, may_be_name,
};
use crate::callers::is_address;
use crate::lexicon::{AUXILIARY, PREPOSITION};

/// Words that can stand between a name and its verb.
const ADVERBS: &str = "last not t still just really actually even also recently already always \
    often usually currently keep keeps get gets got getting";
const PASSIVE: &str = "called used invoked accessed";
/// The word after one of these says what is asked for, as in "what version".
const QUALIFIERS: &str = "and or my our what which how many";
const NEGATION: &str = "not t never no nobody none cannot";
const EXCLUSION: &str = "except besides excluding without than unless neither nor";
/// After "I", these ask for something, and do not say whose calls are meant.
const WISHES: &str = "see want need know would d like should wonder";

/// What a word outside the vocabulary stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Target,
    Caller,
    /// An agent or a caller, as in "why is X failing?".
    Subject,
    Tool,
    /// A condition that no answer has, as in "calls in Germany".
    Condition,
    /// A word in no place of a name, such as an adverb.
    Stray,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Scope<'a> {
    /// The agent that is called or described. It may not exist.
    pub target: Option<&'a str>,
    pub caller: Option<&'a str>,
    /// A name that is no visible agent's, where an agent's or a caller's could stand.
    pub subject: Option<&'a str>,
    pub tool: Option<&'a str>,
    /// The first word that limits the question in a way that no answer can, such as a second agent.
    pub condition: Option<&'a str>,
    /// The words that are not understood, and seem to limit nothing.
    pub strays: Vec<&'a str>,
    /// Whether it is about the asker's own calls.
    pub is_own: bool,
    pub is_negated: bool,
    pub when: When,
}

impl<'a> Scope<'a> {
    /// `known` has the visible agents among the words, or for b-gent the accounts.
    pub fn of(words: &'a Words, known: &[String]) -> Self {
        let is_known = |word: &str| known.iter().any(|name| name == word);
        let all: Vec<&str> = words.iter().collect();
        // An agent may be named `night` or `friday`.
        let mut timeless: Vec<&str> = words.iter().collect();
        for word in timeless.iter_mut().filter(|word| is_known(word)) {
            *word = "-";
        }
        let when = period::take(&mut timeless);
        let kept = all
            .iter()
            .zip(&timeless)
            .filter(|(_, left)| !left.is_empty());
        let kept: Vec<&str> = kept.map(|(word, _)| *word).collect();
        let mut scope = Self {
            target: None,
            caller: None,
            subject: None,
            tool: None,
            condition: words.iter().find(|word| is_in(EXCLUSION, word)),
            strays: Vec::new(),
            is_own: words.pairs().any(|(word, next)| match word {
                "i" => !is_in(WISHES, next),
                "my" => !is_known(next) && !is_in("agent agents server mesh", next),
                _ => is_in("by from refuse refused stopped", word) && next == "me",
            }),
            is_negated: words.has(NEGATION),
            when,
        };
        for (index, word) in kept.iter().copied().enumerate() {
            let (before, rest) = kept.split_at(index);
            let after = rest.get(1..).unwrap_or_default();
            if is_known(word) || may_be_name(word) && !is_harmless_number(before, word) {
                scope.add(word, role(before, word, after, is_known(word)));
            }
        }
        scope
    }

    fn add(&mut self, word: &'a str, role: Role) {
        let slot = match role {
            Role::Target => &mut self.target,
            Role::Caller => &mut self.caller,
            Role::Subject => &mut self.subject,
            Role::Tool => &mut self.tool,
            Role::Condition => &mut self.condition,
            Role::Stray => return self.strays.push(word),
        };
        if *slot.get_or_insert(word) != word {
            self.condition.get_or_insert(word);
        }
    }

    /// The agents, callers and tools that the question names.
    pub fn names(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        [self.target, self.caller, self.subject, self.tool]
            .into_iter()
            .flatten()
    }

    pub fn has_name(&self) -> bool {
        self.names().next().is_some()
    }

    /// Takes the subject for the target or the caller, whichever is open and preferred.
    pub fn settle_subject(&mut self, prefers_target: bool) {
        if let Some(subject) = self.subject.take() {
            let is_target = self.target.is_none() && (prefers_target || self.caller.is_some());
            self.add(
                subject,
                if is_target {
                    Role::Target
                } else {
                    Role::Caller
                },
            );
        }
    }
}

/// "the last 5 calls" are among those listed, and "403" is a word for a denial.
fn is_harmless_number(before: &[&str], word: &str) -> bool {
    let previous = before.last().copied().unwrap_or_default();
    let is_listed = |count| previous == "top" || count <= LISTED_MAX as u64;
    let is_count =
        is_in("last latest top", previous) && period::number(word).is_some_and(is_listed);
    is_count || is_in("one 401 403 429", word)
}

/// Returns the role of `word` by its neighbours.
fn role(before: &[&str], word: &str, after: &[&str], is_known: bool) -> Role {
    let is_label = |word: &&str| is_in(KIND, word) || is_in("user tool team account", word);
    let label = [before.last(), after.first()].map(|word| word.copied().filter(is_label));
    let mut before = before.iter().rev().copied().skip_while(is_label);
    let previous = before.next().unwrap_or_default();
    let earlier = before.next().unwrap_or_default();
    let after = after.iter().copied().skip_while(is_label);
    let mut after = after.filter(|word| !is_in(ADVERBS, word) && !word.ends_with("ly"));
    let next = after.next().unwrap_or_default();
    let later = after.next().unwrap_or_default();

    let is_outcome = |word| is_in(REFUSED, word) || is_in(FAILED, word);
    let is_passive = is_in(PASSIVE, next) && is_in("is are was were", previous)
        || is_in("been being", next) && is_in(PASSIVE, later);
    let verb = if is_in("been being", next) {
        later
    } else {
        next
    };
    // In "hotels calls" and "does bob call", only the second has a verb.
    let acts = (is_in(CALL, verb) && verb != "calls" || is_in(ACT, verb)) && !is_passive;
    let follows_verb =
        AUXILIARY.contains(&previous) || is_in(NEGATED, previous) || is_in("can may t", previous);
    let is_noun = |word| {
        let lists = [
            ACTIVITY,
            SPENDING,
            TOOLS,
            "call calls errors failures denials",
        ];
        lists.iter().any(|list| is_in(list, word))
    };
    if !is_known && label.contains(&Some("tool")) {
        Role::Tool
    } else if !is_known && (period::number(word).is_some() || [previous, next].contains(&"model")) {
        Role::Condition
    } else if is_address(word) || label.contains(&Some("user")) {
        Role::Caller
    } else if is_known && is_in("by from", previous) && is_outcome(earlier) {
        Role::Target
    } else if previous == "by"
        || previous == "from" && !is_outcome(earlier)
        || !is_known && is_in("policy policies rule", earlier) && is_in(REFUSED, previous)
    {
        Role::Caller
    } else if previous == "to" && !is_in("apply applies available", earlier) || is_passive {
        Role::Target
    } else if acts && (follows_verb || is_known && !is_in(CALL, previous)) {
        Role::Caller
    } else if is_known {
        Role::Target
    } else if next == "s" || is_in("reject refuse deny", previous) || previous == "if" && acts {
        Role::Caller
    } else if word.ends_with("ly") && !follows_verb && !is_in("of for", previous) {
        Role::Stray
    } else if is_in(CALL, previous) {
        Role::Target
    } else if follows_verb
        || label != [None; 2]
        || is_in("of for about with to from", previous)
        || is_noun(next) && (is_in("show list me", previous) || previous.is_empty())
    {
        Role::Subject
    } else if is_noun(next) || PREPOSITION.contains(&previous) || is_in(QUALIFIERS, previous) {
        Role::Condition
    } else {
        Role::Stray
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_unknown_word_gets_a_role() {
        let known = ["hotels", "planner", "expense-agent"].map(str::to_owned);
        for (text, expected) in [
            ("did bob call hotels?", "target=hotels caller=bob"),
            ("has bob ever called hotles", "target=hotles caller=bob"),
            ("did planner call hotels?", "target=hotels caller=planner"),
            ("how often was hotels called?", "target=hotels"),
            ("has hotels been used today?", "target=hotels"),
            ("who calls the expense agent?", "target=expense-agent"),
            (
                "calls from planner to hotels",
                "target=hotels caller=planner",
            ),
            ("errors from hotels", "target=hotels"),
            ("show a@b.c's last 5 calls", "caller=a@b.c"),
            ("why was zed denied?", "subject=zed"),
            ("did bill call the read tool?", "caller=bill tool=read"),
            (
                "calls to hotels or planner",
                "target=hotels condition=planner",
            ),
            (
                "who but for bob, except eve",
                "subject=bob condition=except stray=eve",
            ),
            ("calls in Germany", "condition=germany"),
            (
                "who secretly called hotels?",
                "target=hotels stray=secretly",
            ),
        ] {
            let words = Words::of(text).with_names(&known);
            let scope = Scope::of(&words, &known);
            let roles = [
                ("target", scope.target),
                ("caller", scope.caller),
                ("subject", scope.subject),
                ("tool", scope.tool),
                ("condition", scope.condition),
                ("stray", scope.strays.first().copied()),
            ];
            let found = roles.map(|(role, word)| word.map(|word| format!("{role}={word}")));
            let found: Vec<String> = found.into_iter().flatten().collect();
            assert_eq!(found.join(" "), expected, "{text}");
        }
    }
}
