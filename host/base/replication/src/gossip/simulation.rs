//! A seeded network of [`Node`]s, for tests and benchmarks. Each node runs one round a second, at
//! its own offset. Exchanges take no simulated time, but do encode and decode their messages.

use bytes::Bytes;

use super::{Fault, Head, Identity, LEGS_MAX, Message, Node, Snapshot, digest};

/// The simulated clusters.
pub struct Network {
    /// Cluster `n` is called `cN`.
    pub nodes: Vec<Node>,
    /// The network partition of each node. Only nodes with equal values can communicate.
    pub sides: Vec<u8>,
    /// The percentage of exchanges that lose a message.
    pub loss_percent: u64,
    /// The simulated time.
    pub now_ms: u64,
    /// Bytes sent so far.
    pub bytes: u64,
    state: u64,
}

/// The head of a cluster without items.
pub fn head(name: &str) -> Head {
    Head {
        name: name.to_owned(),
        trust_domain: format!("{name}.example"),
        ..Head::default()
    }
}

impl Network {
    /// Creates `count` clusters that all know each other.
    ///
    /// # Errors
    /// When a head cannot be signed.
    pub fn joined(count: usize, seed: u64) -> Result<Self, Fault> {
        let mut nodes = Vec::new();
        for number in 0..count {
            let identity = Identity::new(digest(format!("{seed} {number}").as_bytes()));
            let mut node =
                Node::restore(identity.map_err(|_| Fault::Malformed)?, Snapshot::default())?;
            node.publish(head(&format!("c{number}")), Vec::new())?;
            nodes.push(node);
        }
        let heads: Vec<_> = nodes.iter().filter_map(Node::own).cloned().collect();
        for node in &mut nodes {
            heads.iter().for_each(|head| node.insert(head.clone(), 0));
        }
        Ok(Self {
            nodes,
            sides: vec![0; count],
            loss_percent: 0,
            now_ms: 0,
            bytes: 0,
            state: seed,
        })
    }

    /// The next random number. Source: SplitMix64.
    pub fn random(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Makes a cluster publish `count` new items, each about the size of a card.
    ///
    /// # Errors
    /// When its head cannot be signed.
    pub fn change(&mut self, number: usize, count: usize) -> Result<(), Fault> {
        let items = (0..count)
            .map(|_| (Bytes::from(self.random().to_le_bytes().repeat(128)), 0))
            .collect();
        let node = self.nodes.get_mut(number).ok_or(Fault::Malformed)?;
        node.publish(head(&format!("c{number}")), items)
    }

    /// Advances the simulation by 100 ms.
    pub fn step(&mut self) {
        let phase = (self.now_ms / 100 % 10) as usize;
        self.now_ms += 100;
        for from in (phase..self.nodes.len()).step_by(10) {
            let now_ms = self.now_ms;
            let mut random = [self.random(), self.random()].into_iter();
            let chosen = self
                .nodes
                .get_mut(from)
                .map(|node| node.choose(now_ms, || random.next().unwrap_or(0)));
            for id in chosen.unwrap_or_default() {
                let to = self.nodes.iter().position(|node| node.identity.id() == id);
                let was_answered = to.and_then(|to| self.exchange(from, to)).is_some();
                let contact = self.nodes.get_mut(from).and_then(|node| node.contact(&id));
                contact
                    .into_iter()
                    .for_each(|contact| contact.ended(now_ms, was_answered));
            }
        }
    }

    /// Runs until all members have the same heads and items. Returns the elapsed milliseconds, or
    /// `None` after a minute.
    pub fn converge(&mut self) -> Option<u64> {
        let began_ms = self.now_ms;
        while self.now_ms - began_ms < 60_000 {
            let evicted = |node: &Node| {
                self.nodes.iter().any(|other| {
                    other
                        .cluster(&node.identity.id())
                        .is_some_and(|one| one.entry.member().is_none())
                })
            };
            let first = self.nodes.first()?;
            if self.nodes.iter().all(|node| {
                (node.summary == first.summary && node.incomplete.is_empty()) || evicted(node)
            }) {
                return Some(self.now_ms - began_ms);
            }
            self.step();
        }
        None
    }

    fn exchange(&mut self, from: usize, to: usize) -> Option<()> {
        let is_lossy = self.random() % 100 < self.loss_percent;
        // Drop one of the first four messages.
        let lost = is_lossy.then(|| self.random() % 4);
        let are_connected = self.sides.get(from) == self.sides.get(to);
        let [mut sender, mut receiver] = self
            .nodes
            .get_disjoint_mut([from, to])
            .ok()
            .filter(|_| are_connected)?;
        receiver.contact(&sender.identity.id())?;
        let mut message = sender.open(&receiver.identity.id());
        for leg in 0..2 * LEGS_MAX as u64 {
            if leg % 2 == 0 && message.is_empty() {
                break;
            }
            let bytes = message.encode(self.now_ms);
            self.bytes += bytes.len() as u64;
            let (_, decoded) = Message::decode(&bytes).ok().filter(|_| lost != Some(leg))?;
            message = receiver.receive(&sender.identity.id(), decoded, self.now_ms);
            std::mem::swap(&mut sender, &mut receiver);
        }
        lost.is_none().then_some(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Reachability, Timing};
    use super::*;

    const CLUSTERS: usize = 12;

    /// Applies one random event. Only the last two clusters can be evicted.
    fn disturb(network: &mut Network, backups: &[Node]) {
        let number = network.random() as usize % CLUSTERS;
        let seed = digest(&network.random().to_le_bytes());
        let now_ms = network.now_ms;
        match network.random() % 12 {
            0 => {
                network.sides = (0..CLUSTERS)
                    .map(|_| (network.random() % 3) as u8)
                    .collect()
            }
            1 => network.sides.fill(0),
            2 => {
                let rotated = network.nodes[number].identity.rotated(seed).unwrap();
                network.nodes[number].rotate(rotated).unwrap();
            }
            3 => {
                let node = &mut network.nodes[number];
                node.sweep();
                *node = Node::restore(node.identity.clone(), node.snapshot()).unwrap();
            }
            4 if number > 0 => {
                let identity = network.nodes[number].identity.clone();
                network.nodes[number] =
                    Node::restore(identity.clone(), backups[number].snapshot()).unwrap();
                network.nodes[number].rotate(identity).unwrap();
            }
            5 if number >= CLUSTERS - 2 => {
                let id = network.nodes[number].identity.id();
                network.nodes[0]
                    .evict(id, &format!("c{number}"), now_ms)
                    .unwrap();
            }
            count => network.change(number, count as usize % 4).unwrap(),
        }
    }

    #[test]
    fn members_agree_after_partitions_losses_restarts_rotations_and_evictions() {
        for seed in 0..25 {
            let mut network = Network::joined(CLUSTERS, seed).unwrap();
            let backups = network.nodes.clone();
            network.loss_percent = 20;
            for _ in 0..60 {
                disturb(&mut network, &backups);
                (0..5).for_each(|_| network.step());
            }
            network.sides.fill(0);
            let members = 0..CLUSTERS - 2;
            let published = |network: &Network, number: usize| {
                network.nodes[number].own().unwrap().member().cloned()
            };
            let expected: Vec<_> = members
                .clone()
                .map(|number| published(&network, number))
                .collect();
            assert!(network.converge().is_some(), "seed {seed}");
            for (number, expected) in members.clone().zip(&expected) {
                for node in &network.nodes[members.clone()] {
                    let known = node.cluster(&network.nodes[number].identity.id()).unwrap();
                    assert_eq!(
                        known.complete.as_ref().unwrap().member(),
                        expected.as_ref(),
                        "seed {seed}"
                    );
                    let listing = &expected.as_ref().unwrap().listing;
                    assert!(
                        listing.iter().all(|one| node.item(&one.digest).is_some()),
                        "seed {seed}"
                    );
                    assert_eq!(known.contact.fault, None, "seed {seed}");
                }
            }
        }
    }

    #[test]
    fn a_silent_cluster_is_stale_then_unavailable_then_expired_and_comes_back() {
        let mut network = Network::joined(3, 1).unwrap();
        let timing = Timing {
            stale_ms: 10_000,
            expire_ms: 60_000,
        };
        let mut seen = Vec::new();
        for step in 0..720 {
            network.sides[2] = u8::from(step < 700);
            network.step();
            let third = network.nodes[0]
                .cluster(&network.nodes[2].identity.id())
                .unwrap();
            seen.push(third.contact.reachability(timing, network.now_ms));
        }
        seen.dedup();
        use Reachability::*;
        assert_eq!(seen, [Live, Stale, Unavailable, Expired, Live]);
    }
}
