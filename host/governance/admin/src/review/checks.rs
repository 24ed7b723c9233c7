//! Proposal checks that are common to file and Kubernetes targets.

use std::borrow::Borrow;
use std::time::Duration;

use kgents_authorization::PolicyStore;
use kgents_codecs::Card;
use kgents_config::Budget;
use kgents_config::resources::RoutingExamples;
use kgents_directory::Status;
use kgents_proposals::{Check, Kind, Target};
use kgents_types::error_chain;

use crate::review::Handles;
use crate::review::error::Error;

/// The name of the check that replays recorded requests.
pub(crate) const REPLAY: &str = "replay";
/// How much recent traffic a policy change is replayed against.
const REPLAY_SECONDS: u64 = 24 * 3600;
/// An agent gets at least this long, or five probes, to become healthy.
const HEALTH_WAIT: Duration = Duration::from_secs(60);

/// A check that passed with this detail, or failed.
pub(crate) fn check(name: &str, result: Result<impl ToString, impl Borrow<Error>>) -> Check {
    Check {
        name: name.to_owned(),
        passed: result.is_ok(),
        detail: match result {
            Ok(detail) => detail.to_string(),
            Err(error) => error_chain(Borrow::<Error>::borrow(&error)),
        },
    }
}

pub(crate) fn card(text: &str) -> Result<Card, Error> {
    let json = kgents_config::cards::card_json(text).map_err(Error::mistakes)?;
    let payload = kgents_types::Payload::parse(json.into())?;
    Card::parse(payload).map_err(Error::Refused)
}

/// Checks that the text is one valid resource, and the one that the target names. Otherwise a
/// proposal for one name could change another.
pub(crate) fn resource(handles: &Handles, target: &Target, text: &str) -> Result<String, Error> {
    let name = match target.kind {
        Kind::AgentCard => {
            let card = card(text)?;
            card.interfaces
                .iter()
                .try_for_each(|interface| handles.upstream.admits(&interface.url))
                .map_err(Error::Refused)?;
            card.label().unwrap_or_default()
        }
        Kind::Budget => kgents_config::read::parse::<Budget>(text)
            .map_err(Error::mistakes)?
            .spec
            .account
            .into(),
        Kind::RoutingExamples => kgents_config::read::parse::<RoutingExamples>(text)
            .map_err(Error::mistakes)?
            .spec
            .agent
            .into(),
        Kind::Reflex => {
            kgents_reflex_compiler::check(text)
                .map_err(Error::mistakes)?
                .manifest
                .name
        }
        Kind::Policy | Kind::Scale | Kind::Image => target.name.clone(),
    };
    if name == target.name {
        Ok("valid".to_owned())
    } else {
        Err(Error::OtherName {
            content: name,
            target: target.name.clone(),
        })
    }
}

/// Tells reviewers how many recorded decisions would change.
pub(crate) fn replay(handles: &Handles, other: &PolicyStore) -> Check {
    let replayed =
        crate::review::replay::replay(handles, other, REPLAY_SECONDS).map_err(Error::Failed);
    check(
        REPLAY,
        replayed.map(|found| {
            format!(
                "{} of {} decisions of the last day would change; {} others cannot be replayed",
                found.changed, found.compared, found.not_reproducible
            )
        }),
    )
}

pub(crate) async fn until_healthy(handles: &Handles, name: &str) -> Result<(), Error> {
    let clock = handles.context.clock();
    let deadline = clock.instant() + HEALTH_WAIT.max(5 * handles.health.every());
    loop {
        let agent = handles
            .registry
            .directory()
            .agent(name)
            .cloned()
            .ok_or_else(|| Error::NotRegistered(name.to_owned()))?;
        match agent.health() {
            Status::Healthy => return Ok(()),
            status if status == Status::Failed || clock.instant() >= deadline => {
                return Err(Error::Unhealthy {
                    name: name.to_owned(),
                    status,
                    reason: handles.health.reason(&agent).to_string(),
                });
            }
            _ => clock.sleep(Duration::from_millis(100)).await,
        }
    }
}
