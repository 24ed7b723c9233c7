//! Repeats the rotations of the CA that an audit export shows. Their keys are lost, so each gets a new
//! one. It has the original times, so the backup's CA is trusted no longer than it would have been.

use std::collections::BTreeSet;
use std::time::Duration;

use kgents_storage_api::Documents;
use kgents_svid::Authorities;

use super::keys::{CA, IDENTITY};
use super::{KeptChanges, Times};
use crate::unaudited::CaRotation;
use crate::undone::{Folders, Outcome};

impl Folders<'_> {
    /// Repeats the rotations that neither the backup nor the data folder has.
    pub(super) fn keep_ca_rotations(
        &self,
        rotations: &BTreeSet<CaRotation>,
        kept: &mut KeptChanges,
        times: Times,
    ) -> Outcome {
        kept.ca_rotations = rotations.iter().copied().collect();
        if kept.key_rotations.contains(CA) {
            // A later CA of the data folder has already retired the backup's.
            let authorities = Authorities::load(self.backup_keys())?;
            let starts = authorities.iter().flat_map(signing_times_ms);
            let signing_ms = starts.filter(|from_ms| *from_ms <= times.now_ms).max();
            kept.ca_rotations
                .retain(|rotation| Some(rotation.signs_from_ms) >= signing_ms);
        }
        self.repeat_ca_rotations(kept)
    }

    /// Idempotent, since a CA's start identifies its rotation.
    pub(super) fn repeat_ca_rotations(&self, kept: &mut KeptChanges) -> Outcome {
        if kept.ca_rotations.is_empty() {
            return Ok(());
        }
        let keys = self.backup_keys();
        let Some(mut authorities) = Authorities::load(&keys)? else {
            return Ok(());
        };
        let known = signing_times_ms(&authorities);
        let is_known = |rotation: &CaRotation| known.contains(&rotation.signs_from_ms);
        let missing = kept.ca_rotations.rsplit(is_known).next();
        for rotation in missing.unwrap_or_default() {
            let delay_ms = rotation.signs_from_ms.saturating_sub(rotation.at_ms);
            authorities.rotate(Duration::from_millis(delay_ms), rotation.at_ms)?;
            authorities.save(&keys)?;
            kept.key_rotations.insert(CA.to_owned());
        }
        Ok(())
    }

    pub(super) fn backup_keys(&self) -> Documents {
        Documents::from(self.backup).folder(IDENTITY)
    }
}

/// When each CA starts to sign, including the retired ones.
fn signing_times_ms(authorities: &Authorities) -> Vec<u64> {
    let all = authorities.bundle(Duration::ZERO, 0).into_iter();
    all.map(|authority| authority.signs_from_ms).collect()
}
