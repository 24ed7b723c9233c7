//! Reflexes in an in-process nucleus: CPU use of 10,000 that run every 100 ms, and the latency of
//! request rules.

use kgents_ports::Interceptor;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use kgents_engine::deciders::policy::Source;
use kgents_engine::{AllFiles, Deciders, Engine, EngineConfig};
use kgents_exchange::{InboundCall, ReplyBody};
use kgents_history::Limits;
use kgents_identity::Grant;
use kgents_nucleus::{HistorySettings, Nucleus, Settings as Parts};
use kgents_ports::InterceptedCall;
use kgents_ports::clock::{Clock as _, SystemClock};
use kgents_ports::lineage::Lineage;
use kgents_ports::principal::Principal;
use kgents_reflex_host::reflexes::Owner;
use kgents_types::{Call, Message, Operation, Payload, PheromoneDraft, Target};
use kgents_upstream::dial::{Allow, Timeouts};

use super::{ReflexTemplate, compiled, shipped};
use crate::deciders::components;
use crate::table::{Cell, Table};
use crate::timing::microseconds;
use crate::{Settings, process};

/// A rule on three strong warnings. `CONDITION` is replaced by `PAUSING` or `EVALUATING`.
const RULE: &str = r#"
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: measured }
spec:
  trigger: { sense: { type: WARNING, every: 100ms } }
  memory: { last: { type: timestamp } }
  when: >-
    sensed.filter(p, p.intensity > 0.5).size() >= 3 && (CONDITION)
  then: [ { remember: { last: "${now}" } } ]
"#;

/// Fires, then pauses for ten minutes.
const PAUSING: &str = r#"!has(memory.last) || now - memory.last >= duration("10m")"#;

/// Always false, but must be evaluated each time.
const EVALUATING: &str = r#"has(memory.last) && sensed.exists(p, p.source == "nobody")"#;

const POLICIES: &str = r#"
@id("all") permit (principal == User::"ada", action, resource);
@id("reflexes") permit (principal is Reflex, action, resource);
"#;

/// The length of a CPU measurement.
const DURATION: Duration = Duration::from_secs(5);

struct Mesh {
    nucleus: Nucleus,
    runtime: tokio::runtime::Runtime,
}

impl Mesh {
    fn open(folder: &Path) -> Result<Self> {
        let files = AllFiles::read(&components())?;
        let deciders = Deciders::load(&Engine::new(EngineConfig::default())?, &files.artifacts())?;
        let second = Duration::from_secs(1);
        let parts = Parts {
            state: kgents_storage_backend::State::in_folder(folder),
            owner_retention: kgents_records::store::Retention {
                owners: Duration::MAX,
                tombstones: None,
            },
            trust_domain: "mesh.local".into(),
            cluster: "local".into(),
            anonymous: false,
            allow: Allow::new(Vec::new()),
            notify: Allow::new(Vec::new()),
            reached_at: None,
            issuer: None,
            sign_on: None,
            cards: kgents_registry::cards::Settings::default(),
            timeouts: Timeouts {
                connect: second,
                answer: second,
                probe: second,
            },
            programs: Default::default(),
            accept: 0.8,
            locality: kgents_routing::pipeline::Locality::default(),
            fallback: None,
            approval_ttl: second,
            approval_wait: second,
            probe_every: second * 60,
            policies: vec![Source {
                name: "all.cedar".into(),
                text: POLICIES.into(),
            }],
            budgets: Vec::new(),
            shares: None,
            claim_tokens_max: 100_000,
            delegation: Default::default(),
            decisions: kgents_routing::route_cache::Settings::default(),
            // The default settings.
            history: Some(HistorySettings {
                limits: Limits::default(),
                has_text: false,
            }),
            encoder: None,
        };
        std::fs::create_dir_all(folder)?;
        Ok(Self {
            nucleus: Nucleus::open(
                parts,
                &deciders,
                std::sync::Arc::new(kgents_ports::clock::SystemClock),
                &mut Default::default(),
            )?,
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()?,
        })
    }

    fn warn(&self, intensity: f64) -> Result<()> {
        let grant = Grant {
            subject: "spiffe://mesh.local/users/ada".parse()?,
            audience: "mesh.local".into(),
            ttl: Duration::from_secs(60),
        };
        let token = self.nucleus.authority.issue(&grant, SystemClock.now_ms())?;
        let call = call(
            Target::Mesh,
            Operation::Emit(PheromoneDraft {
                kind: "WARNING".into(),
                intensity: Some(intensity),
                half_life_minutes: Some(1_000.0),
                target: None,
                ttl_seconds: None,
                payload: None,
            }),
        );
        let arrival = InboundCall {
            peer: None,
            call: Ok(call),
            token: Some(token),
            base_url: "".into(),
        };
        let reply = self
            .runtime
            .block_on(self.nucleus.exchange.handle_inbound(arrival));
        let is_done = matches!(reply.body, ReplyBody::Once(Ok(_)));
        ensure!(is_done, "the mesh rejected the warning");
        Ok(())
    }

    /// CPU use of this process, in cores.
    fn cores(&self) -> Result<f64> {
        let spent = || process::cpu(std::process::id()).context("no /proc");
        let began = Instant::now();
        let before = spent()?;
        std::thread::sleep(DURATION);
        Ok((spent()? - before).as_secs_f64() / began.elapsed().as_secs_f64())
    }
}

fn call(target: Target, operation: Operation) -> Call {
    Call {
        target,
        operation,
        tenant: None,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    }
}

/// Runs `count` reflexes. The target is divided by `share`.
pub fn run(settings: &Settings, count: usize, share: usize) -> Result<Table> {
    let mut table = Table::new(
        "Reflexes: CPU use of many reflexes in a mesh",
        &["", "cores", "target cores"],
    );
    let target_cores = 0.5 / share as f64;
    let mut row = |label: &str, cores: f64, target_cores: Option<f64>| {
        let target_cores =
            target_cores.map_or(Cell::Missing, |target_cores| Cell::Number(target_cores, 2));
        table.row([Cell::text(label), Cell::Number(cores, 3), target_cores]);
    };
    let mesh = Mesh::open(&settings.work.join("idle"))?;
    row("no reflexes", mesh.cores()?, None);
    drop(mesh);
    let pausing = [
        ("no pheromones", &[][..]),
        ("three warnings, one of them strong", &[0.9, 0.4, 0.3]),
        ("three strong warnings, paused after firing", &[0.9, 0.9]),
    ];
    let evaluating = [("three strong warnings, always evaluated", &[0.9; 3][..])];
    for (name, condition, situations) in [
        ("pausing", PAUSING, &pausing[..]),
        ("evaluating", EVALUATING, &evaluating[..]),
    ] {
        let folder = settings.work.join(name);
        let mesh = Mesh::open(&folder)?;
        let rule = RULE.replace("CONDITION", condition);
        let template = ReflexTemplate::open(&compiled(settings, &rule)?)?;
        let cache = template.cache(&folder.join("reflexes"))?;
        for number in 0..count {
            let (component, code) = template.copy(number);
            let reflex = cache.deploy(&component, Some(&code))?;
            mesh.nucleus
                .reflexes
                .deploy(Arc::new(reflex), Owner::Folder)?;
        }
        for (label, warnings) in situations {
            warnings.iter().try_for_each(|one| mesh.warn(*one))?;
            // Let every reflex run once and store its state.
            std::thread::sleep(Duration::from_secs(2));
            row(label, mesh.cores()?, Some(target_cores));
        }
    }
    table.note(format!(
        "{count} reflexes check every 100 ms for three strong warnings, and fire at most every ten \
         minutes. CPU time of the whole process, over {} s per row.",
        DURATION.as_secs()
    ));
    Ok(table)
}

/// Measures the latency that request rules add.
pub fn requests(settings: &Settings, times: usize) -> Result<Table> {
    let mut table = Table::new(
        "Reflexes: latency added to a request",
        &["", "median µs", "p99 µs", "target µs"],
    );
    let mesh = Mesh::open(&settings.work.join("requests"))?;
    let who = Principal::parse("spiffe://mesh.local/users/ada", "mesh.local")?;
    let message = Message {
        params: Payload::of(&serde_json::json!({ "message": {} })),
        text: "How many tokens does translation have left?".into(),
        data: None,
        task_id: None,
        context_id: None,
        message_id: "m".into(),
        skill: None,
        reference_task_ids: Vec::new(),
        push: None,
    };
    let call = call(
        Target::Agent("b-gent".into()),
        Operation::SendMessage(message),
    );
    let seen = InterceptedCall {
        who: &who,
        call: &call,
        lineage: &Lineage::default(),
        event: "evt-measured",
        model: None,
        task_tool: None,
        is_skill_routed: false,
        budget: &*mesh.nucleus.exchange.budget,
        audit: &*mesh.nucleus.exchange.audit,
        subject_pseudonym: None,
        masks: None,
    };
    let template = ReflexTemplate::open(&shipped("route-by-rule")?)?;
    let cache = template.cache(&settings.work.join("requests/reflexes"))?;
    for (label, reflex) in [
        ("no rule; recording for replay only", None),
        ("with `route-by-rule`", Some("route-by-rule")),
        ("also with `deny-by-header`", Some("deny-by-header")),
    ] {
        if let Some(name) = reflex {
            let reflex = cache.deploy(&shipped(name)?, None)?;
            mesh.nucleus
                .reflexes
                .deploy(Arc::new(reflex), Owner::Folder)?;
        }
        let taken = super::measure(times, || {
            let verdict = mesh.nucleus.reflexes.run_pre_route_rules(&seen);
            ensure!(verdict.refused.is_none(), "a rule denied the request");
            Ok(())
        })?;
        table.row([
            Cell::text(label),
            microseconds(taken.median(), 2),
            microseconds(taken.quantile(0.99), 2),
            Cell::Number(10.0, 0),
        ]);
    }
    table.note("CPU time on the request's thread, which adds to the hop's latency.");
    Ok(table)
}
