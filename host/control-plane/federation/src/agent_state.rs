//! The health and the pause of an exported agent, as a head carries them.
//!
//! A listing's state is frozen, and earlier releases would route to an agent with an unknown one. So
//! a paused agent is listed as failed, and the head's details have its real health.

use kgents_directory::{Agent, Status};

/// The health statuses, indexed by their number in a head.
const STATUSES: [Status; 4] = [
    Status::Unknown,
    Status::Healthy,
    Status::Degraded,
    Status::Failed,
];
const NOT_PAUSED: char = '.';

/// An agent's health and pause, as its own cluster reports them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AgentState {
    pub health: Status,
    pub is_paused: bool,
}

impl AgentState {
    pub fn of(agent: &Agent) -> Self {
        Self {
            health: agent.health(),
            is_paused: agent.is_paused(),
        }
    }

    /// Its state in a listing.
    pub fn listed(self) -> u8 {
        number(if self.is_paused {
            Status::Failed
        } else {
            self.health
        })
    }

    /// Reads the state at `index` of a listing, with the head's [`pauses`].
    pub fn read(listed: u8, pauses: &str, index: usize) -> Self {
        let digit = pauses
            .as_bytes()
            .get(index)
            .filter(|byte| byte.is_ascii_digit());
        let number = digit.map_or(listed, |digit| digit - b'0');
        let health = STATUSES.get(usize::from(number));
        Self {
            health: health.copied().unwrap_or(Status::Unknown),
            is_paused: digit.is_some(),
        }
    }
}

/// One character for each agent of a listing, up to the last paused one: the number of a paused
/// agent's health, or else a dot. The names of 1,024 agents would not fit in a head.
pub(crate) fn pauses(states: &[AgentState]) -> String {
    let character = |state: &AgentState| {
        if state.is_paused {
            char::from(b'0' + number(state.health))
        } else {
            NOT_PAUSED
        }
    };
    let all: String = states.iter().map(character).collect();
    all.trim_end_matches(NOT_PAUSED).to_owned()
}

fn number(health: Status) -> u8 {
    let index = STATUSES.iter().position(|status| *status == health);
    index.unwrap_or(0) as u8
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn state(health: Status, is_paused: bool) -> AgentState {
        AgentState { health, is_paused }
    }

    #[test]
    fn every_state_is_read_as_it_was_written() {
        let states = STATUSES.map(|health| [state(health, true), state(health, false)]);
        let states = states.as_flattened();
        let pauses = pauses(states);
        assert_eq!(pauses, "0.1.2.3");
        for (index, state) in states.iter().enumerate() {
            assert_eq!(AgentState::read(state.listed(), &pauses, index), *state);
        }
    }

    #[test]
    fn a_release_without_pauses_sees_a_paused_agent_as_failed() {
        let listed = state(Status::Healthy, true).listed();
        assert_eq!(listed, 3);
        assert_eq!(
            AgentState::read(listed, "", 0),
            state(Status::Failed, false)
        );
    }
}
