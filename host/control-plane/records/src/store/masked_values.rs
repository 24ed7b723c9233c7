//! The rows that say which values a rule has masked for a caller. They hold keyed hashes, and no value.

use super::{Error, MASKED_VALUES, Rows, Store};

/// A rule and a caller. An agent that serves several users is another caller for each, so that none
/// of them can test a guess.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MaskHolder {
    /// The caller's SPIFFE ID; empty for the anonymous caller.
    pub caller: String,
    /// The SPIFFE ID of the first caller of its chain, which may be the caller itself.
    pub origin: String,
    /// The rule's name.
    pub rule: String,
}

impl MaskHolder {
    /// Returns the key of its row `name`. No part of a key contains NUL.
    pub fn key(&self, name: &str) -> String {
        [&*self.caller, &self.origin, &self.rule, name].join("\0")
    }

    /// Splits a key into its holder and the name of its row.
    pub fn of_key(key: &str) -> Option<(Self, &str)> {
        let mut parts = key.splitn(4, '\0');
        let holder = Self {
            caller: parts.next()?.to_owned(),
            origin: parts.next()?.to_owned(),
            rule: parts.next()?.to_owned(),
        };
        Some((holder, parts.next()?))
    }

    /// Whether `is_hers` selects its caller or the one that the caller acts for.
    pub fn involves(&self, is_hers: impl Fn(&str) -> bool) -> bool {
        is_hers(&self.caller) || is_hers(&self.origin)
    }
}

impl Store {
    /// Reads the rows of all holders, by [`MaskHolder::key`].
    pub fn masked_values(&self) -> Result<Rows, Error> {
        Ok(self.tables.scan(MASKED_VALUES, "")?)
    }

    /// Writes (`Some`) or removes (`None`) such rows, in one durable commit.
    pub fn change_masked_values<'a>(
        &self,
        changes: impl IntoIterator<Item = (&'a str, Option<&'a [u8]>)>,
    ) -> Result<(), Error> {
        let changes = changes.into_iter();
        self.commit(changes.map(|(key, row)| MASKED_VALUES.change(key, row)))
    }
}
