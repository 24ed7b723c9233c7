//! Divides the last free space of the audit trail's disk among tenants.
//!
//! This is a dynamic threshold, as in the shared buffers of switches: a tenant is refused once it
//! has taken as much of the last space as is still free. So it takes half at most, and the next
//! tenant half of the rest. No tenant is limited while the disk has room.

use std::collections::BTreeMap;

use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_ports::principal::namespace_key;
use kgents_types::caller::CallerRef;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use smol_str::SmolStr;

/// The bytes that each tenant has added to the audit trail since its disk ran low.
#[derive(Default)]
pub struct DiskShares {
    /// `None` outside Kubernetes, where there are no tenants.
    mesh_namespace: Option<String>,
    usage: Mutex<Usage>,
}

#[derive(Default)]
struct Usage {
    bytes_by_tenant: BTreeMap<SmolStr, u64>,
    /// The last measurement, less what tenants have added since. `None` if there is none.
    free_bytes: Option<u64>,
}

/// A measurement of the room for the audit trail.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    /// The bytes that can still be written.
    pub free_bytes: u64,
    /// With fewer free bytes than this, the room is low.
    pub low_bytes: u64,
}

impl DiskShares {
    pub(super) fn new(mesh_namespace: Option<String>) -> Self {
        Self {
            mesh_namespace,
            usage: Mutex::default(),
        }
    }

    /// The key of the tenant that this SPIFFE ID belongs to.
    pub(super) fn tenant(&self, svid: &str) -> Option<SmolStr> {
        let mesh_namespace = self.mesh_namespace.as_deref()?;
        let caller = CallerRef::of(svid)?;
        if caller.namespace()? == mesh_namespace {
            return None;
        }
        namespace_key(caller)
    }

    pub(super) fn count(&self, tenant: SmolStr, bytes: u64) {
        let usage = &mut *self.usage.lock();
        if let Some(free_bytes) = &mut usage.free_bytes {
            *free_bytes = free_bytes.saturating_sub(bytes);
            *usage.bytes_by_tenant.entry(tenant).or_default() += bytes;
        }
    }

    /// Checks that the caller with this SPIFFE ID may cause further records.
    ///
    /// # Errors
    /// `RateLimited` if its namespace has used up its share.
    pub fn check(&self, svid: &str) -> Result<(), Failure> {
        let Some(tenant) = self.tenant(svid) else {
            return Ok(());
        };
        let usage = self.usage.lock();
        let bytes = usage.bytes_by_tenant.get(&tenant);
        if !bytes.is_some_and(|bytes| usage.is_beyond_share(*bytes)) {
            return Ok(());
        }
        let message =
            "the audit trail is nearly full, and this namespace has used its share of the rest";
        Err(Failure::new(FailureKind::RateLimited, message)
            .hint("the mesh's operator must add space, or shorten `audit.retention`")
            .fact(RETRY_AFTER_FACT, "60"))
    }

    /// Takes a new measurement. Space that was freed, or was never low, counts against no tenant.
    pub fn update(&self, room: Room) {
        let usage = &mut *self.usage.lock();
        usage.free_bytes = Some(room.free_bytes);
        let taken = u128::from(room.low_bytes.saturating_sub(room.free_bytes));
        let counted = u128::from(usage.bytes_by_tenant.values().sum::<u64>());
        if counted > taken {
            usage.bytes_by_tenant.retain(|_, bytes| {
                *bytes = u64::try_from(u128::from(*bytes) * taken / counted).unwrap_or(*bytes);
                *bytes > 0
            });
        }
    }

    /// The tenants that are refused, each as `TRUST_DOMAIN/NAMESPACE`.
    pub fn refused(&self) -> Vec<SmolStr> {
        let usage = self.usage.lock();
        let all = usage.bytes_by_tenant.iter();
        let refused = all.filter(|(_, bytes)| usage.is_beyond_share(**bytes));
        refused.map(|(tenant, _)| tenant.clone()).collect()
    }
}

impl Usage {
    fn is_beyond_share(&self, bytes: u64) -> bool {
        self.free_bytes.is_some_and(|free| bytes >= free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOW_BYTES: u64 = 1000;

    /// Writes as this caller until it is refused or the disk is full, and returns the free bytes.
    fn flood(shares: &DiskShares, name: &str, mut free_bytes: u64) -> u64 {
        let svid = format!("spiffe://home/{name}");
        let low_bytes = LOW_BYTES;
        loop {
            shares.update(Room {
                free_bytes,
                low_bytes,
            });
            let before = free_bytes;
            while free_bytes > 0 && shares.check(&svid).is_ok() {
                free_bytes -= 1;
                if let Some(tenant) = shares.tenant(&svid) {
                    shares.count(tenant, 1);
                }
            }
            if free_bytes == before {
                return free_bytes;
            }
        }
    }

    #[test]
    fn each_tenant_takes_half_of_the_last_space_and_is_served_again_when_there_is_more() {
        let shares = DiskShares::new(Some("kgents".to_owned()));
        assert_eq!(flood(&shares, "agents/a.one", 100_000), 500);
        assert_eq!(flood(&shares, "reflexes/one--watch", 500), 500);
        assert_eq!(flood(&shares, "agents/a.two", 500), 250);
        assert_eq!(shares.refused(), ["home/one", "home/two"]);
        assert_eq!(flood(&shares, "agents/a.kgents", 250), 0);
        assert_eq!(flood(&shares, "agents/a.one", LOW_BYTES), 500);
        assert_eq!(shares.refused(), ["home/one"]);
    }
}
