//! Which evidence is left out.

use kgents_router::doubts::{NameRival, is_misread, overrules_name};

#[test]
fn only_another_taught_and_accepted_agent_of_a_user_overrules_a_display_name() {
    let check = |change: fn(&mut NameRival)| {
        let mut rival = NameRival {
            confidence: 0.8,
            is_taught: true,
            is_builtin: false,
            is_named: false,
        };
        change(&mut rival);
        overrules_name(rival, 0.8)
    };
    assert!(check(|_| ()));
    assert!(!check(|rival| rival.confidence = 0.79));
    assert!(!check(|rival| rival.is_taught = false));
    assert!(!check(|rival| rival.is_builtin = true));
    assert!(!check(|rival| rival.is_named = true));
}

#[test]
fn jargon_may_match_an_english_card_and_english_a_foreign_one() {
    assert!(is_misread(true, true));
    assert!(!is_misread(true, false) && !is_misread(false, true));
}
