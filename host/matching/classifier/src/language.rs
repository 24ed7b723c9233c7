//! Recognises texts that the English encoders cannot read.
//!
//! To those encoders, all texts of another language look alike. Language identification is
//! unreliable on a few words, so it runs only if many of them are not common English.

use std::sync::{Arc, LazyLock};

use whatlang::Lang;

use crate::table::Table;

/// The vocabulary is sorted by frequency. A word below the first id is among the 700 most frequent
/// in English, and one below the second is common.
const FREQUENT_ID_MAX: u32 = 2_700;
const COMMON_ID_MAX: u32 = 10_000;

/// A text with less than this share of uncommon words is English. So is one with the second share
/// of frequent words.
const UNCOMMON_SHARE_MIN: f32 = 0.4;
const FREQUENT_SHARE_MAX: f32 = 0.33;

/// Shares of letters outside the Latin script from which a text may be, and is, unreadable.
const OTHER_SCRIPT_DOUBTFUL: f32 = 0.2;
const OTHER_SCRIPT_FOREIGN: f32 = 0.75;

/// Confidence from which the identification of a language is trusted. It holds for 2 of the 2,745
/// English queries of the router's calibration set, and for 36 of the 55 others.
const CONFIDENCE_MIN: f64 = 0.5;

/// The same for the joined texts of a card, which are longer.
const CARD_CONFIDENCE_MIN: f64 = 0.3;

/// The bytes of a text that are examined.
const BYTES_MAX: usize = 512;

/// The last code point of the Latin Extended-B block, and the block with Vietnamese letters.
const LATIN_MAX: char = '\u{24f}';
const LATIN_ADDITIONAL: std::ops::RangeInclusive<char> = '\u{1e00}'..='\u{1eff}';

static TABLE: LazyLock<Option<Arc<Table>>> = LazyLock::new(|| Table::shipped().ok());

/// Whether the English encoders can read a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Readability {
    /// It is English, or has no words.
    English,
    /// It is in another language, or is jargon, names or misspelt English.
    Doubtful,
    /// It is in another language.
    Foreign,
}

/// Judges a text by its first 512 bytes.
#[must_use]
pub fn readability(text: &str) -> Readability {
    let text = text
        .get(..text.floor_char_boundary(BYTES_MAX))
        .unwrap_or_default();
    let other_script = other_script_share(text);
    if other_script >= OTHER_SCRIPT_FOREIGN {
        return Readability::Foreign;
    }
    if other_script >= OTHER_SCRIPT_DOUBTFUL {
        return Readability::Doubtful;
    }
    if has_english_words(text) {
        return Readability::English;
    }
    match whatlang::detect(text) {
        Some(found) if found.lang() == Lang::Eng => Readability::English,
        Some(found) if found.confidence() >= CONFIDENCE_MIN => Readability::Foreign,
        _ => Readability::Doubtful,
    }
}

/// Returns the English name of the language of a card's texts, if a quarter of them or more are
/// not in English.
pub fn foreign_language<'a>(texts: impl Iterator<Item = &'a str>) -> Option<&'static str> {
    /// The texts that are examined.
    const TEXTS_MAX: usize = 64;
    let all: Vec<&str> = texts
        .filter(|text| !text.trim().is_empty())
        .take(TEXTS_MAX)
        .collect();
    let mut others = all.clone();
    others.retain(|text| readability(text) != Readability::English);
    let joined = others.join(" ");
    let found = whatlang::detect(&joined).filter(|_| 4 * others.len() >= all.len())?;
    let is_sure = found.confidence() >= CARD_CONFIDENCE_MIN
        || other_script_share(&joined) >= OTHER_SCRIPT_FOREIGN;
    (is_sure && found.lang() != Lang::Eng).then(|| found.lang().eng_name())
}

fn other_script_share(text: &str) -> f32 {
    if text.is_ascii() {
        return 0.0;
    }
    let letters = || text.chars().filter(|c| c.is_alphabetic());
    let others = letters().filter(|c| *c > LATIN_MAX && !LATIN_ADDITIONAL.contains(c));
    others.count() as f32 / letters().count().max(1) as f32
}

fn has_english_words(text: &str) -> bool {
    let Some(table) = TABLE.as_ref() else {
        return true;
    };
    let mut words = 0.0;
    let mut uncommon = 0.0;
    let mut frequent = 0.0;
    for word in text
        .split(|c: char| !c.is_alphabetic())
        .filter(|word| word.len() > 1)
    {
        words += 1.0;
        // The start token, the word's pieces and the end token.
        match *table.pieces().tokens(word, 4) {
            // Words of two letters, such as "de" and "la", are frequent in many languages.
            [_, id, _] if word.len() > 2 && word.is_ascii() && id < FREQUENT_ID_MAX => {
                frequent += 1.0
            }
            [_, id, _] if word.is_ascii() && id < COMMON_ID_MAX => {}
            _ => uncommon += 1.0,
        }
    }
    uncommon < UNCOMMON_SHARE_MIN * words || frequent >= FREQUENT_SHARE_MAX * words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_languages_are_never_taken_for_english() {
        for text in [
            "明日の天気を教えてください",
            "Я забыл пароль",
            "비밀번호를 잊었어요",
        ] {
            assert_eq!(readability(text), Readability::Foreign, "{text}");
        }
        for text in [
            "Wie wird das Wetter morgen?",
            "Quel temps fera-t-il demain ?",
            "J'ai oublié mon mot de passe",
            "Je veux commander une pizza",
            "He olvidado mi contraseña",
            "necesito una copia de la llave",
            "Ik ben mijn wachtwoord vergeten",
            "Excelの使い方を教えて",
        ] {
            assert_ne!(readability(text), Readability::English, "{text}");
        }
    }

    #[test]
    fn jargon_names_and_typos_are_never_taken_for_another_language() {
        for text in [
            "",
            "17 + 391",
            "kubectl rollout restart nginx",
            "book a flight to São Paulo",
            "resett my pasword plz",
            "how do you say ありがとう in English?",
        ] {
            assert_ne!(readability(text), Readability::Foreign, "{text}");
        }
    }

    #[test]
    fn a_card_has_a_language_only_if_its_texts_agree() {
        let of = |texts: &[&str]| foreign_language(texts.iter().copied());
        let leave = [
            "Wie viele Urlaubstage habe ich noch?",
            "Wann kommt mein Gehalt?",
        ];
        assert_eq!(
            of(&["Answers questions about leave.", leave[0], leave[1]]),
            Some("German")
        );
        assert_eq!(of(&["領収書をなくしました"]), Some("Japanese"));
        assert_eq!(
            of(&[
                "kubectl get pods",
                "helm upgrade nginx ingress",
                "kubeadm init"
            ]),
            None
        );
        assert_eq!(of(&["Books flights.", "book a flight to Rome"]), None);
    }
}
