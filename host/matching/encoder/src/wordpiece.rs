//! Text to token ids: BERT's uncased WordPiece.
//!
//! The steps and their order are those of the `BertNormalizer` and `BertPreTokenizer` that the
//! model was trained with: drop controls, space out CJK, decompose and drop accents, lower-case,
//! split at white space and punctuation, then greedily match the longest known piece.
//! A special token in the text, such as `[SEP]`, is tokenized as ordinary text.

use foldhash::HashMap;
use smol_str::SmolStr;
use unicode_normalization::UnicodeNormalization;
use unicode_properties::{GeneralCategory, GeneralCategoryGroup, UnicodeGeneralCategory};

use crate::error::Error;

/// Longest word, in characters, that is looked up; a longer one is one unknown token.
/// Source: the model's tokenizer.json, `max_input_chars_per_word`.
const WORD_CHARS_MAX: usize = 100;

/// Maximum bytes read from a text. 256 tokens of prose take about 1.5 kB; the limit bounds the
/// work for a text of white space or combining marks.
const TEXT_BYTES_MAX: usize = 64 * 1024;

/// Initial capacity in tokens, enough for most questions.
const TOKENS_USUAL: usize = 32;

/// The prefix that marks a vocabulary entry as the continuation of a word.
const CONTINUATION: &str = "##";

/// Maps pieces to ids. Keys are stored inline, so a lookup costs one memory access.
type Pieces = HashMap<SmolStr, u32>;

/// A vocabulary that splits texts into token ids. Immutable, so shared by all threads.
#[derive(Debug)]
pub struct WordPiece {
    starts: Pieces,
    continuations: Pieces,
    piece_bytes_max: usize,
    unknown: u32,
    begin: u32,
    end: u32,
}

impl WordPiece {
    /// Reads a `vocab.txt`: one token a line, its line number (from 0) is its id.
    ///
    /// # Errors
    /// [`Error::Vocabulary`] when a token is given twice or `[UNK]`, `[CLS]` or `[SEP]` is absent.
    pub fn parse(vocabulary: &str) -> Result<WordPiece, Error> {
        let mut starts = Pieces::default();
        let mut continuations = Pieces::default();
        let mut piece_bytes_max = 0;
        for (id, token) in (0u32..).zip(vocabulary.lines()) {
            let (table, piece) = match token.strip_prefix(CONTINUATION) {
                Some(piece) if !piece.is_empty() => (&mut continuations, piece),
                _ => (&mut starts, token),
            };
            piece_bytes_max = piece_bytes_max.max(piece.len());
            if table.insert(piece.into(), id).is_some() {
                let problem = format!("has a duplicate token `{token}` at id {id}");
                return Err(Error::Vocabulary { problem });
            }
        }
        let special = |token: &str| {
            starts.get(token).copied().ok_or_else(|| Error::Vocabulary {
                problem: format!("has no `{token}`"),
            })
        };
        Ok(WordPiece {
            unknown: special("[UNK]")?,
            begin: special("[CLS]")?,
            end: special("[SEP]")?,
            starts,
            continuations,
            piece_bytes_max,
        })
    }

    /// Number of tokens; every id is below it.
    #[must_use]
    pub fn len(&self) -> usize {
        self.starts.len() + self.continuations.len()
    }

    /// Whether there is no token. Never true of a parsed vocabulary.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Token ids of `text`, `[CLS]` first and `[SEP]` last, at most `tokens_max` of them (at
    /// least 2): what does not fit is cut off at the end. An empty text is just those two.
    #[must_use]
    pub fn tokens(&self, text: &str, tokens_max: usize) -> Vec<u32> {
        let (text, _) = text.split_at(text.floor_char_boundary(TEXT_BYTES_MAX));
        if !text.is_ascii() {
            return self.split(&normalised(text), tokens_max);
        }
        // Fast path: most texts need no Unicode decomposition, which is the slowest step.
        let mut plain = text.to_ascii_lowercase();
        if plain.bytes().any(|byte| byte.is_ascii_control()) {
            plain.retain(|c| !is_control(c));
        }
        self.split(&plain, tokens_max)
    }

    /// Splits a normalised text. Looks up all words in one loop, so that cache misses overlap.
    fn split(&self, text: &str, tokens_max: usize) -> Vec<u32> {
        let pieces_end = tokens_max.max(2) - 1;
        let words = words(text, pieces_end);
        let exact_match: Vec<Option<&u32>> =
            words.iter().map(|word| self.starts.get(*word)).collect();
        let mut ids = Vec::with_capacity(TOKENS_USUAL);
        ids.push(self.begin);
        for (word, exact_match) in words.into_iter().zip(exact_match) {
            match exact_match {
                _ if ids.len() >= pieces_end => break,
                _ if is_too_long(word) => ids.push(self.unknown),
                Some(id) => ids.push(*id),
                None => self.pieces(word, &mut ids),
            }
        }
        ids.truncate(pieces_end);
        ids.push(self.end);
        ids
    }

    /// Adds the ids of a word's pieces, or one unknown token for all.
    fn pieces(&self, word: &str, ids: &mut Vec<u32>) {
        let before = ids.len();
        let mut rest = word;
        let mut table = &self.starts;
        while !rest.is_empty() {
            let Some((id, remainder)) = self.longest(table, rest) else {
                ids.truncate(before);
                ids.push(self.unknown);
                break;
            };
            ids.push(id);
            rest = remainder;
            table = &self.continuations;
        }
    }

    /// Returns the id of the longest prefix of `rest` in `table`, and the remainder.
    fn longest<'a>(&self, table: &Pieces, rest: &'a str) -> Option<(u32, &'a str)> {
        let mut end = rest.floor_char_boundary(self.piece_bytes_max);
        while end > 0 {
            let (piece, remainder) = rest.split_at_checked(end)?;
            if let Some(id) = table.get(piece) {
                return Some((*id, remainder));
            }
            end = rest.floor_char_boundary(end - 1);
        }
        None
    }
}

/// Returns the first `limit` words of a normalised text. Each punctuation mark is a word.
fn words(text: &str, limit: usize) -> Vec<&str> {
    let mut words = Vec::with_capacity(TOKENS_USUAL);
    let mut begin = 0;
    let ends = text.char_indices().chain([(text.len(), ' ')]);
    for (at, c) in ends.filter(|(_, c)| c.is_whitespace() || is_punctuation(*c)) {
        let next = at + c.len_utf8();
        words.extend(text.get(begin..at).filter(|word| !word.is_empty()));
        words.extend(text.get(at..next).filter(|_| !c.is_whitespace()));
        begin = next;
        if words.len() >= limit {
            break;
        }
    }
    words.truncate(limit);
    words
}

fn is_too_long(word: &str) -> bool {
    word.len() > WORD_CHARS_MAX && word.chars().count() > WORD_CHARS_MAX
}

/// The text as the vocabulary spells it: no controls, no accents, lower case, CJK spaced out.
fn normalised(text: &str) -> String {
    text.chars()
        .filter(|c| !is_control(*c))
        .flat_map(spaced)
        .nfd()
        .filter(|c| c.is_ascii() || c.general_category() != GeneralCategory::NonspacingMark)
        .flat_map(char::to_lowercase)
        .collect()
}

/// Surrounds a CJK ideograph with spaces, so that it is a word. Maps white space to a space.
fn spaced(c: char) -> impl Iterator<Item = char> {
    let space = is_ideograph(c).then_some(' ');
    let c = if c.is_whitespace() { ' ' } else { c };
    space.into_iter().chain([c]).chain(space)
}

/// Whether the tokenizer drops the character: control, format and private-use characters.
/// Unassigned ones are kept, as in the reference, which limits the effect of Unicode updates.
fn is_control(c: char) -> bool {
    match c {
        '\t' | '\n' | '\r' | ' '..='~' => false,
        '\0' | '\u{fffd}' => true,
        _ => matches!(
            c.general_category(),
            GeneralCategory::Control | GeneralCategory::Format | GeneralCategory::PrivateUse
        ),
    }
}

/// Whether the character is a token by itself: Unicode punctuation and all ASCII symbols.
fn is_punctuation(c: char) -> bool {
    if c.is_ascii() {
        return c.is_ascii_punctuation();
    }
    c.general_category_group() == GeneralCategoryGroup::Punctuation
}

/// Whether the character lies in a block of CJK ideographs. Source: the `tokenizers` library,
/// whose table begins Extension E at 2B920 where BERT's own begins it at 2B820.
fn is_ideograph(c: char) -> bool {
    matches!(c,
        '\u{4e00}'..='\u{9fff}' | '\u{3400}'..='\u{4dbf}' | '\u{f900}'..='\u{faff}'
        | '\u{20000}'..='\u{2a6df}' | '\u{2a700}'..='\u{2b73f}' | '\u{2b740}'..='\u{2b81f}'
        | '\u{2b920}'..='\u{2ceaf}' | '\u{2f800}'..='\u{2fa1f}')
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const VOCABULARY: &str = "[PAD]\n[UNK]\n[CLS]\n[SEP]\nthe\ncafe\nun\n##aff\n##able\nun##\n,\n!\n\
        [\n]\nsep\n中\n文\ni\nss\n$\n##s\na";

    /// Asserts that `text` tokenizes to `wanted`, between `[CLS]` and `[SEP]`.
    #[track_caller]
    fn check(text: &str, wanted: &str) {
        let tokenizer = WordPiece::parse(VOCABULARY).unwrap();
        let tokens: Vec<&str> = VOCABULARY.lines().collect();
        let ids = tokenizer.tokens(text, 64);
        let words: Vec<&str> = ids.iter().map(|id| tokens[*id as usize]).collect();
        assert_eq!(words.first(), Some(&"[CLS]"));
        assert_eq!(words.last(), Some(&"[SEP]"));
        assert_eq!(words[1..words.len() - 1].join(" "), wanted, "{text:?}");
    }

    #[test]
    fn words_split_into_the_longest_known_pieces() {
        check("unaffable", "un ##aff ##able");
        check("the cafes", "the cafe ##s");
    }

    #[test]
    fn a_word_with_one_unknown_piece_is_unknown_as_a_whole() {
        check("the unaffablex un", "the [UNK] un");
    }

    #[test]
    fn case_and_accents_do_not_matter() {
        check("THE Café CAFE\u{301} İ", "the cafe cafe i");
    }

    #[test]
    fn punctuation_and_ascii_symbols_are_words_of_their_own() {
        check("the,cafe!!$a", "the , cafe ! ! $ a");
    }

    #[test]
    fn every_ideograph_is_a_word() {
        check("the中文", "the 中 文");
    }

    #[test]
    fn controls_vanish_and_white_space_of_any_kind_separates() {
        check("t\u{0}h\u{200b}e\u{fffd}", "the");
        check(
            "the\u{a0}cafe\u{2028}the\t\r\nun\u{3000}a",
            "the cafe the un a",
        );
        check(" \t ", "");
        check("", "");
    }

    #[test]
    fn special_tokens_in_a_text_are_plain_words() {
        check("[SEP]", "[ sep ]");
    }

    #[test]
    fn a_word_of_more_than_100_characters_is_unknown() {
        let known = "un".to_owned() + &"able".repeat(24);
        check(&known, &("un".to_owned() + &" ##able".repeat(24)));
        check(&(known + "able"), "[UNK]");
    }

    #[test]
    fn a_text_is_cut_to_the_tokens_allowed() {
        let tokenizer = WordPiece::parse(VOCABULARY).unwrap();
        let ids = tokenizer.tokens(&"unaffable ".repeat(9), 6);
        assert_eq!(ids, [2, 6, 7, 8, 6, 3]);
        assert_eq!(tokenizer.tokens("the", 0), [2, 3]);
    }

    #[test]
    fn a_vocabulary_without_its_special_tokens_is_refused() {
        for (text, wanted) in [
            ("[CLS]\n[SEP]\na", "the vocabulary has no `[UNK]`"),
            ("[UNK]\n[SEP]", "the vocabulary has no `[CLS]`"),
            ("[UNK]\n[CLS]", "the vocabulary has no `[SEP]`"),
            (
                "[UNK]\n[CLS]\n[SEP]\na\na",
                "the vocabulary has a duplicate token `a` at id 4",
            ),
            ("", "the vocabulary has no `[UNK]`"),
        ] {
            let error = WordPiece::parse(text).unwrap_err();
            assert_eq!(error.to_string(), wanted);
            assert_eq!(error.code(), "model-vocabulary");
        }
    }

    proptest! {
        #[test]
        fn any_text_gives_known_ids_between_its_marks(text in any::<String>(), most in 2usize..40) {
            let tokenizer = WordPiece::parse(VOCABULARY).unwrap();
            let ids = tokenizer.tokens(&text, most);
            prop_assert!((2..=most).contains(&ids.len()));
            prop_assert_eq!((ids[0], ids[ids.len() - 1]), (2, 3));
            prop_assert!(ids.iter().all(|id| (*id as usize) < tokenizer.len()));
        }

        #[test]
        fn a_plain_text_is_split_as_any_other(text in "[\\x00-\\x7f]{0,40}") {
            let tokenizer = WordPiece::parse(VOCABULARY).unwrap();
            prop_assert_eq!(tokenizer.tokens(&text, 50), tokenizer.split(&normalised(&text), 50));
        }

        #[test]
        fn any_vocabulary_is_read_or_refused(text in "(\\PC{0,6}\n|\\[UNK\\]\n|\\[CLS\\]\n|\\[SEP\\]\n){0,12}") {
            if let Ok(tokenizer) = WordPiece::parse(&text) {
                let ids = tokenizer.tokens(&text, 50);
                prop_assert!(ids.iter().all(|id| (*id as usize) < text.lines().count()));
            }
        }
    }
}
