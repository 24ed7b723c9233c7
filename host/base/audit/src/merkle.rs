//! An append-only RFC 6962 Merkle tree that stores only the roots of its complete subtrees, at
//! most 64.

use ring::digest::{Context, Digest, SHA256, digest};

/// A SHA-256 hash.
pub type Hash = [u8; 32];

/// Hash of a record: SHA-256(0x00 ‖ payload). Source: RFC 6962, 2.1.
#[must_use]
pub fn leaf(payload: &[u8]) -> Hash {
    let mut context = Context::new(&SHA256);
    context.update(&[0]);
    context.update(payload);
    bytes(&context.finish())
}

/// Hash of an inner node: SHA-256(0x01 ‖ left ‖ right). Source: RFC 6962, 2.1.
pub(crate) fn node(left: &Hash, right: &Hash) -> Hash {
    let mut input = [1; 65];
    input[1..33].copy_from_slice(left);
    input[33..].copy_from_slice(right);
    bytes(&digest(&SHA256, &input))
}

fn bytes(digest: &Digest) -> Hash {
    let mut hash = [0; 32];
    for (to, from) in hash.iter_mut().zip(digest.as_ref()) {
        *to = *from;
    }
    hash
}

/// The right edge of a tree.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tree {
    size: u64,
    /// Roots of the full subtrees, largest first: one for each bit set in
    /// `size`.
    peaks: Vec<Hash>,
}

impl Tree {
    /// Builds a tree of `size` leaves from the roots of its full subtrees, largest first. Returns
    /// `None` unless there is one root per bit set in `size`.
    #[must_use]
    pub fn from_peaks(size: u64, peaks: Vec<Hash>) -> Option<Self> {
        (peaks.len() as u64 == u64::from(size.count_ones())).then_some(Self { size, peaks })
    }

    /// Number of leaves.
    #[must_use]
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Roots of the full subtrees, largest first.
    #[must_use]
    pub fn peaks(&self) -> &[Hash] {
        &self.peaks
    }

    /// Adds a leaf at the right.
    pub fn push(&mut self, leaf: Hash) {
        let mut hash = leaf;
        for _ in 0..self.size.trailing_ones() {
            if let Some(left) = self.peaks.pop() {
                hash = node(&left, &hash);
            }
        }
        self.peaks.push(hash);
        self.size = self.size.saturating_add(1);
    }

    /// Returns the root hash. That of an empty tree is the SHA-256 of the empty string.
    #[must_use]
    pub fn root(&self) -> Hash {
        let mut peaks = self.peaks.iter().rev();
        let Some(last) = peaks.next() else {
            return bytes(&digest(&SHA256, b""));
        };
        peaks.fold(*last, |right, left| node(left, &right))
    }
}

/// Bytes as lower-case hex digits.
#[must_use]
pub fn to_hex(bytes: &[u8]) -> String {
    hex::encode(bytes)
}

/// Parses a hash from 64 hex digits.
#[must_use]
pub fn from_hex(text: &str) -> Option<Hash> {
    hex::FromHex::from_hex(text).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Computes the root by the recursive definition in RFC 6962.
    fn root_by_definition(leaves: &[Vec<u8>]) -> Hash {
        match leaves {
            [] => bytes(&digest(&SHA256, b"")),
            [one] => leaf(one),
            many => {
                let split = many.len().next_power_of_two() / 2;
                let (left, right) = many.split_at(split);
                node(&root_by_definition(left), &root_by_definition(right))
            }
        }
    }

    #[test]
    fn roots_are_those_of_the_published_vectors() {
        // Source: certificate-transparency, merkle_tree_test.cc.
        let leaves = [
            "",
            "00",
            "10",
            "2021",
            "3031",
            "40414243",
            "5051525354555657",
            "606162636465666768696a6b6c6d6e6f",
        ];
        let roots = [
            "6e340b9cffb37a989ca544e6bb780a2c78901d3fb33738768511a30617afa01d",
            "fac54203e7cc696cf0dfcb42c92a1d9dbaf70ad9e621f4bd8d98662f00e3c125",
            "aeb6bcfe274b70a14fb067a5e5578264db0fa9b51af5e0ba159158f329e06e77",
            "d37ee418976dd95753c1c73862b9398fa2a2cf9b4ff0fdfe8b30cd95209614b7",
            "4e3bbb1f7b478dcfe71fb631631519a3bca12c9aefca1612bfce4c13a86264d4",
            "76e67dadbcdf1e10e1b74ddc608abd2f98dfb16fbce75277b5232a127f2087ef",
            "ddb89be403809e325750d3d263cd78929c2942b7942a34b77e122c9594a74c8c",
            "5dc9da79a70659a9ad559cb701ded9a2ab9d823aad2f4960cfe370eff4604328",
        ];
        let mut tree = Tree::default();
        assert_eq!(
            to_hex(&tree.root()),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        );
        for (hex, root) in leaves.iter().zip(roots) {
            let payload: Vec<u8> = (0..hex.len() / 2)
                .map(|at| u8::from_str_radix(&hex[at * 2..at * 2 + 2], 16).unwrap())
                .collect();
            tree.push(leaf(&payload));
            assert_eq!(to_hex(&tree.root()), root);
        }
    }

    proptest! {
        #[test]
        fn the_incremental_root_matches_the_definition(leaves in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..4), 0..70)) {
            let mut tree = Tree::default();
            for payload in &leaves {
                tree.push(leaf(payload));
            }
            prop_assert_eq!(tree.root(), root_by_definition(&leaves));
            prop_assert_eq!(Tree::from_peaks(tree.size(), tree.peaks().to_vec()), Some(tree));
        }

        #[test]
        fn hex_round_trips_and_parsing_never_panics(hash in any::<Hash>(), text in "\\PC{0,70}") {
            prop_assert_eq!(from_hex(&to_hex(&hash)), Some(hash));
            let _ = from_hex(&text);
        }
    }
}
