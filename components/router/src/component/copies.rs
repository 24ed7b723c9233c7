//! WIT bindings of the `copies` interface.

use super::exports::kgents::router::copies as wit;
use super::{Router, all, same};
use crate::copies::{self, CardCopy, ChosenCopy};

impl wit::Guest for Router {
    fn order_copies(agents: Vec<wit::CardCopy>) -> Vec<u32> {
        copies::order(&all(agents))
    }

    fn choose_copy(copies: Vec<wit::CardCopy>) -> wit::ChosenCopy {
        copies::choose(&all(copies)).into()
    }
}

same!(ChosenCopy => wit::ChosenCopy { index, alternatives });
same!(wit::CardCopy => CardCopy { agent, cluster, is_remote, is_in_region, is_healthy, is_deprecated, is_holder, revision });
