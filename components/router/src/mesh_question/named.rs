//! Recognizes a question about an agent or a caller that it names, such as "did bob call hotels?".
//!
//! An agent is often named after its subject, so its name proves nothing. It must stand where only
//! a name can, among the mesh's words: "is hotels down?", but not "are there hotels in Rome?".

use super::{KIND, MeshQuestion, TIME};
use crate::builtin::{LIBRARY, is_in};
use crate::model_name::is_model_name;
use crate::typo::keyword_for;

/// Maximum number of words that are joined to a name, as "expense agent" is to `expense-agent`.
const NAME_WORDS_MAX: usize = 3;
/// A caller and an agent, each with a name of two words.
const UNKNOWN_MAX: usize = 4;

// Word lists are separated by spaces.
const REFUSED: &str = "denied refused rejected blocked denials forbidden reject refuse deny \
    blocks denies";
const FAILED: &str = "error errors fail fails failed failing failure failures crash crashes \
    crashed crashing erroring timeout timeouts timing";
const HEALTH: &str = "health healthy unhealthy status working up down running alive online offline \
    reachable unreachable responding answering paused broken degraded ok okay";
const CALL: &str = "call calls called calling use uses used using invoke invoked invoking access \
    accessed talk talked";
const RECORDS: &str = "calls requests callers traffic activity logs happened busy";
const PERMITTED: &str = "can cannot could may allowed permitted permission permissions";
const TOOLS: &str = "tools skills functions capabilities";
const SLOW: &str = "slow latency respond";
/// A name takes a singular verb: "why is flights failing?", but "why are flights failing?".
const SINGULAR: &str = "is was has does did can could may isn wasn hasn doesn didn cannot t s \
    if whether";
const PREPOSITION: &str = "to of for from by on at with against except";
const OTHER: &str = "who what which why when how are were am have do had been be being not \
    never no a an the any all and or me us i my we there it its show list tell please anyone anybody \
    anything someone else often many much times number long last ever again always still keep keeps \
    get got gets getting make made send sent take takes done doing in over than now really actually \
    exactly constantly repeatedly suddenly wrong offer offers provide provides expose available \
    mesh kgents agents users clients tool request token tokens usage budget left spend spent model \
    cost policy policies apply applies work approval waiting minute minutes hours days weeks ago morning night \
    out time return returns returned returning describe about know check version idea \
    monday tuesday wednesday thursday friday saturday sunday";
/// The mesh knows nothing of the future.
const FUTURE: &str = "tomorrow tonight next later soon weekend";
/// These begin a task, whatever follows.
const IMPERATIVE: &str = "call use invoke access ask get make send take keep echo";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Word<'a> {
    Known(&'a str),
    /// It is explicit if it cannot be an ordinary noun: it has a hyphen, or "agent" beside it.
    Agent {
        is_explicit: bool,
    },
    Unknown(&'a str),
}

impl Word<'_> {
    fn is_in(self, list: &str) -> bool {
        matches!(self, Self::Known(word) if is_in(list, word))
    }

    fn is_number(self) -> bool {
        matches!(self, Self::Known(word) if word.parse::<u64>().is_ok())
    }
}

/// The names of a question, and its other unknown words.
#[derive(Default)]
struct Names {
    agents: usize,
    has_explicit_agent: bool,
    /// Whether an agent has a singular verb, or is explicit.
    has_subject: bool,
    /// Whether an agent stands where a place can, as in "on github".
    has_place: bool,
    callers: usize,
    has_address: bool,
    strays: usize,
}

/// Whether the words can be such a question, whatever the agents' names are.
pub(super) fn is_possible(words: &[&str]) -> bool {
    if !has_keyword(words) {
        return false;
    }
    let words = classify(words, &|_| false);
    let unknown = words.iter().filter(|word| matches!(word, Word::Unknown(_)));
    let is_explicit = words.iter().any(|word| match word {
        Word::Unknown(word) => word.contains('-'),
        Word::Agent { .. } => true,
        known => known.is_in(KIND),
    });
    let with_agent = Names {
        agents: 1,
        has_explicit_agent: is_explicit,
        has_subject: true,
        ..Names::default()
    };
    let with_caller = Names {
        callers: 1,
        has_address: true,
        ..Names::default()
    };
    (usize::from(!is_explicit)..=UNKNOWN_MAX).contains(&unknown.count())
        && addressee(&words, &with_agent)
            .or(addressee(&words, &with_caller))
            .is_some()
}

/// `is_agent` tells whether a word is an agent's name.
pub(super) fn recognize(words: &[&str], is_agent: &dyn Fn(&str) -> bool) -> Option<MeshQuestion> {
    if !has_keyword(words) {
        return None;
    }
    let words = classify(words, is_agent);
    if asks_why_agent_fails(&words) {
        return Some(MeshQuestion {
            agent: "n-gent",
            names_agent: true,
        });
    }
    let names = names_in(&words)?;
    let strays_max = usize::from(names.agents > 0);
    if names.strays > strays_max || names.agents + names.callers == 0 {
        return None;
    }
    Some(MeshQuestion {
        agent: addressee(&words, &names)?,
        names_agent: names.agents > 0,
    })
}

/// "why is the hotels agent returning errors to my customers?" is no task, whatever else it says.
fn asks_why_agent_fails(words: &[Word<'_>]) -> bool {
    let mut rest = words.iter().filter(|word| !word.is_in("the t"));
    rest.next().is_some_and(|word| word.is_in("why"))
        && rest.next().is_some_and(|word| word.is_in(SINGULAR))
        && rest.next() == Some(&Word::Agent { is_explicit: true })
        && rest.any(|word| word.is_in(FAILED))
        && !words.iter().any(|word| word.is_in(REFUSED))
}

/// Rules out most requests, faster than [`classify`].
fn has_keyword(words: &[&str]) -> bool {
    const FURTHER: &str = "token tokens model budget wrong do done doing offer out describe \
        available work cost spend spent policy policies";
    let lists = [
        REFUSED, FAILED, HEALTH, CALL, RECORDS, TOOLS, SLOW, KIND, FURTHER,
    ];
    let mut keywords = lists.iter().flat_map(|list| list.split(' '));
    keywords.any(|keyword| words.iter().any(|word| word.eq_ignore_ascii_case(keyword)))
        || words
            .iter()
            .any(|word| word.contains('-') || keyword_for(word).is_some())
}

fn is_known(word: &str) -> bool {
    let lists = [
        REFUSED,
        FAILED,
        HEALTH,
        CALL,
        RECORDS,
        PERMITTED,
        TOOLS,
        SLOW,
        SINGULAR,
        PREPOSITION,
        OTHER,
        KIND,
        TIME,
    ];
    word.starts_with(|first: char| first.is_ascii_digit()) && !word.contains('@')
        || lists.iter().any(|list| is_in(list, word))
}

fn classify<'a>(mut words: &[&'a str], is_agent: &dyn Fn(&str) -> bool) -> Vec<Word<'a>> {
    let mut found: Vec<Word<'a>> = Vec::new();
    while let Some(first) = words.first().copied() {
        let is_name = |length: &usize| {
            let parts = words.get(..*length);
            parts.is_some_and(|parts| is_agent(&parts.join("-")))
        };
        let joined = (2..=NAME_WORDS_MAX).rev().find(is_name);
        let rest = words.get(joined.unwrap_or(1)..).unwrap_or_default();
        let is_labelled = rest
            .first()
            .is_some_and(|next| is_in("agent server mcp", next))
            || found.last().is_some_and(|last| last.is_in("agent server"));
        found.push(if joined.is_some() {
            // "expense claims" is ordinary even if an agent is named `expense-claims`.
            let mut parts = words.iter().take(words.len() - rest.len());
            let is_explicit = is_labelled || parts.any(|part| is_in(KIND, part));
            Word::Agent { is_explicit }
        } else if is_agent(first) && (is_labelled || !is_known(first)) {
            let is_explicit = is_labelled || first.contains('-');
            Word::Agent { is_explicit }
        } else if is_model_name(first) {
            Word::Agent { is_explicit: false }
        } else if is_known(first) {
            Word::Known(first)
        } else {
            keyword_for(first).map_or(Word::Unknown(first), Word::Known)
        });
        words = rest;
    }
    found
}

/// Returns `None` if a word is an ordinary noun, and so says what a task is about.
fn names_in(words: &[Word<'_>]) -> Option<Names> {
    let nothing = Word::Known("");
    let mut names = Names::default();
    for (index, word) in words.iter().copied().enumerate() {
        let (before, rest) = words.split_at(index);
        let previous = before.last().copied().unwrap_or(nothing);
        let earlier = before.iter().rev().nth(1).copied().unwrap_or(nothing);
        let next = rest.get(1).copied().unwrap_or(nothing);
        match word {
            Word::Known(_) => {}
            // "can you tell me who ...?"
            Word::Unknown(word)
                if is_in("you", word) && next.is_in("tell show list know check") => {}
            Word::Agent { is_explicit } => {
                let is_name = previous.is_in(SINGULAR)
                    || previous.is_in(PREPOSITION)
                    || previous.is_in(CALL) && before.len() > 1 && !follows_list_verb(before)
                    || previous.is_in("paused describe") && before.len() <= 2
                    || previous.is_in("and or") && names.agents > 0
                    || next.is_in("s")
                    || next.is_in(RECORDS) && previous.is_in("show list me any many")
                    || before.is_empty() && (next.is_in(HEALTH) || next.is_in(FAILED))
                    || before.is_empty() && next.is_in("is was isn wasn keeps");
                // "the status of invoice 4711"
                let is_numbered = !is_explicit && next.is_number();
                if !is_name && !is_explicit || previous.is_in("tell my") || is_numbered {
                    return None;
                }
                names.has_subject |= is_explicit || previous.is_in(SINGULAR);
                names.has_place |= !is_explicit && previous.is_in("on at");
                names.agents += 1;
                names.has_explicit_agent |= is_explicit;
            }
            Word::Unknown(word) => {
                let is_caller = word.contains('@')
                    || previous.is_in("user agent by except reject refuse deny")
                    || earlier.is_in("policy policies") && previous.is_in(REFUSED)
                    || earlier.is_in("apply applies available") && previous.is_in("to")
                    || previous.is_in("for") && before.iter().any(|one| one.is_in(REFUSED))
                    || next.is_in("agent") && rest.get(2).is_some_and(|verb| verb.is_in(CALL))
                    || previous.is_in("from of") && before.iter().any(|one| one.is_in(RECORDS))
                    || previous.is_in(SINGULAR) && matches!(next, Word::Known(_))
                    || next.is_in("s") && !previous.is_in("a an the my");
                let is_agent = |word| matches!(word, Word::Agent { is_explicit: false });
                let is_noun = before.is_empty()
                    || previous.is_in("a an the my any all which what many in")
                    || previous.is_in(PREPOSITION)
                    || previous.is_in(CALL)
                    || is_agent(previous)
                    || is_agent(next)
                    || is_compound(previous, word, rest);
                if is_in("you he she they our your that", word) || is_in(FUTURE, word) {
                    return None;
                } else if is_caller {
                    names.callers += 1;
                    names.has_address |= word.contains('@');
                } else if is_noun && !next.is_in("tool") {
                    return None;
                } else {
                    names.strays += 1;
                }
            }
        }
    }
    Some(names)
}

/// Whether a keyword only describes `word` or is part of its name: "failed builds", "pull requests".
/// `rest` begins with the word.
fn is_compound(previous: Word<'_>, word: &str, rest: &[Word<'_>]) -> bool {
    let is_described = previous.is_in("failed failing denied rejected blocked running broken slow");
    let is_prefix = match rest {
        [_, _, to, ..] if to.is_in("to") => false,
        [_, next, ..] => next.is_in("requests") && !word.ends_with("ly"),
        _ => false,
    };
    let is_record = is_in("tasks attempts invocations messages events", word);
    is_described && word.ends_with('s') && !is_record || is_prefix
}

/// In "show used cars" the verb describes a noun.
fn follows_list_verb(before: &[Word<'_>]) -> bool {
    matches!(before, [.., word, _] if word.is_in("show list me any all the for of many"))
}

/// Returns the built-in agent for the question's keywords.
fn addressee(words: &[Word<'_>], names: &Names) -> Option<&'static str> {
    let has = |list: &str| words.iter().any(|word| word.is_in(list));
    let opens = |list: &str| words.first().is_some_and(|word| word.is_in(list));
    let asks_how_to =
        matches!(words, [how, verb, ..] if how.is_in("how") && verb.is_in("can do to"));
    if opens(IMPERATIVE) || opens("please") && !has("show list tell") || asks_how_to {
        return None;
    }
    let is_unsuccessful = has(REFUSED) || has(FAILED) || has("time") && has("out");
    // "can you tell me ...?" asks for no permission.
    let is_polite = matches!(words, [_, Word::Unknown(word), ..] if is_in("you", word));
    let mut asked = words.iter().skip(usize::from(is_polite));
    let asks_permission =
        asked.any(|word| word.is_in(PERMITTED)) && has(CALL) || has("has have") && has("access");
    let asks_what = opens("what") && has("do done doing offer");
    let asks_description = asks_what && has("can does")
        || opens("how") && has("doing")
        || opens("describe") && (words.len() == 2 || names.has_explicit_agent)
        || opens("tell") && has("about") && names.has_explicit_agent;
    // "why did CI fail on github?" has no call, so "CI" is no caller.
    let has_others = names.callers + names.strays > 0 && !names.has_address;
    if names.has_place && has_others && !(has(CALL) || has(REFUSED) || has("tool")) {
        return None;
    }
    if has("token tokens") || has("model") && has("cost spend spent") || asks_cost(words, names) {
        Some("b-gent")
    } else if has("why policy policies") && has(REFUSED)
        || asks_permission
        || asks_policies(words, names)
    {
        Some("t-gent")
    } else if asks_availability(words, names) {
        Some(if names.callers == 0 {
            LIBRARY
        } else {
            "t-gent"
        })
    } else if names.agents == 0 {
        about_caller(&has, asks_what, names.has_address)
    } else if has("budget") {
        // "the budget for travel" can be a question for the agent `travel`.
        None
    } else if is_unsuccessful || has("wrong") || has("why") && has(HEALTH) || has(SLOW) {
        Some("n-gent")
    } else if has(TOOLS) {
        Some(LIBRARY)
    } else if has(CALL) || has(RECORDS) || asks_what && has("did has") {
        Some("n-gent")
    } else if has(HEALTH) && !has("i we") || asks_description && names.strays == 0 {
        Some(LIBRARY)
    } else if names.has_explicit_agent && has("policies approval") {
        Some("t-gent")
    } else {
        // "who owns the hotels agent?" has no answer, but is no task either.
        let is_question = opens("who why when is was has") && names.callers == 0;
        (names.has_explicit_agent && is_question).then_some(LIBRARY)
    }
}

/// Whether the question has only names, times and these words.
fn has_only(words: &[Word<'_>], names: &Names, list: &str) -> bool {
    let fits = |word: &Word<'_>| {
        !matches!(word, Word::Known(_)) || [list, TIME, KIND].iter().any(|list| word.is_in(list))
    };
    names.strays == 0 && words.iter().all(fits)
}

/// "is hotels available?", but not "is parking available for 3 nights?".
fn asks_availability(words: &[Word<'_>], names: &Names) -> bool {
    names.has_subject
        && words.iter().any(|word| word.is_in("available work"))
        && has_only(words, names, "is was does the available work again to")
}

/// "how much did hotels cost today?", but not "how much does parking cost?".
fn asks_cost(words: &[Word<'_>], names: &Names) -> bool {
    const WORDS: &str = "how much what did has does the cost spend spent us in";
    let has = |list: &str| words.iter().any(|word| word.is_in(list));
    let is_usage = has("spend spent") || has("did has") && has(TIME) || names.has_explicit_agent;
    names.has_subject
        && names.callers == 0
        && has("cost spend spent")
        && is_usage
        && has_only(words, names, WORDS)
}

/// "which policies apply to eve?", but not "what is the policy of hotels?".
fn asks_policies(words: &[Word<'_>], names: &Names) -> bool {
    const WORDS: &str = "which what list show me the all policy policies apply applies to for";
    let has = |list: &str| words.iter().any(|word| word.is_in(list));
    (has("policy policies") && has("apply applies") || has("policies") && has("list show"))
        && has_only(words, names, WORDS)
}

/// Any word can be a caller's name, so the question needs more of the mesh's words.
fn about_caller(
    has: &dyn Fn(&str) -> bool,
    asks_what: bool,
    has_address: bool,
) -> Option<&'static str> {
    let has_time = has("today yesterday hour week recently lately");
    if has("budget") && has("over left s") || has("much") && has("spend spent") {
        Some("b-gent")
    } else if asks_what && has("can may allowed permitted") {
        Some("t-gent")
    } else if asks_what && has("did has") && (has_time || has_address) {
        Some("n-gent")
    } else {
        let has_calls = has("calls requests") || has("agents") && has(CALL);
        (has_calls || has("denied refused rejected blocked")).then_some("n-gent")
    }
}
