//! Numbers the keys of one day, and limits how many there are. Pure.

use std::collections::BTreeMap;

use foldhash::fast::RandomState;
use indexmap::IndexSet;
use serde::{Deserialize, Serialize};

use crate::call::{Key, OTHER};

/// Beyond this cost a user's further targets are `(other)`, so that one user cannot fill the day. The
/// keys that sidecars report for her count apart, for each reporter.
const USER_COST_MAX: u32 = 1000;
/// The same limit for all keys of one reporter. It is a quarter of the day's.
const REPORTER_COST_MAX: u32 = 10_000;
/// A key costs 1, and 1 more for this many bytes of each new name of a target.
const NAME_BYTES_PER_COST: usize = 32;
/// Beyond this further callers are `(other)`. Groups and targets are still told apart.
const EXACT_KEYS_MAX: usize = 40_000;
/// Beyond this every name of a further key is `(other)`.
const KEYS_MAX: usize = 50_000;
/// The same two limits for the size of the names and of the lists of groups.
const EXACT_BYTES_MAX: usize = 3 << 20;
const BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Keys {
    names: IndexSet<String, RandomState>,
    /// Lists of numbers in `names`.
    groups: IndexSet<Vec<u32>, RandomState>,
    /// Each key with the number of its user's groups.
    keys: IndexSet<(Key<u32>, u32), RandomState>,
    /// The cost of the keys so far, by the number of a name from [`Self::shares`].
    costs: BTreeMap<u32, u32>,
    name_bytes: usize,
}

impl Keys {
    /// The number of a key, or of the merged key that it counts under. `reporter` stands for the
    /// sidecar that recorded the call.
    pub fn number(&mut self, key: Key<&str>, groups: &[String], reporter: Option<&str>) -> u32 {
        if let Some(known) = self.find(key, groups) {
            return known;
        }
        let shares = self.shares(key.user, reporter);
        let is_full = |(name, cost_max): &(String, u32)| {
            let cost = self.name(name).and_then(|name| self.costs.get(&name));
            cost.is_some_and(|cost| cost >= cost_max)
        };
        let is_spent = shares.iter().any(is_full);
        let key = if is_spent {
            Key {
                caller: if key.is_delegated { OTHER } else { key.user },
                ..key.with_target(OTHER)
            }
        } else {
            key
        };
        let nameless = Key {
            caller: OTHER,
            user: OTHER,
            ..key
        };
        let has_room = |keys_max, bytes_max| self.len() < keys_max && self.name_bytes < bytes_max;
        let candidates = [
            (key, has_room(EXACT_KEYS_MAX, EXACT_BYTES_MAX)),
            (nameless, has_room(KEYS_MAX, BYTES_MAX)),
        ];
        let fits =
            |(key, has_room): &(Key<&str>, bool)| *has_room || self.find(*key, groups).is_some();
        let Some((key, _)) = candidates.into_iter().find(fits) else {
            let number = self.insert(nameless.with_target(OTHER), &[OTHER.to_owned()]);
            return number.unwrap_or_default();
        };
        if !is_spent && key.user != OTHER {
            self.charge(key, reporter);
        }
        self.insert(key, groups).unwrap_or_default()
    }

    /// The names under which a new key is charged, with their limits. A line break keeps a
    /// reporter's apart from those of callers.
    fn shares(&self, user: &str, reporter: Option<&str>) -> Vec<(String, u32)> {
        let Some(reporter) = reporter else {
            return vec![(user.to_owned(), USER_COST_MAX)];
        };
        let of_user = self.name(user).map(|user| format!("{reporter}\n{user}"));
        let mut shares = vec![(format!("{reporter}\n"), REPORTER_COST_MAX)];
        shares.extend(of_user.map(|name| (name, USER_COST_MAX)));
        shares
    }

    fn charge(&mut self, key: Key<&str>, reporter: Option<&str>) {
        let targets = [key.agent, key.tool, key.model].into_iter().flatten();
        let new_targets = targets.filter(|name| self.name(name).is_none());
        let new_bytes: usize = new_targets.map(str::len).sum();
        self.insert_name(key.user);
        for (name, _) in self.shares(key.user, reporter) {
            let share = self.insert_name(&name);
            *self.costs.entry(share).or_default() += 1 + (new_bytes / NAME_BYTES_PER_COST) as u32;
        }
    }

    fn insert_name(&mut self, name: &str) -> u32 {
        let (number, is_new) = self.names.insert_full(name.to_owned());
        self.name_bytes += usize::from(is_new) * (name.len() + size_of::<String>());
        number as u32
    }

    fn name(&self, name: &str) -> Option<u32> {
        self.names.get_index_of(name).map(|number| number as u32)
    }

    fn find(&self, key: Key<&str>, groups: &[String]) -> Option<u32> {
        let groups: Option<Vec<u32>> = groups.iter().map(|group| self.name(group)).collect();
        let groups = self.groups.get_index_of(&groups?)? as u32;
        let key = key.try_map(|name| self.name(name))?;
        self.keys.get_index_of(&(key, groups)).map(|it| it as u32)
    }

    fn insert(&mut self, key: Key<&str>, groups: &[String]) -> Option<u32> {
        let key = key.try_map(|name| Some(self.insert_name(name)))?;
        let groups: Vec<u32> = groups.iter().map(|group| self.insert_name(group)).collect();
        let list_bytes = size_of_val(groups.as_slice());
        let (groups, is_new) = self.groups.insert_full(groups);
        self.name_bytes += usize::from(is_new) * list_bytes;
        let (number, _) = self.keys.insert_full((key, groups as u32));
        Some(number as u32)
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// The approximate size in memory.
    pub fn bytes(&self) -> usize {
        self.name_bytes + 64 * self.len()
    }

    /// The key of a number, and its user's groups.
    pub fn get(&self, number: usize) -> Option<(Key<&str>, Vec<&str>)> {
        let name = |number: u32| self.names.get_index(number as usize).map(String::as_str);
        let (key, groups) = self.keys.get_index(number)?;
        let groups = self.groups.get_index(*groups as usize)?;
        let groups = groups.iter().filter_map(|group| name(*group));
        Some((key.try_map(name)?, groups.collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(keys: &mut Keys, user: &str, agent: &str) -> [String; 3] {
        reported(keys, user, agent, None)
    }

    fn reported(keys: &mut Keys, user: &str, agent: &str, by: Option<&str>) -> [String; 3] {
        let key = Key {
            caller: user,
            user,
            agent: Some(agent),
            tool: None,
            model: None,
            is_delegated: false,
            is_generated: false,
        };
        let number = keys.number(key, &["sales".to_owned()], by);
        let (key, groups) = keys.get(number as usize).unwrap();
        [key.user, key.agent.unwrap(), groups[0]].map(str::to_owned)
    }

    #[test]
    fn one_user_cannot_fill_a_day() {
        let mut keys = Keys::default();
        for number in 0..KEYS_MAX {
            stored(&mut keys, "eve", &format!("agent-{number}"));
        }
        assert_eq!(stored(&mut keys, "eve", "new"), ["eve", OTHER, "sales"]);
        assert_eq!(stored(&mut keys, "eve", "agent-0")[1], "agent-0");
        assert_eq!(stored(&mut keys, "ada", "new"), ["ada", "new", "sales"]);
        assert_eq!(keys.len(), USER_COST_MAX as usize + 2);
    }

    #[test]
    fn a_sidecar_uses_up_neither_the_day_nor_the_targets_of_its_users() {
        for name_bytes in [31, 512] {
            let mut keys = Keys::default();
            for number in 0..KEYS_MAX {
                let user = format!("user-{}", number % 100);
                reported(
                    &mut keys,
                    &user,
                    &format!("{number:0name_bytes$}"),
                    Some("liar"),
                );
            }
            assert!(keys.len() < EXACT_KEYS_MAX / 3 && keys.name_bytes < EXACT_BYTES_MAX / 3);
            assert_eq!(
                reported(&mut keys, "ada", "a", Some("liar"))[..2],
                ["ada", OTHER]
            );
            assert_eq!(reported(&mut keys, "user-0", "b", Some("honest"))[1], "b");
            assert_eq!(stored(&mut keys, "user-0", "c")[1], "c");
        }
    }

    #[test]
    fn a_full_day_merges_callers_first_and_then_all_names() {
        let mut keys = Keys::default();
        for number in 0..EXACT_KEYS_MAX {
            stored(&mut keys, &format!("user-{number}"), "hr");
        }
        assert_eq!(stored(&mut keys, "ada", "hr"), [OTHER, "hr", "sales"]);
        for number in 0..KEYS_MAX {
            stored(&mut keys, "ada", &format!("agent-{number}"));
        }
        assert_eq!(stored(&mut keys, "ada", "new"), [OTHER; 3]);
        assert_eq!(stored(&mut keys, "ada", "hr"), [OTHER, "hr", "sales"]);
        assert_eq!(keys.len(), KEYS_MAX + 1);
    }
}
