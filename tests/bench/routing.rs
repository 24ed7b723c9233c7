//! Routing accuracy and latency, measured with the functions behind `kgents router eval`.
//!
//! The labelled questions of CLINC150 are not in the repository: `--clinc150 DIR`
//! names a folder with `train.jsonl`, `validation.jsonl` and `test.jsonl`. Each line
//! is `{"query", "route"}`, with a null route for an out-of-scope query. Source: Larson et
//! al. 2019, "An Evaluation Dataset for Intent Classification and Out-of-Scope
//! Prediction", <https://github.com/clinc/oos-eval>, CC BY 3.0.
//!
//! Modules: `clinc` (accuracy), `trace` (cache hit rate), `cost` (latency), `zero` (agents without
//! examples), `large` (100,000 skills), `peer` and `onnx` (comparisons with semantic-router and ONNX Runtime).

mod clinc;
mod cost;
mod large;
mod onnx;
mod peer;
mod trace;
mod zero;

use std::sync::Arc;
use std::time::Instant;

use anyhow::Result;
use kgents_authorization::PolicyStore;
use kgents_codecs::Card;
use kgents_engine::deciders::policy::Source;
use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Policy, Router};
use kgents_evaluation::lines::Labelled;
use kgents_evaluation::{Plan, Tier, TrainingInput, Trial, fleet};
use kgents_registry::Encode;

use crate::Settings;
use crate::encoder;
use crate::table::Table;
use clinc::Clinc;

/// With `--quick`, one in this many queries is used.
const ONE_IN: usize = 10;
/// Root of the callers' identities.
const TRUST_DOMAIN: &str = "mesh.local";
/// Permits everything.
const OPEN: &str = "@id(\"open\") permit (principal, action, resource);";
/// Hides a third of CLINC150's agents.
const HIDING: &str = r#"@id("open") permit (principal, action, resource);
@id("hiding") forbid (principal, action, resource is Agent)
when { resource has name && resource.name like "*e" };"#;

/// The deciders and the encoder that all trials share.
struct Mesh {
    router: Router,
    policy: Arc<PolicyStore>,
    encoder: Option<Arc<dyn Encode>>,
}

/// Runs the benchmarks whose data is available.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let mesh = Mesh::open()?;
    let mut tables = vec![zero::run(settings, &mesh)?, large::run(settings, &mesh)?];
    let Some(folder) = &settings.clinc150 else {
        let mut table = Table::new("CLINC150", &[""]);
        table.note("skipped: name its folder with --clinc150 DIR; see tests/bench/routing.rs");
        tables.push(table);
        return Ok(tables);
    };
    let clinc = Clinc::read(folder, settings.quick)?;
    let mut quality = clinc::table(settings.quick);
    let mut repeats = trace::table();
    let mut costs = cost::table();
    for tier in [Tier::Full, Tier::Static] {
        if tier == Tier::Full && mesh.encoder.is_none() {
            quality.note("full: skipped, as no sentence encoder is installed.");
            continue;
        }
        let began = Instant::now();
        let trial = mesh.trial(fleet::of_examples(&clinc.train)?, tier, &[])?;
        clinc.alone(&trial, began.elapsed(), &mut quality)?;
        trace::run(&clinc, &trial, &mut repeats)?;
        cost::run(settings, &clinc, &trial, &mut costs)?;
        if tier == Tier::Full {
            tables.push(onnx::run(&clinc, &trial)?);
        } else {
            mesh.policy.reload(&[policies(HIDING)])?;
            cost::steady_state(settings, &clinc, &trial, ", some agents hidden", &mut costs)?;
            mesh.policy.reload(&[policies(OPEN)])?;
        }
        drop(trial);
        if !settings.quick {
            clinc.calibrated(&mesh, tier, &mut quality)?;
        }
    }
    tables.extend([quality, repeats, costs]);
    tables.push(peer::run(settings, &clinc, &mesh)?);
    Ok(tables)
}

impl Mesh {
    /// Loads one instance of each decider, and the language model if it is installed.
    fn open() -> Result<Self> {
        let config = EngineConfig {
            instances: std::num::NonZeroUsize::MIN,
            ..EngineConfig::default()
        };
        let engine = Engine::new(config)?;
        let read = |name| ArtifactFiles::read(&crate::deciders::components(), name);
        let decider = Policy::load_decider(&engine, &read("policy")?.artifact())?;
        let policy = PolicyStore::open(decider, &[policies(OPEN)], fleet::CLUSTER, TRUST_DOMAIN)?;
        let encoder = encoder::open().ok();
        Ok(Self {
            router: Router::load(&engine, &read("router")?.artifact())?,
            policy: Arc::new(policy),
            encoder: encoder.map(|encoder| Arc::new(encoder) as Arc<dyn Encode>),
        })
    }

    fn trial(
        &self,
        agents: Vec<(String, Card)>,
        tier: Tier,
        calibrate: &[Labelled],
    ) -> Result<Trial> {
        let plan = Plan {
            agents,
            training_input: TrainingInput::default(),
            tier,
            encoder: self.encoder.clone(),
            router: self.router.clone(),
            policy: Arc::clone(&self.policy) as _,
            calibrate,
        };
        Ok(Trial::open(plan, &())?)
    }
}

fn policies(text: &str) -> Source {
    Source {
        name: "bench.cedar".to_owned(),
        text: text.to_owned(),
    }
}

/// Whether the right agent ranks first, even if below the threshold.
fn is_right(decision: &kgents_engine::deciders::router::Decision, line: &Labelled) -> bool {
    let next = decision.alternatives.first().map(|next| &next.agent);
    decision.agent.as_ref().or(next) == line.route.as_ref()
}
