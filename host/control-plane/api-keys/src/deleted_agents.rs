//! Refuses the credentials of agents whose card was deleted.
//!
//! Nothing is revoked, because an editor or a Git checkout may bring the card back a moment later.

use kgents_types::caller::{CallerRef, PrincipalKind};
use kgents_types::{Failure, FailureKind};

/// Says whether the card of the calling agent with this name was deleted.
pub(crate) type IsDeleted = Box<dyn Fn(&str) -> bool + Send + Sync>;

/// Fails if `svid` is a deleted agent of the trust domain `home`.
pub(crate) fn check(is_deleted: &IsDeleted, svid: &str, home: &str) -> Result<(), Failure> {
    let agent = CallerRef::of(svid).filter(|id| {
        id.kind() == PrincipalKind::Agent && id.trust_domain() == home && is_deleted(id.name())
    });
    let Some(agent) = agent else {
        return Ok(());
    };
    let name = agent.name();
    let card = name.rsplit_once('.').map_or(name, |(card, _)| card);
    let message = format!("the agent `{name}` was removed from the mesh: its card was deleted");
    let mut hint = format!(
        "restore the card; or run `kgents agents remove {card} --keep-access` if it should call \
         without one"
    );
    if card != name {
        hint = format!("{hint} (after an earlier `agents remove`, name it `{name}`)");
    }
    Err(Failure::new(FailureKind::Unauthenticated, message).hint(hint))
}
