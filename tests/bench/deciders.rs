//! Times loading, instantiating and calling each decider.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Result, ensure};
use futures_util::FutureExt as _;
use kgents_engine::deciders::{agents, health, pheromone, policy, router};
use kgents_engine::{
    Agents, Artifact, ArtifactFiles, Engine, EngineConfig, Error, Health, Pheromones, Policy,
    Router,
};
use kgents_mesh::deciders::HttpRemote;
use kgents_ports::affinity::{Affinity, ReplicaId};
use kgents_tests::{App, Runtime, suite};
use kgents_upstream::balancer::{Balancer, Replica, Replicas};

use crate::Settings;
use crate::table::{Cell, Table};
use crate::timing::{Times, microseconds, milliseconds};

/// 2026-11-24, in milliseconds.
const NOW_MS: u64 = 1_795_500_000_000;

/// Number of policies. All but one apply to other groups.
const POLICIES: usize = 100;

/// The result tables.
struct Results {
    loads: Table,
    calls: Table,
    /// Repetitions of the fastest calls.
    times: usize,
}

/// Measures all five deciders.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let directory = components();
    let engine = Engine::new(EngineConfig::default())?;
    let mut results = Results {
        loads: Table::new(
            "Deciders: loading",
            &[
                "decider",
                "wasm KiB",
                "machine code KiB",
                "load ms",
                "compile and load ms",
                "one more instance µs",
            ],
        ),
        calls: Table::new("Deciders: one warm call", &["call", "median µs", "p99 µs"]),
        times: if settings.quick { 2_000 } else { 20_000 },
    };
    results.loads.note(format!(
        "Loading creates {} instances and a spare. At startup the mesh loads precompiled code, \
         which avoids the compile time.",
        engine.config().instances
    ));
    let read = |name| ArtifactFiles::read(&directory, name);
    results.router(&engine, &read("router")?.artifact())?;
    results.pheromone(&engine, &read("pheromone")?.artifact())?;
    results.health(&engine, &read("health")?.artifact())?;
    results.agents(&engine, &read("agents")?.artifact())?;
    results.policy(&engine, &read("policy")?.artifact())?;
    results.calls.note(
        "Baseline: the smallest call (`health: no probes`) is the overhead of a WebAssembly call. \
         p99 is wall time, so it includes noise from other processes.",
    );
    Ok(vec![results.loads, results.calls])
}

/// The folder of the built deciders.
pub fn components() -> PathBuf {
    let given = std::env::var_os("KGENTS_COMPONENTS").map(PathBuf::from);
    given.unwrap_or_else(|| Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/components"))
}

impl Results {
    /// Loads a decider without precompiled code and with it, and instantiates.
    fn load<T, I>(
        &mut self,
        artifact: &Artifact<'_>,
        load: impl Fn(&Artifact<'_>) -> std::result::Result<T, Error>,
        instantiate: impl Fn(&T) -> std::result::Result<I, Error>,
    ) -> Result<T> {
        let began = Instant::now();
        load(&Artifact {
            precompiled: None,
            ..*artifact
        })?;
        let compiled = began.elapsed();
        let loading = Times::try_measure(3, || load(artifact))?;
        let handle = load(artifact)?;
        let instance = Times::try_measure(self.times.div_ceil(20), || instantiate(&handle))?;
        let code = artifact.precompiled.as_ref().map(|code| code.cwasm.len());
        let kibibytes = |bytes: usize| Cell::Number(bytes as f64 / 1024.0, 0);
        self.loads.row([
            Cell::text(artifact.name),
            kibibytes(artifact.wasm.len()),
            code.map_or(Cell::Missing, kibibytes),
            milliseconds(loading.median(), 2),
            milliseconds(compiled, 0),
            microseconds(instance.median(), 1),
        ]);
        Ok(handle)
    }

    /// Measures a call with `self.times / share` repetitions.
    fn call<T, E: std::error::Error + Send + Sync + 'static>(
        &mut self,
        name: &str,
        share: usize,
        work: impl FnMut() -> std::result::Result<T, E>,
    ) -> Result<()> {
        let times = Times::try_measure((self.times / share).max(5), work)?;
        self.calls.row([
            Cell::text(name),
            microseconds(times.median(), 2),
            microseconds(times.quantile(0.99), 2),
        ]);
        Ok(())
    }

    fn router(&mut self, engine: &Engine, artifact: &Artifact<'_>) -> Result<()> {
        let router = self.load(
            artifact,
            |artifact| Router::load(engine, artifact),
            Router::instantiate,
        )?;
        let question = router::Question {
            text: "translate this contract into German".into(),
            target: None,
            accept: 0.8,
        };
        let candidate = |number: u16| router::Candidate {
            agent: format!("agent-{number}"),
            cluster: "local".into(),
            skill: "translation of legal texts".into(),
            lexical: f32::from(number) / 3.0,
            coverage: 0.5,
            vector: Some(f32::from(number) / 40.0),
            is_taught: false,
        };
        let empty = router::Evidence {
            exact: None,
            rule: None,
            conversation: None,
            cache: None,
            similar: None,
            classifier: None,
            search: None,
            fallback: None,
        };
        let full = router::Evidence {
            exact: Some(Vec::new()),
            rule: Some(None),
            conversation: Some(None),
            cache: Some(None),
            similar: Some(None),
            classifier: Some(None),
            search: Some(router::Found {
                candidates: (0..32).map(candidate).collect(),
                encoder: Some("minilm".into()),
            }),
            fallback: Some(None),
        };
        self.call("router: no evidence yet", 1, || {
            router.decide(&question, &empty)
        })?;
        self.call("router: 32 candidates", 1, || {
            router.decide(&question, &full)
        })?;
        let model = router.model(&trained_tables())?;
        let vectors = router::Vectors {
            words: direction(7).collect(),
            plain: direction(7).collect(),
            sentence: None,
        };
        let ranked = model.rank(&vectors, 32)?;
        ensure!(
            ranked.first().is_some_and(|best| best.route == 7),
            "the query should rank route 7 first: {ranked:?}"
        );
        self.call("router: rank 150 routes by words", 1, || {
            model.rank(&vectors, 32)
        })?;
        self.call("router: judge 32 of them, 100 examples each", 1, || {
            model.judge(&vectors, &ranked)
        })
    }

    fn pheromone(&mut self, engine: &Engine, artifact: &Artifact<'_>) -> Result<()> {
        let load = |artifact: &Artifact<'_>| Pheromones::load(engine, artifact);
        let pheromones = self.load(artifact, load, Pheromones::instantiate)?;
        let draft = pheromone::Draft {
            kind: "WARNING".into(),
            source: "b-gent".into(),
            initial_intensity: None,
            half_life_minutes: None,
            target: None,
            ttl_seconds: None,
        };
        let one = pheromones
            .accept(&draft, &[], NOW_MS)?
            .map_err(|problems| anyhow::anyhow!("refused: {problems:?}"))?;
        let many = vec![one.clone(); 100];
        let filter = pheromone::Filter {
            kind: Some("WARNING".into()),
            target: None,
            min_intensity: 0.1,
            limit: 10,
        };
        let later = NOW_MS + 60_000;
        self.call("pheromone: accept", 1, || {
            pheromones.accept(&draft, &[], NOW_MS)
        })?;
        self.call("pheromone: intensity", 1, || {
            pheromones.intensity(&one, later)
        })?;
        self.call("pheromone: sense among 100", 2, || {
            pheromones.sense(&many, &filter, later)
        })
    }

    fn health(&mut self, engine: &Engine, artifact: &Artifact<'_>) -> Result<()> {
        let health = self.load(
            artifact,
            |artifact| Health::load(engine, artifact),
            Health::instantiate,
        )?;
        let probe = |number: u64| health::Probe {
            at_ms: NOW_MS + number,
            outcome: health::Outcome::Answered(12),
        };
        let probes: Vec<_> = (0..10).map(probe).collect();
        let limits = health::Limits {
            slow_ms: 5_000,
            failures: 3,
            stale_ms: 60_000,
        };
        self.call("health: no probes", 1, || health.judge(&[], limits, NOW_MS))?;
        self.call("health: 10 probes", 1, || {
            health.judge(&probes, limits, NOW_MS + 10)
        })?;
        self.replicas(&health)
    }

    /// Compares the native balancer with the least that it would ask of the health decider.
    fn replicas(&mut self, health: &Health) -> Result<()> {
        let probed = health::Verdict {
            status: health::Status::Healthy,
            reason: String::new(),
        };
        let calls = [vec![health::Call {
            at_ms: NOW_MS,
            fault: None,
        }]];
        self.call("health: the calls of 3 replicas", 1, || {
            (0..3).try_for_each(|_| health.assess(&probed, &[], &calls, NOW_MS).map(drop))
        })?;
        let balancer = Balancer::default();
        let list = [1, 2, 3].map(|id| Replica {
            id: ReplicaId(id),
            is_ready: true,
        });
        self.call("native: a call balanced over 3 replicas", 1, || {
            let replicas = Replicas {
                name: "agent",
                list: &list,
                probe: &|_| None,
            };
            let affinity = Affinity::default();
            let sending = balancer.send(replicas, false, &affinity, |_| Box::pin(async { Ok(()) }));
            sending.now_or_never().transpose()
        })
    }

    fn agents(&mut self, engine: &Engine, artifact: &Artifact<'_>) -> Result<()> {
        let agents = self.load(
            artifact,
            |artifact| Agents::load(engine, artifact),
            Agents::instantiate,
        )?;
        let message = agents::Message {
            agent: "b-gent".into(),
            text: "How many tokens does translation have left?".into(),
            data: None,
        };
        let outcome = agents::Outcome::Balance(agents::Account {
            name: "translation".into(),
            allocated: 1_000,
            spent: 400,
            reserved: 100,
            free: 500,
            window: "day".into(),
        });
        self.call("agents: plan", 1, || agents.plan(&message))?;
        self.call("agents: phrase", 1, || agents.phrase(&outcome))
    }

    fn policy(&mut self, engine: &Engine, artifact: &Artifact<'_>) -> Result<()> {
        let load = |artifact: &Artifact<'_>| Policy::load_decider(engine, artifact);
        // Asking for the schema takes a fresh instance.
        let policy = self.load(artifact, load, Policy::schema)?;
        let source = policy::Source {
            name: "measured.cedar".into(),
            text: (0..POLICIES).map(permit).collect(),
        };
        let sources = [source];
        let subject = policy::Subject {
            kind: policy::Kind::User,
            id: "ada".into(),
            groups: vec!["everyone".into(), "group-7".into()],
            attributes: Vec::new(),
        };
        let query = policy::Query {
            action: "invoke".into(),
            resource_kind: policy::Kind::Agent,
            resource_id: "agent-7".into(),
            resource_groups: Vec::new(),
            resource_attributes: Vec::new(),
            context: Vec::new(),
        };
        let batch = vec![query.clone(); 100];
        let one = [query];
        let set = policy.load(&sources)?;
        let verdicts = set.evaluate(&subject, &one)?;
        let allowed = verdicts.first().is_some_and(|verdict| verdict.allowed);
        ensure!(
            allowed,
            "the measured query should be allowed: {verdicts:?}"
        );
        self.call("policy: 1 query, 100 policies", 1, || {
            set.evaluate(&subject, &one)
        })?;
        self.call("policy: 100 queries, 100 policies", 40, || {
            set.evaluate(&subject, &batch)
        })?;
        self.call("policy: load 100 policies, one instance", 1_000, || {
            set.instantiate()
        })?;
        self.call("policy: load 100 policies, all instances", 1_000, || {
            policy.load(&sources)
        })?;
        let sources = [policy::Source {
            name: "measured.cedar".into(),
            text: (0..10 * POLICIES).map(permit).collect(),
        }];
        let runtimes = [Some(Runtime::Ours), Runtime::spin()];
        for runtime in runtimes.into_iter().flatten() {
            let only = ["--component-id", "policy"];
            let app = App::with(
                &runtime,
                &suite::manifest(),
                &suite::UNUSED_VARIABLES,
                &only,
            );
            let remote = HttpRemote::new(app.url())?;
            let set = policy
                .clone()
                .with_remote(Arc::new(remote))
                .load(&sources)?;
            let name = format!("policy on {}: 1 query, 1,000 policies", runtime.name());
            self.call(&name, 20, || set.evaluate(&subject, &one))?;
        }
        Ok(())
    }
}

/// Routes of the measured model.
const ROUTES: usize = 150;
/// Examples per route.
const EXAMPLES: usize = 100;
/// Dimensions of the model's vectors.
const DIMENSIONS: usize = 64;

/// A pseudo-random unit vector for each route.
fn direction(route: usize) -> impl Iterator<Item = f32> {
    let mixed = (route as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let sign = move |bit: usize| if mixed >> bit & 1 == 0 { 0.125 } else { -0.125 };
    (0..DIMENSIONS).map(sign)
}

/// A model whose examples equal their route's vector. The values do not affect the timing.
fn trained_tables() -> router::Tables {
    let step = |x: f32| if x > 0.0 { 127 } else { -127 };
    let routes = || (0..ROUTES).flat_map(|route| std::iter::repeat_n(route, EXAMPLES));
    let examples = router::Examples {
        steps: routes()
            .flat_map(|route| direction(route).map(step))
            .collect(),
        scales: vec![0.125 / 127.0; ROUTES * EXAMPLES],
    };
    let route = |number: usize| router::Route {
        agent: format!("agent-{number}"),
        cluster: "local".into(),
        skill: "translation of legal texts".into(),
        examples: EXAMPLES as u32,
        is_taught: true,
    };
    let logistic = |weights: &[f32]| router::Logistic {
        intercept: -4.0,
        weights: weights.to_vec(),
    };
    router::Tables {
        routes: (0..ROUTES).map(route).collect(),
        words: router::Head {
            dimensions: DIMENSIONS as u32,
            weights: (0..ROUTES).flat_map(direction).collect(),
            biases: vec![0.0; ROUTES],
        },
        words_examples: examples.clone(),
        plain_examples: examples,
        words_calibration: router::Calibration {
            in_scope: logistic(&[4.0, 2.0, 1.0, 1.0]),
            right: logistic(&[1.0, 1.0]),
        },
        sentences: None,
    }
}

fn permit(number: usize) -> String {
    format!(
        "@id(\"p{number}\") permit(principal in Group::\"group-{number}\", \
         action == Action::\"invoke\", resource == Agent::\"agent-{number}\");\n"
    )
}
