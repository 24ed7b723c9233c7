//! Proofs that a tree extends an earlier one, and that it includes a record. Source: RFC 9162,
//! sections 2.1.3 and 2.1.4.

use crate::chain;
use crate::disk::Disk;
use crate::error::Error;
use crate::merkle::{Hash, Tree, node};
use crate::recovery::read_leaves;

/// Returns the tree of the log's first `size` records, or `None` if the log is shorter. Reads one
/// segment's leaf hashes, which [`verify`](fn@crate::verify) checks against the records.
pub fn tree_at(disk: &dyn Disk, size: u64) -> Result<Option<Tree>, Error> {
    Ok(read(disk, size, size)?.map(|(tree, _)| tree))
}

/// Proves that the log at `new` records extends the log at `old`. `None` if the log is shorter.
pub fn prove(disk: &dyn Disk, old: u64, new: u64) -> Result<Option<Vec<Hash>>, Error> {
    if old == 0 || old >= new {
        return Ok((old <= new).then(Vec::new));
    }
    Ok(read(disk, old, new)?.map(|(tree, added)| proof(&tree, &added)))
}

/// Proves that the log at `size` records includes the record at `index`. `None` if it does not.
pub fn prove_inclusion(disk: &dyn Disk, index: u64, size: u64) -> Result<Option<Vec<Hash>>, Error> {
    Ok(read(disk, index, size)?
        .filter(|_| index < size)
        .map(|(before, rest)| audit_path(&before, &rest)))
}

/// The siblings of the first leaf after `before`, from the bottom up.
#[expect(
    clippy::arithmetic_side_effects,
    reason = "start <= before.size() < end throughout"
)]
fn audit_path(before: &Tree, rest: &[Hash]) -> Vec<Hash> {
    let mut start = 0;
    let mut end = before.size() + rest.len() as u64;
    let mut peaks = before.peaks().iter();
    let mut path = Vec::new();
    while end - start > 1 {
        let middle = start + (1 << (end - start - 1).ilog2());
        if before.size() < middle {
            path.push(root(rest.get(
                (middle - before.size()) as usize..(end - before.size()) as usize,
            )));
            end = middle;
        } else {
            path.extend(peaks.next());
            start = middle;
        }
    }
    path.reverse();
    path
}

fn root(leaves: Option<&[Hash]>) -> Hash {
    let mut tree = Tree::default();
    leaves
        .unwrap_or_default()
        .iter()
        .for_each(|leaf| tree.push(*leaf));
    tree.root()
}

/// Whether the proof leads from the leaf at `index` to the root of a tree, given by size and root.
#[must_use]
pub fn is_included((mut index, mut hash): (u64, Hash), tree: (u64, Hash), proof: &[Hash]) -> bool {
    let Some(mut last) = tree.0.checked_sub(1).filter(|last| index <= *last) else {
        return false;
    };
    for sibling in proof {
        while index == last && index & 1 == 0 && index != 0 {
            index >>= 1;
            last >>= 1;
        }
        if last == 0 {
            return false;
        }
        hash = if index & 1 == 1 {
            node(sibling, &hash)
        } else {
            node(&hash, sibling)
        };
        index >>= 1;
        last >>= 1;
    }
    (last, hash) == (0, tree.1)
}

/// The tree at `old`, and the leaves from there to `new`.
fn read(disk: &dyn Disk, old: u64, new: u64) -> Result<Option<(Tree, Vec<Hash>)>, Error> {
    let links = chain::load(disk)?.links;
    let first = links.iter().rposition(|link| link.header.first <= old);
    let links = first
        .and_then(|first| links.get(first..))
        .unwrap_or_default();
    let Some(mut tree) = links.first().and_then(|link| link.header.tree()) else {
        return Ok(None);
    };
    let mut added = Vec::new();
    for (index, link) in links
        .iter()
        .enumerate()
        .take_while(|(_, link)| link.header.first < new)
    {
        let end = links
            .get(index.saturating_add(1))
            .map_or(new, |next| next.header.first.min(new));
        let leaves = read_leaves(disk, link.number)?;
        for (position, leaf) in (link.header.first..end).zip(leaves.as_chunks::<32>().0) {
            if position < old {
                tree.push(*leaf)
            } else {
                added.push(*leaf)
            }
        }
    }
    let is_complete = tree.size() == old && added.len() as u64 == new.saturating_sub(old);
    Ok(is_complete.then_some((tree, added)))
}

/// Builds the consistency proof. Every left sibling on the path is a peak (the root of a complete
/// subtree) of the old tree, and every right sibling is computed from the added leaves.
#[expect(
    clippy::arithmetic_side_effects,
    reason = "start < old.size() < end throughout"
)]
fn proof(old: &Tree, added: &[Hash]) -> Vec<Hash> {
    let mut start = 0;
    let mut end = old.size() + added.len() as u64;
    let mut peaks = old.peaks().iter();
    let mut proof = Vec::new();
    while end != old.size() {
        let middle = start + (1 << (end - start - 1).ilog2());
        if old.size() <= middle {
            proof.push(root(
                added.get((middle - old.size()) as usize..(end - old.size()) as usize),
            ));
            end = middle;
        } else {
            proof.extend(peaks.next());
            start = middle;
        }
    }
    // Without a left sibling this peak is the old root, which the verifier has.
    proof.extend(peaks.next().filter(|_| start > 0));
    proof.reverse();
    proof
}

/// Whether the proof shows that the tree `new` extends `old`, each given by size and root.
#[must_use]
pub fn is_consistent(old: (u64, Hash), new: (u64, Hash), proof: &[Hash]) -> bool {
    let (Some(mut first), Some(mut second), true) =
        (old.0.checked_sub(1), new.0.checked_sub(1), old.0 < new.0)
    else {
        return proof.is_empty() && (old == new || (old.0 == 0 && new.0 > 0));
    };
    let mut path = old
        .0
        .is_power_of_two()
        .then_some(&old.1)
        .into_iter()
        .chain(proof);
    let Some((mut old_root, mut new_root)) = path.next().map(|hash| (*hash, *hash)) else {
        return false;
    };
    while first & 1 == 1 {
        first >>= 1;
        second >>= 1;
    }
    for hash in path {
        if second == 0 {
            return false;
        }
        if first & 1 == 1 || first == second {
            old_root = node(hash, &old_root);
            new_root = node(hash, &new_root);
            while first & 1 == 0 && first != 0 {
                first >>= 1;
                second >>= 1;
            }
        } else {
            new_root = node(&new_root, hash);
        }
        first >>= 1;
        second >>= 1;
    }
    (old_root, new_root, second) == (old.1, new.1, 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::merkle::leaf;

    fn tree(leaves: &[Hash]) -> Tree {
        let mut tree = Tree::default();
        leaves.iter().for_each(|leaf| tree.push(*leaf));
        tree
    }

    #[test]
    fn proofs_are_those_of_the_example_in_rfc_9162() {
        let d: Vec<Hash> = (0..7).map(|number| leaf(&[number])).collect();
        let of = |range: std::ops::Range<usize>| tree(&d[range]).root();
        assert_eq!(
            proof(&tree(&d[..3]), &d[3..]),
            [d[2], d[3], of(0..2), of(4..7)]
        );
        assert_eq!(proof(&tree(&d[..4]), &d[4..]), [of(4..7)]);
        assert_eq!(proof(&tree(&d[..6]), &d[6..]), [of(4..6), d[6], of(0..4)]);
    }

    #[test]
    fn an_inclusion_proof_fails_for_another_leaf_or_index() {
        let leaves: Vec<Hash> = (0..40).map(|number| leaf(&[number])).collect();
        for (index, size) in (1..40).flat_map(|size| (0..size).map(move |index| (index, size))) {
            let path = audit_path(&tree(&leaves[..index]), &leaves[index..size]);
            let head = (size as u64, tree(&leaves[..size]).root());
            assert!(
                is_included((index as u64, leaves[index]), head, &path),
                "{index} {size}"
            );
            assert!(!is_included((index as u64, leaves[index + 1]), head, &path));
            assert!(!is_included((index as u64 + 1, leaves[index]), head, &path));
        }
    }

    #[test]
    fn only_an_extension_is_consistent() {
        let leaves: Vec<Hash> = (0..40).map(|number| leaf(&[number])).collect();
        let head = |size: usize| (size as u64, tree(&leaves[..size]).root());
        for (old, new) in (2..40).flat_map(|new| (1..new).map(move |old| (old, new))) {
            let proof = proof(&tree(&leaves[..old]), &leaves[old..new]);
            assert!(is_consistent(head(old), head(new), &proof), "{old} {new}");
            assert!(!is_consistent((old as u64, [0; 32]), head(new), &proof));
            assert!(!is_consistent(head(old), (new as u64, [0; 32]), &proof));
            assert!(!is_consistent(head(old), head(new), &proof[1..]));
            assert!(!is_consistent(head(new), head(old), &[]));
        }
    }
}
