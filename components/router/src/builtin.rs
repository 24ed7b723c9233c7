//! Recognizes the questions that are for the built-in agents.
//!
//! These agents are in every mesh and have examples, so a classifier gives them whatever sounds
//! like one. Their vocabulary is small and fixed, and rules the other questions out. A few forms of
//! question address them whatever the scores are. The rules are English, like the agents' grammar.

pub(crate) mod vocabulary;

/// The agent that lists and finds the others.
pub const LIBRARY: &str = "l-gent";

/// Probability that a question about the agents is for `l-gent`. Assumed, not measured.
const DIRECTORY_CONFIDENCE: f32 = 0.95;

/// Probability that a request for help is for `l-gent`. It is below
/// [`LEAVE_MIN`](crate::conversation::LEAVE_MIN), so "help" does not leave a conversation.
const HELP_CONFIDENCE: f32 = 0.89;

/// Probability that a question in the exact form of `n-gent` or `t-gent` is for it. Assumed.
const INQUIRY_CONFIDENCE: f32 = 0.95;

/// Maximum number of words read from a request. Bounds the work for a long text.
const WORDS_MAX: usize = 64;

// Word lists are separated by spaces, and phrase lists by commas.
const AGENT: &str = "agent agents";
const POLITE: &str = "hi hello hey ok okay so please pls thanks";
const HELP: &str = "help,help me,i need help,i need some help,can you help,can you help me,\
    how does this work,how do i use this,what are my options,what can i do,\
    what can i ask,what can i ask you,\
    what can i do here,what can i ask here,who is there,who s there,who is here,who is available";
const ABILITY: &str = "do help ask offer capable able capabilities abilities skills features \
    services commands";
const ABILITY_SUBJECT: &str = "you your mesh available";
const ABILITY_OPENER: &str = "what which how list show tell";
const ABILITY_FILLER: &str = "a about all are can could does else for have here i is kind kinds \
    me of questions s sort tasks the things this to us with";
/// A lookup has one of these subjects, then one of these verbs, and then a task.
const WHO: &str = "who,who here,who else,which agent,which agents,what agent,what agents,\
    is anyone,does anyone,is there anyone who,is there anybody who,is there someone who,\
    is there somebody who,find someone who,find me someone who,is there an agent that,\
    is there an agent who,find an agent that,find me an agent that";
const HANDLES: &str = "can,could,is able to,s able to,able to,knows how to,knows about,handles,\
    handle,covers,deals with,deal with,takes care of,looks after,is responsible for,\
    s responsible for,are responsible for,is in charge of,s in charge of,do i ask about,\
    should i ask about,can i ask about,do i talk to about,should i talk to about,\
    can i talk to about,do i contact about,should i contact about";
/// In place of the task, these ask about a permission, a fact or the caller's own case.
const NOT_A_TASK: &str = "i we you be see view access vote apply attend join use get have \
    become claim qualify benefit win beat participate approve authorize sign my this that it";
const LEAD_IN: &str = "tell me,show me,do you know,can you tell me,i want to know";
const WHICH_AGENT: &str = "which,what,which of the,which of your,is there an,is there any,\
    are there,are there any,do you have an,do you have any,do we have an,do we have any,find an,\
    find me an,list,list the,list all,list all the,list your,list available,show,show all,the,\
    all,all the,available,how many";

/// Whether the agent is built in.
#[must_use]
pub fn is_builtin(agent: &str) -> bool {
    matches!(agent, "b-gent" | LIBRARY | "echo" | "n-gent" | "t-gent")
}

/// Whether `agent` is built in, and the text is no question about its part of the mesh. `is_agent`
/// tells whether a word is an agent's name.
#[must_use]
pub fn is_off_topic(agent: &str, text: &str, is_agent: &dyn Fn(&str) -> bool) -> bool {
    is_builtin(agent)
        && addressee(text).is_none_or(|(addressee, _)| addressee != agent)
        && !vocabulary::fits(agent, text, is_agent)
}

/// Whether a question that fits a built-in agent can only be meant for it. "how many tokens have I
/// used?" can, while "how much have I spent?" and "who can fix it?" could be for a user's agent.
#[must_use]
pub fn is_explicit(text: &str) -> bool {
    let refers_back = words(text).iter().any(|word| is_in("it them", word));
    let is_addressed = addressee(text).is_some_and(|(_, confidence)| confidence > HELP_CONFIDENCE);
    vocabulary::names_mesh(text) || is_addressed && !refers_back
}

/// Returns the built-in agent that the text addresses by its form alone, with a probability.
#[must_use]
pub fn addressee(text: &str) -> Option<(&'static str, f32)> {
    match inquiry_agent(text) {
        Some(agent) => Some((agent, INQUIRY_CONFIDENCE)),
        None => discovery(text).map(|confidence| (LIBRARY, confidence)),
    }
}

/// Matches the fixed question forms of `n-gent` and `t-gent`. These consist mostly of names and ids,
/// which the classifier handles poorly. A task id needs letters and digits, since "task 12" may
/// refer to the user's own tracker.
fn inquiry_agent(text: &str) -> Option<&'static str> {
    let words = &words(text);
    let is_id = |_| {
        let mut rest = text.split_ascii_whitespace().skip(4);
        let has = |id: &str, kind: fn(&u8) -> bool| id.as_bytes().iter().any(kind);
        matches!((rest.next(), rest.next()), (Some(id), None) if has(id, u8::is_ascii_digit) && has(id, u8::is_ascii_alphabetic))
    };
    let ends_today = |rest: &[&str]| matches!(rest, [_, .., verb, day] if is_in("do", verb) && is_in("today", day));
    let has_call = |rest: &[&str]| matches!(rest, [_, middle @ .., _] if middle.iter().any(|word| is_in("call invoke", word)));
    if after("what happened to task", words).any(is_id)
        || after("what did agent,what did user", words).any(ends_today)
    {
        return Some("n-gent");
    }
    after("may agent,may user", words)
        .any(has_call)
        .then_some("t-gent")
}

/// Probability that the text asks which agents exist or which of them can do a task; `None`
/// for any other request.
fn discovery(text: &str) -> Option<f32> {
    let all = words(text);
    let words = without_courtesies(&all);
    if after(HELP, words).any(<[_]>::is_empty) || asks_for_abilities(words) {
        return Some(HELP_CONFIDENCE);
    }
    (is_lookup(words) || asks_for_agents(words, text)).then_some(DIRECTORY_CONFIDENCE)
}

/// Whether the text asks who can do a task.
#[must_use]
pub fn asks_who_can(text: &str) -> bool {
    is_lookup(without_courtesies(&words(text)))
}

fn without_courtesies<'a>(mut words: &'a [&'a str]) -> &'a [&'a str] {
    while let [first, rest @ ..] = words
        && is_in(POLITE, first)
    {
        words = rest;
    }
    while let [rest @ .., last] = words
        && is_in(POLITE, last)
    {
        words = rest;
    }
    words
}

/// Strips "tell me" and the like.
fn without_lead_in<'a>(words: &'a [&'a str]) -> &'a [&'a str] {
    after(LEAD_IN, words).next().unwrap_or(words)
}

/// "who can translate German?", "which agent is in charge of invoices?"
fn is_lookup(words: &[&str]) -> bool {
    let mut tasks = after(WHO, without_lead_in(words)).flat_map(|rest| after(HANDLES, rest));
    tasks.any(|task| task.first().is_some_and(|word| !is_in(NOT_A_TASK, word)))
}

/// "what can you do?", "list your skills": no word names a task.
fn asks_for_abilities(words: &[&str]) -> bool {
    let has = |list| words.iter().any(|word| is_in(list, word));
    let lists = [ABILITY, ABILITY_SUBJECT, ABILITY_OPENER, ABILITY_FILLER];
    let is_generic = |word: &&str| lists.iter().any(|list| is_in(list, word));
    let is_greeting = after("how do you do", words).any(<[_]>::is_empty);
    has(ABILITY_OPENER)
        && has(ABILITY)
        && has(ABILITY_SUBJECT)
        && !is_greeting
        && words.iter().all(is_generic)
}

/// "list the agents", "is there an agent for invoices?", but not "which agent sold my house?"
fn asks_for_agents(words: &[&str], text: &str) -> bool {
    let words = without_lead_in(words);
    let opens_task = |word: &str| {
        is_in("for that to", word) || word.ends_with('s') && !is_in("is was has", word)
    };
    let is_about_agents = |rest: &[&str]| match rest {
        [agent, rest @ ..] if is_in(AGENT, agent) => {
            rest.first().is_some_and(|word| opens_task(word))
                || vocabulary::fits(LIBRARY, text, &|_| false)
        }
        _ => false,
    };
    after(WHICH_AGENT, words).any(is_about_agents) && after("the agent", words).next().is_none()
}

/// Yields the rest of `words` after each phrase that is a prefix of them.
fn after<'a>(phrases: &'a str, words: &'a [&'a str]) -> impl Iterator<Item = &'a [&'a str]> {
    phrases.split(',').filter_map(move |phrase| {
        phrase.split(' ').try_fold(words, |rest, expected| {
            let (word, rest) = rest.split_first()?;
            word.eq_ignore_ascii_case(expected).then_some(rest)
        })
    })
}

fn words(text: &str) -> Vec<&str> {
    let is_separator = |c: char| c == '’' || c.is_ascii() && !c.is_ascii_alphanumeric();
    let words = text.split(is_separator).filter(|word| !word.is_empty());
    words.take(WORDS_MAX).collect()
}

pub(crate) fn is_in(list: &str, word: &str) -> bool {
    list.split(' ')
        .any(|entry| entry.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_for_help_and_for_agents_are_recognized() {
        for (text, expected) in [
            ("help", Some(HELP_CONFIDENCE)),
            ("Help me, please!", Some(HELP_CONFIDENCE)),
            ("hi, what can you do?", Some(HELP_CONFIDENCE)),
            ("what are your capabilities", Some(HELP_CONFIDENCE)),
            ("What can you help me with?", Some(HELP_CONFIDENCE)),
            ("what can this mesh do?", Some(HELP_CONFIDENCE)),
            ("who is here?", Some(HELP_CONFIDENCE)),
            ("who can translate German?", Some(DIRECTORY_CONFIDENCE)),
            ("tell me who could book a room", Some(DIRECTORY_CONFIDENCE)),
            ("Which agent converts money?", Some(DIRECTORY_CONFIDENCE)),
            ("is there an agent for tax?", Some(DIRECTORY_CONFIDENCE)),
            ("show me the agents", Some(DIRECTORY_CONFIDENCE)),
            ("", None),
            ("how do you do", None),
            ("help me write a letter", None),
            ("what can you do about my late parcel?", None),
            ("who can see my calendar?", None),
            ("who is the president?", None),
            ("find me a real estate agent", None),
            ("the agent crashed on startup", None),
            ("Who's in charge of payroll?", Some(DIRECTORY_CONFIDENCE)),
            ("who do I ask about GDPR?", Some(DIRECTORY_CONFIDENCE)),
            ("who handles my claim?", None),
            ("who can approve overtime?", None),
            ("which agent sold my house?", None),
        ] {
            assert_eq!(discovery(text), expected, "{text}");
        }
    }

    #[test]
    fn only_the_exact_forms_address_n_gent_and_t_gent() {
        let task = "What happened to task 1295e341-2c9b-4b1a-8c1d-0a1b2c3d4e5f?";
        for (text, expected) in [
            (task, Some("n-gent")),
            ("what did agent hotel-booking do today?", Some("n-gent")),
            ("what did user ada do today", Some("n-gent")),
            ("may user eve call planner, and why?", Some("t-gent")),
            ("who can translate German?", Some(LIBRARY)),
            ("what happened to task `job-7`?", Some("n-gent")),
            ("what happened to task 12?", None),
            ("what happened to task force B2?", None),
            ("what did the markets do today?", None),
            ("what did agent do today?", None),
            ("may I call you?", None),
            ("may user data leave the EU?", None),
        ] {
            assert_eq!(addressee(text).map(|found| found.0), expected, "{text}");
        }
    }

    #[test]
    fn a_built_in_agent_takes_only_its_own_words_and_names() {
        let is_agent = |word: &str| is_in("files planner weather", word);
        for (agent, text, expected) in [
            ("echo", "translate 'good night' into Korean", true),
            ("echo", "Repeat after me: good night", false),
            ("echo", "say this back to me", false),
            ("b-gent", "how much is 9 pounds in yen?", true),
            ("b-gent", "what is the balance of my bank account?", true),
            ("b-gent", "how much have I spent?", false),
            ("b-gent", "how much did I spend on shoes?", true),
            ("b-gent", "what is my balance?", true),
            ("l-gent", "is the files server down?", false),
            ("l-gent", "is the lift working?", true),
            ("n-gent", "who called planner?", false),
            ("n-gent", "what happened at the match?", true),
            ("t-gent", "why was my call denied?", false),
            ("t-gent", "why was my visa denied?", true),
            ("b-gent", "how much has my team spent?", false),
            ("b-gent", "what is the balance of support?", false),
            ("b-gent", "how many tokens are left?", false),
            ("l-gent", "describe the plot of this film", true),
            ("l-gent", "describe planner", false),
            ("l-gent", "what does b-gent do?", false),
            ("l-gent", "is the mail server down?", true),
            ("l-gent", "is weather ok?", false),
            ("l-gent", "is the weather ok?", true),
            ("l-gent", "do travel agents charge fees?", true),
            ("b-gent", "how many loyalty tokens do I have?", true),
            ("b-gent", "give the support team 2k tokens", false),
            ("b-gent", "top 5 consumers", false),
            ("b-gent", "how much does it cost?", true),
            ("t-gent", "why was the budget request denied?", true),
            ("t-gent", "may user eve use planner?", false),
            ("echo", "repeat my last order", true),
            ("planner", "anything at all", false),
        ] {
            assert_eq!(
                is_off_topic(agent, text, &is_agent),
                expected,
                "{agent}: {text}"
            );
        }
    }
}
