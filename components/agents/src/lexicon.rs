//! The word lists of the grammars. Any other word is a name or is not understood.

use crate::question_words::ASKING;
use crate::token::Token;

/// Verbs that move tokens to an account.
pub const ALLOCATE: [&str; 27] = [
    "add",
    "alloc",
    "allocate",
    "allot",
    "assign",
    "award",
    "boost",
    "credit",
    "earmark",
    "extend",
    "fund",
    "give",
    "grant",
    "hand",
    "increase",
    "issue",
    "move",
    "provide",
    "put",
    "raise",
    "refill",
    "replenish",
    "send",
    "supply",
    "top-up",
    "topup",
    "transfer",
];

/// Verbs that report tokens as used.
pub const SETTLE: [&str; 10] = [
    "bill", "book", "charge", "debit", "deduct", "log", "record", "register", "report", "settle",
];

/// Verbs that say tokens were consumed.
pub const USED: [&str; 8] = [
    "used", "spent", "consumed", "burned", "burnt", "uses", "spends", "consumes",
];

/// Command verbs that can also mean "show", as in "give me the balance".
pub const SHOW_TOO: [&str; 6] = ["give", "hand", "provide", "send", "report", "log"];

/// The unit of an amount.
pub const TOKENS: [&str; 2] = ["token", "tokens"];

/// Nouns for token usage.
pub const USAGE: [&str; 5] = ["usage", "use", "spending", "consumption", "expenses"];

/// Nouns for the group that owns an account. They come before or after its name.
pub const TEAM: [&str; 13] = [
    "account",
    "department",
    "dept",
    "division",
    "group",
    "org",
    "organisation",
    "organization",
    "project",
    "service",
    "squad",
    "team",
    "unit",
];

/// Nouns for an account's funds. They come after its name.
pub const BUDGET: [&str; 6] = ["allowance", "balance", "budget", "quota", "share", "wallet"];

/// Nouns for the free pool that allocations come from.
pub const POOL: [&str; 6] = ["budget", "cluster", "mesh", "pool", "reserve", "total"];

/// Polite words and adverbs that do not affect the meaning.
pub const FILLER: [&str; 36] = [
    "afternoon",
    "asap",
    "away",
    "cheers",
    "day",
    "dear",
    "evening",
    "good",
    "hello",
    "hey",
    "hi",
    "immediately",
    "just",
    "kindly",
    "morning",
    "much",
    "now",
    "ok",
    "okay",
    "please",
    "pls",
    "plz",
    "quickly",
    "right",
    "simply",
    "so",
    "straight",
    "sure",
    "ta",
    "thank",
    "thanks",
    "there",
    "thx",
    "today",
    "well",
    "you",
];

/// Determiners that can precede a noun.
pub const DETERMINER: [&str; 6] = ["the", "a", "an", "our", "these", "those"];

/// Pronouns that refer to an earlier part of the message.
pub const PRONOUN: [&str; 8] = [
    "it", "that", "them", "this", "these", "those", "they", "she",
];

/// Modifiers of an amount, as in "another 2000".
pub const MORE: [&str; 6] = [
    "additional",
    "another",
    "exactly",
    "extra",
    "further",
    "more",
];

/// Words that start an open question.
pub const WH: [&str; 9] = [
    "what", "who", "which", "how", "where", "when", "why", "whose", "whom",
];

/// Auxiliary verbs that start a yes/no question.
pub const AUXILIARY: [&str; 17] = [
    "am", "are", "did", "do", "does", "had", "has", "have", "is", "might", "must", "shall",
    "should", "was", "were", "will", "would",
];

/// Prepositions.
pub const PREPOSITION: [&str; 17] = [
    "about", "against", "among", "at", "between", "by", "for", "from", "in", "into", "of", "on",
    "to", "toward", "towards", "with", "within",
];

/// Other function words, which are never names.
pub const FUNCTION: [&str; 84] = [
    "above",
    "after",
    "all",
    "almost",
    "although",
    "and",
    "any",
    "anybody",
    "anyone",
    "around",
    "as",
    "assume",
    "back",
    "be",
    "because",
    "been",
    "before",
    "below",
    "both",
    "but",
    "can",
    "cannot",
    "circa",
    "could",
    "each",
    "either",
    "else",
    "every",
    "everyone",
    "everything",
    "except",
    "half",
    "he",
    "her",
    "his",
    "i",
    "if",
    "imagine",
    "instead",
    "its",
    "later",
    "may",
    "maybe",
    "me",
    "most",
    "my",
    "nearly",
    "neither",
    "never",
    "no",
    "no-one",
    "nobody",
    "none",
    "noone",
    "nor",
    "not",
    "once",
    "only",
    "or",
    "otherwise",
    "over",
    "per",
    "perhaps",
    "pretend",
    "say",
    "some",
    "somebody",
    "someone",
    "suppose",
    "than",
    "their",
    "then",
    "though",
    "tomorrow",
    "under",
    "unless",
    "until",
    "up",
    "us",
    "we",
    "when",
    "while",
    "without",
    "your",
];

/// Whether `word` is in any word list, and is therefore not a name.
pub fn is_known(word: &str) -> bool {
    let lists: [&[&str]; 17] = [
        &ALLOCATE,
        &SETTLE,
        &USED,
        &TOKENS,
        &USAGE,
        &TEAM,
        &BUDGET,
        &POOL,
        &FILLER,
        &DETERMINER,
        &PRONOUN,
        &MORE,
        &WH,
        &AUXILIARY,
        &PREPOSITION,
        &FUNCTION,
        &ASKING,
    ];
    lists.iter().any(|list| list.contains(&word))
}

/// Whether `word` can be part of an account name in a command. Excludes only words that could
/// change the command's meaning, so that teams can be called "support" or "research".
pub fn may_name(word: &str) -> bool {
    let lists: [&[&str]; 15] = [
        &ALLOCATE,
        &SETTLE,
        &USED,
        &TOKENS,
        &USAGE,
        &TEAM,
        &BUDGET,
        &FILLER,
        &DETERMINER,
        &PRONOUN,
        &MORE,
        &WH,
        &AUXILIARY,
        &PREPOSITION,
        &FUNCTION,
    ];
    !lists.iter().any(|list| list.contains(&word))
}

/// Strips a leading greeting such as "hey b-gent,".
pub(crate) fn without_address<'a>(tokens: &'a [Token], agent: &str) -> &'a [Token] {
    let bare = agent.replace('-', "");
    let greeting = tokens
        .iter()
        .take_while(|token| token.is_one_of(&FILLER) || matches!(token, Token::Comma))
        .count();
    let named = tokens
        .get(greeting)
        .is_some_and(|token| token.is_one_of(&[agent, &bare]));
    let skipped = if named { greeting + 1 } else { 0 };
    let rest = tokens.get(skipped..).unwrap_or_default();
    let marks = rest
        .iter()
        .take_while(|token| matches!(token, Token::Comma | Token::Stop))
        .count();
    rest.get(marks..).unwrap_or_default()
}
