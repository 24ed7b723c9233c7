//! The examples that the search indexes, and their weights in training.

use kgents_router::author_weights::{Line, weigh};
use kgents_router::teaching::{Claim, Dispute, Offer, Rival, find_rival, limit, settle};

fn offer(caller: Option<&str>, text_id: u32) -> Offer {
    Offer {
        caller: caller.map(Into::into),
        text_id,
        words: 3,
        ..Offer::default()
    }
}

fn kept(offers: &[Offer]) -> Vec<usize> {
    let limits = limit(offers).into_iter().enumerate();
    limits.filter_map(|(at, bytes)| bytes.map(|_| at)).collect()
}

#[test]
fn the_newest_examples_count_for_each_caller_and_skill() {
    let of_one: Vec<_> = (0..30).map(|id| offer(Some("ada"), id)).collect();
    assert_eq!(kept(&of_one), Vec::from_iter(10..30));

    let files = (0..70).map(|id| offer(None, id));
    let callers = (0..70).map(|id| offer(Some(&id.to_string()), id));
    let mut all: Vec<_> = files.chain(callers).collect();
    all[0].skill = Some("other".into());
    let expected = [0].into_iter().chain(6..70).chain(76..140);
    assert_eq!(kept(&all), Vec::from_iter(expected));
}

#[test]
fn a_callers_example_is_clipped_and_dropped_if_short_or_repeated() {
    let short = |caller, text_id, is_tool| Offer {
        words: 2,
        is_tool,
        ..offer(caller, text_id)
    };
    let offers = [
        short(None, 0, false),
        short(Some("ada"), 1, false),
        short(Some("ada"), 2, true),
        offer(Some("ada"), 3),
        offer(Some("bob"), 3),
        offer(Some("ada"), 3),
    ];
    let expected = [Some(u32::MAX), None, Some(200), None, Some(200), Some(200)];
    assert_eq!(limit(&offers), expected);
}

#[test]
fn a_rival_leads_the_examples_agent_and_a_tool_needs_more_for_a_clear_lead() {
    let claim = |agent: &str, coverage| Claim {
        agent: agent.into(),
        is_own: agent == "own",
        is_server: true,
        coverage,
        vector: None,
    };
    for (is_tool, own, other, expected) in [
        (false, 0.5, 0.5, None),
        (false, 0.0, 0.24, None),
        (false, 0.5, 0.6, Some(false)),
        (false, 0.5, 0.7, Some(true)),
        (true, 0.5, 0.7, Some(false)),
        (true, 0.5, 0.9, Some(true)),
    ] {
        let claims = [claim("own", own), claim("best", other), claim("last", 0.1)];
        let expected = expected.map(|is_clear| Rival {
            agent: "best".into(),
            is_clear,
        });
        assert_eq!(find_rival(is_tool, &claims), expected, "{own}, {other}");
    }
}

#[test]
fn only_a_callers_first_disputed_example_counts_and_a_clear_one_needs_a_second_caller() {
    let cases = [
        ("ada", "s", "close", true),
        ("ada", "s", "close", false),
        ("ada", "t", "close", true),
        ("ada", "s", "clear", false),
        ("ada", "t", "clear", false),
        ("ada", "s", "clear-twice", true),
        ("bob", "s", "clear-twice", true),
        ("bob", "s", "clear-twice", false),
    ];
    let disputes = cases.map(|(caller, skill, rival, _)| Dispute {
        caller: caller.into(),
        skill: skill.into(),
        rival: Rival {
            agent: rival.into(),
            is_clear: rival.starts_with("clear"),
        },
    });
    assert_eq!(settle(&disputes), cases.map(|(.., expected)| expected));
}

#[test]
fn an_authors_weight_is_capped_and_only_the_newest_line_against_a_rival_counts() {
    let line = |author, rival| Line {
        author,
        is_of_caller: author > 0,
        rival,
    };
    // The card's lines, a caller's lines, and the weight of one of each.
    for (of_card, of_caller, expected) in [
        (2, 4, [1.0, 1.0]),
        (2, 10, [1.0, 0.5]),
        (10, 40, [1.0, 0.25]),
        (40, 40, [0.5, 0.5]),
        (400, 40, [0.1, 0.5]),
    ] {
        let mut lines = vec![line(0, None); of_card];
        lines.extend(vec![line(1, None); of_caller]);
        let weights = weigh(&lines, 1_000);
        assert_eq!([weights[0], weights[of_card]], expected.map(Some));
    }
    let lines = [None, Some(8), Some(7), Some(7)].map(|rival| line(1, rival));
    assert_eq!(weigh(&lines, 2), [None, Some(1.0), None, Some(1.0)]);
}
