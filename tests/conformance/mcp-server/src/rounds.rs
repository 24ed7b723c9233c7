//! Multi-round requests. Each round is a separate request, and the client carries the
//! sealed state.

use std::hash::{BuildHasher as _, RandomState};

use anyhow::Result;
use rmcp::ErrorData;
use rmcp::model::{
    ClientCapabilities, InputRequest, InputRequests, InputRequiredResult, InputResponses,
    RequestStateCodec,
};

/// Seals for as long as the process lives.
pub struct Rounds(RequestStateCodec);

/// What a request brought along from the rounds before.
pub struct Brought<'a> {
    /// The client's answers.
    pub responses: Option<&'a InputResponses>,
    /// The sealed state.
    pub state: Option<&'a str>,
    /// What the client can be asked for.
    pub capabilities: ClientCapabilities,
}

impl Rounds {
    /// Makes a key of its own.
    ///
    /// # Errors
    /// When it is too short for rmcp.
    pub fn new() -> Result<Self> {
        // Random, as the keys of its hash maps are, which is enough for a test's server.
        let random = || RandomState::new().hash_one("key").to_le_bytes();
        let key: Vec<u8> = (0..4).flat_map(|_| random()).collect();
        Ok(Self(RequestStateCodec::try_new(key)?))
    }

    /// What is to be asked now, or nothing when all rounds are through.
    ///
    /// # Errors
    /// When the state is not what was sealed here.
    pub fn next(
        &self,
        rounds: &[InputRequests],
        brought: &Brought<'_>,
    ) -> Result<Option<InputRequiredResult>, ErrorData> {
        let asked = match brought.state {
            Some(state) => self
                .0
                .open_json::<usize>(state)
                .map_err(|_| ErrorData::invalid_params("requestState was not made here", None))?,
            None => 0,
        };
        let asks = |round: usize| rounds.get(round).map(|asks| possible(asks, brought));
        let done = asks(asked).is_none_or(|asks| {
            let answered = |name| {
                brought
                    .responses
                    .is_some_and(|all| all.get(name).is_some_and(|one| one.is_object()))
            };
            asks.keys().all(answered)
        });
        let round = if done { asked.saturating_add(1) } else { asked };
        let Some(asks) = asks(round) else {
            return Ok(None);
        };
        let state = self.0.seal_json(&round);
        let state = state.map_err(|error| ErrorData::internal_error(error.to_string(), None))?;
        Ok(Some(InputRequiredResult::new(Some(asks), Some(state))))
    }
}

/// What of it the client says that it can do.
fn possible(asks: &InputRequests, brought: &Brought<'_>) -> InputRequests {
    let able = &brought.capabilities;
    let asks = asks.iter().filter(|(_, ask)| match ask {
        InputRequest::Elicitation(_) => able.elicitation.is_some(),
        InputRequest::CreateMessage(_) => able.sampling.is_some(),
        InputRequest::ListRoots(_) => able.roots.is_some(),
        _ => false,
    });
    asks.map(|(name, ask)| (name.clone(), ask.clone()))
        .collect()
}
