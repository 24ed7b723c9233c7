//! WIT bindings of the `teaching` interface.

use super::exports::kgents::router::teaching as wit;
use super::{Router, all, same};
use crate::author_weights::{self, Line};
use crate::teaching::{self, Claim, Dispute, Offer, Rival};
use crate::topics::{self, Bounds, Intrusion, Nearness, Ruling};
use crate::votes::{self, Vote};

impl wit::Guest for Router {
    fn tally_votes(votes: Vec<wit::Vote>, card_examples: u32) -> Vec<u32> {
        votes::tally(&all(votes), card_examples)
    }

    fn limit_examples(offers: Vec<wit::Offer>) -> Vec<Option<u32>> {
        teaching::limit(&all(offers))
    }

    fn find_rival(is_tool: bool, claims: Vec<wit::Claim>) -> Option<wit::Rival> {
        teaching::find_rival(is_tool, &all(claims)).map(Into::into)
    }

    fn settle_disputes(disputes: Vec<wit::Dispute>) -> Vec<bool> {
        teaching::settle(&all(disputes))
    }

    fn topic_bounds() -> wit::Bounds {
        topics::BOUNDS.into()
    }

    fn cap_intrusions(lines: Vec<wit::Intrusion>, rival_examples: u32) -> Vec<wit::Ruling> {
        all(topics::cap(&all(lines), rival_examples))
    }

    fn is_on_topic(words: u32, whole: Option<wit::Nearness>, parts: Vec<wit::Nearness>) -> bool {
        topics::is_on_topic(words, whole.map(Into::into), &all(parts))
    }

    fn weigh_lines(lines: Vec<wit::Line>, lines_max: u32) -> Vec<Option<f32>> {
        author_weights::weigh(&all(lines), lines_max)
    }
}

same!(wit::Line => Line { author, is_of_caller, rival });
same!(wit::Offer => Offer { caller, skill, is_tool, text_id, words });
same!(wit::Claim => Claim { agent, is_own, is_server, coverage, vector });
same!(wit::Dispute => Dispute { caller, skill, rival });
same!(wit::Rival => Rival { agent, is_clear });
same!(Rival => wit::Rival { agent, is_clear });
same!(wit::Vote => Vote { caller, text_id, is_wrong, is_on_card });
same!(Bounds => wit::Bounds { same_topic_min, margin_min, paraphrase_min });
same!(wit::Intrusion => Intrusion { cosine, margin, is_copy });
same!(Ruling => wit::Ruling { is_dropped, is_flood });
same!(wit::Nearness => Nearness { own, other });
