//! WIT bindings of the `teaching` interface.

use super::exports::kgents::router::teaching as wit;
use super::{Router, all, same};
use crate::author_weights::{self, Line};
use crate::teaching::{self, Claim, Dispute, Offer, Rival};

impl wit::Guest for Router {
    fn limit_examples(offers: Vec<wit::Offer>) -> Vec<Option<u32>> {
        teaching::limit(&all(offers))
    }

    fn find_rival(is_tool: bool, claims: Vec<wit::Claim>) -> Option<wit::Rival> {
        teaching::find_rival(is_tool, &all(claims)).map(Into::into)
    }

    fn settle_disputes(disputes: Vec<wit::Dispute>) -> Vec<bool> {
        teaching::settle(&all(disputes))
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
