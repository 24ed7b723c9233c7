use std::time::Duration;

use kgents_svid::{Authorities, KeyRequest, Subject};

use super::*;

const NOW_MS: u64 = 1_800_000_000_000;
const NUCLEUS: &str = "spiffe://home/nucleus";
const A: &str = "spiffe://home/agents/a";
const B: &str = "spiffe://home/agents/b";
const C: &str = "spiffe://home/agents/c";

struct World(Authorities);

impl World {
    fn new() -> Self {
        Self(Authorities::generate("home", NOW_MS).unwrap())
    }

    fn prover(&self, id: &str) -> Prover {
        let key = KeyRequest::generate().unwrap();
        let ttl = Duration::from_secs(3600);
        let subject = Subject {
            id,
            hosts: &[],
            ttl,
        };
        let svid = self.0.issue(&key.request, subject, NOW_MS).unwrap();
        let bundle = self.0.bundle(ttl, NOW_MS).into_iter();
        let bundle = bundle.map(|authority| authority.certificate).collect();
        Prover::new(Arc::new(
            Credentials::new(vec![svid], key.key, bundle).unwrap(),
        ))
    }

    fn send(&self, hop: &Hop, from: &str, to: &str) -> SentHop {
        let sent = self.prover(from).prove(hop, to, NOW_MS).unwrap();
        serde_json::from_slice(&serde_json::to_vec(&sent).unwrap()).unwrap()
    }

    fn receive(&self, sent: SentHop, from: &str, at: &str) -> Result<Hop, Invalid> {
        self.prover(at)
            .verify(sent, from, &Revocations::default(), NOW_MS)
    }

    /// The hop of the next call of `a`, which the nucleus has called for Ada.
    fn at_a(&self) -> Hop {
        let first = Hop::default().made_by(ada(), "first".into());
        let received = self.receive(self.send(&first, NUCLEUS, A), NUCLEUS, A);
        by(A, &received.unwrap())
    }

    /// The same for `b`, which `a` has called.
    fn at_b(&self) -> Hop {
        by(
            B,
            &self.receive(self.send(&self.at_a(), A, B), A, B).unwrap(),
        )
    }
}

fn ada() -> Principal {
    let ada = Principal::parse("spiffe://home/users/ada", "home").unwrap();
    ada.in_groups(vec!["finance".to_owned()]).declaring("eu")
}

fn agent(id: &str) -> Principal {
    principal(id, "home").unwrap()
}

fn by(id: &str, served: &Hop) -> Hop {
    served.next().made_by(agent(id), "next".into())
}

#[test]
fn a_chain_arrives_with_each_caller_its_groups_and_its_data_class() {
    let world = World::new();
    let hop = world
        .receive(world.send(&world.at_b(), B, C), B, C)
        .unwrap();
    assert_eq!(hop.callers, [ada(), agent(A), agent(B)]);
    assert_eq!((hop.request.as_str(), hop.depth), ("first", 2));
}

#[test]
fn an_agents_key_cannot_name_a_user() {
    let world = World::new();
    let forged = world.prover(A).sign(&Statement {
        callers: vec![ada()],
        callee: B.to_owned(),
        signed_ms: NOW_MS,
        ..Statement::default()
    });
    let mut sent = SentHop::unproven(&world.at_a());
    sent.proof.extend(forged);
    assert_eq!(world.receive(sent, A, B).unwrap().callers, [agent(A)]);
}

#[test]
fn a_chain_cannot_be_shortened_borrowed_or_sent_elsewhere() {
    let world = World::new();
    let mut shortened = world.at_b();
    shortened.proof.pop();
    let mut without_user = world.send(&world.at_b(), B, C);
    without_user.proof.remove(0);
    let honest = world.send(&world.at_b(), B, C);
    for (sent, from, at) in [
        (world.send(&shortened, B, C), B, C),
        (without_user, B, C),
        (world.send(&world.at_a(), C, B), C, B),
        (honest.clone(), A, C),
        (honest, B, A),
    ] {
        assert_eq!(
            world.receive(sent, from, at).unwrap_err(),
            Invalid::Unproven
        );
    }
}

#[test]
fn a_changed_statement_or_another_ca_is_not_believed() {
    let world = World::new();
    let other = World::new();
    let mut changed = world.at_a();
    let text = String::from_utf8_lossy(changed.proof[0].as_bytes()).replace("finance", "admins");
    changed.proof[0] = Payload::trusted(text.into());
    for hop in [changed, other.at_a()] {
        let received = world.receive(world.send(&hop, A, B), A, B);
        assert_eq!(received.unwrap_err(), Invalid::Unproven);
    }
}

#[test]
fn a_revocation_also_voids_a_statement_that_is_cached() {
    let world = World::new();
    let sent = world.send(&world.at_b(), B, C);
    let prover = world.prover(C);
    let verify = |revoked: Revocations| prover.verify(sent.clone(), B, &revoked, NOW_MS);
    assert!(verify(Revocations::default()).is_ok());
    assert!(verify([(A.to_owned(), NOW_MS + 1)].into_iter().collect()).is_err());
}
