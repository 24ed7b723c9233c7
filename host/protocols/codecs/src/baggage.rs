//! Reads `baggage` member by member, so that no other member can hide a chain. Source: W3C Baggage.

use crate::query;

/// The key of the member that holds a chain's token.
pub const CHAIN: &str = "kgents.chain";
/// The size limit of the header. Source: W3C Baggage §3.3.2.
pub const BYTES_MAX: usize = 8192;
/// A longer value of [`CHAIN`] is no token.
const VALUE_BYTES_MAX: usize = 128;

/// Joins lists into one valid header value, with the chain first. Other members are left out if
/// they are not ASCII or do not fit. A chain is never left out: an unreadable one gets an empty
/// value, and of different ones two are kept, so that the exchange refuses the call.
#[must_use]
pub fn join<'a>(lists: impl IntoIterator<Item = &'a str>) -> String {
    let mut chains = Vec::new();
    let mut others = Vec::new();
    for member in lists.into_iter().flat_map(|list| list.split(',')) {
        match chain(member) {
            Some(chain) if chains.len() < 2 && !chains.contains(&chain) => chains.push(chain),
            None if is_text(member) && !member.trim().is_empty() => others.push(member),
            _ => {}
        }
    }
    let mut joined = chains.join(",");
    for member in others {
        let separator = if joined.is_empty() { "" } else { "," };
        if joined.len() + separator.len() + member.len() <= BYTES_MAX {
            joined.extend([separator, member]);
        }
    }
    joined
}

/// Adds to `preferred` the members of `other` whose keys it lacks. Both are results of [`join`].
#[must_use]
pub fn merge(preferred: &str, other: &str) -> String {
    let taken: std::collections::BTreeSet<&str> = preferred.split(',').map(key).collect();
    let added = other
        .split(',')
        .filter(|member| !taken.contains(key(member)));
    join([preferred].into_iter().chain(added))
}

fn key(member: &str) -> &str {
    member.split('=').next().unwrap_or_default().trim()
}

/// The member as `kgents.chain=VALUE`, if it is a chain. Libraries percent-encode keys, values, or a
/// whole member that they were given as a string.
fn chain(member: &str) -> Option<String> {
    let member = member.split(';').next()?;
    let decoded = query::decode(member, false).unwrap_or(member.into());
    (key(&decoded) == CHAIN).then(|| {
        let value = decoded.split(['=', ',', ';']).nth(1).map(str::trim);
        let value = value.filter(|value| value.len() <= VALUE_BYTES_MAX && is_text(value));
        format!("{CHAIN}={}", value.unwrap_or_default())
    })
}

fn is_text(text: &str) -> bool {
    text.bytes().all(|byte| matches!(byte, b'\t' | b' '..=b'~'))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_chain_comes_first_and_only_unusable_members_are_left_out() {
        let long = format!("x={}", "y".repeat(BYTES_MAX));
        let with_long_property = format!("kgents.chain=c;{long}");
        let with_long_value = format!("kgents.chain={}", "c".repeat(BYTES_MAX));
        let cases: [(&[&str], &str); 12] = [
            (&["a=1 , b=%C3%A8;p,a=2"], "a=1 , b=%C3%A8;p,a=2"),
            (&["a=1", "", " kgents.chain = c ;p"], "kgents.chain=c,a=1"),
            (&["city=Liège,kgents.chain=c,a=\n"], "kgents.chain=c"),
            (&[&long, "a=1,kgents.chain=c"], "kgents.chain=c,a=1"),
            (&[&with_long_property], "kgents.chain=c"),
            (&["kgents%2Echain=%63;p=%"], "kgents.chain=c"),
            (&["kgents.chain%3Dc%2Ca%3D1"], "kgents.chain=c"),
            (&["a=kgents.chain%3Dc"], "a=kgents.chain%3Dc"),
            (&["kgents.chain=c", "kgents.chain=c"], "kgents.chain=c"),
            (
                &["kgents.chain=c,kgents.chain=d,kgents.chain=e"],
                "kgents.chain=c,kgents.chain=d",
            ),
            (&["kgents.chain=è", "kgents.chain"], "kgents.chain="),
            (&[&with_long_value], "kgents.chain="),
        ];
        for (lists, expected) in cases {
            assert_eq!(join(lists.iter().copied()), expected, "{lists:?}");
        }
    }

    #[test]
    fn a_merge_keeps_the_preferred_value_of_each_key() {
        let header = "kgents.chain=old,a=1,b=1";
        assert_eq!(merge("a=2", header), "kgents.chain=old,a=2,b=1");
        assert_eq!(merge("kgents.chain=c", header), "kgents.chain=c,a=1,b=1");
        assert_eq!(merge("", header), header);
    }

    proptest! {
        #[test]
        fn no_neighbours_hide_a_chain(before in "(?s).{0,40}", after in "(?s).{0,40}", count in 0_usize..400) {
            let others = format!("{before},").repeat(count);
            let joined = join([format!("{others}kgents.chain=c,{after}").as_str()]);
            prop_assert_eq!(joined.split(',').next(), Some("kgents.chain=c"));
            prop_assert!(joined.len() <= BYTES_MAX && is_text(&joined));
            prop_assert_eq!(join([joined.as_str()]), joined);
        }
    }
}
