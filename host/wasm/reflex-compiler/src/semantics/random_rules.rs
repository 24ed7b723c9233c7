//! Generates random rules that pass `check`, compiles them with the real rustc, and runs each.
//! `PROPTEST_RNG_SEED` chooses other rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use kgents_engine::reflexes::{ReflexConfig, ReflexEngine, Trigger};

use super::folder;
use super::grammar::{ACTIONS, EXPRESSIONS, GENERIC, MEMORY, TRIGGERS, VALUES};
use crate::build::Builder;
use crate::call_tests::document;
use crate::examples::parse_given;
use crate::{Checked, check, emit};

const RULES_PER_TRIGGER: usize = 10;
const ACTIONS_MAX: usize = 5;
const DEPTH_MAX: usize = 3;
const FULL_MEMORY: &str = "memory: { if_: true, fn: 1, u: 1, type: 0.5, ctx: a, t: \
                           '2026-01-01T00:00:00Z', d: 1m }";

struct Generator {
    state: u64,
    /// The leaves of each type that the current trigger has.
    leaves: BTreeMap<&'static str, Vec<&'static str>>,
    /// The actions that some rule has, each with or without its own `when`.
    used: BTreeSet<(&'static str, bool)>,
}

impl Generator {
    /// Source: SplitMix64.
    fn below(&mut self, end: usize) -> usize {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.state ^ (self.state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % end as u64) as usize
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn use_trigger(&mut self, trigger: &str) {
        let is_valid = |leaf: &&str| {
            let rest = format!("  when: \"size([{leaf}]) > 0\"\n  then: [ {{ remember: {{}} }} ]");
            check(&document(trigger, &format!("  memory: {MEMORY}\n{rest}"))).is_ok()
        };
        for (name, leaves, _) in EXPRESSIONS {
            let valid = leaves.iter().copied().filter(is_valid);
            self.leaves.insert(name, valid.collect());
        }
    }

    /// Replaces each `<name>` in `form`.
    fn expand(&mut self, form: &str, depth: usize) -> String {
        let mut form = form.to_owned();
        if form.contains("<T>") {
            form = form.replace("<T>", &format!("<{}>", self.expand("<type>", 0)));
        }
        let mut pieces = form.split('<');
        let mut text = pieces.next().unwrap().to_owned();
        for piece in pieces {
            let (name, rest) = piece.split_once('>').unwrap_or_default();
            match self.alternative(name, depth) {
                Some(chosen) => text.extend([&chosen, rest]),
                None => text.extend(["<", piece]),
            }
        }
        text
    }

    fn alternative(&mut self, name: &str, depth: usize) -> Option<String> {
        if let Some((_, forms)) = VALUES.iter().find(|(own, _)| *own == name) {
            let form = self.pick(forms);
            return Some(self.expand(form, depth));
        }
        let (_, _, forms) = EXPRESSIONS.iter().find(|(own, ..)| *own == name)?;
        let form = match (depth, self.below(8)) {
            (0, _) | (_, 0 | 1) => return Some(self.pick(&self.leaves[name].clone()).to_owned()),
            (_, 2) => self.pick(GENERIC).replace("<T>", &format!("<{name}>")),
            _ => self.pick(forms).to_owned(),
        };
        Some(self.expand(&form, depth - 1))
    }

    /// Adds random actions to a rule, and keeps those with which it passes `check`.
    fn rule(&mut self, trigger: &str) -> (String, Checked) {
        loop {
            let mode = self.pick(&["enforce", "enforce", "audit"]);
            let io = self.pick(&["mesh-only", "k8s-api"]);
            let when = self.pick(&["<when>", "true"]);
            let rest = format!("  mode: {mode}\n  io_pattern: {io}\n  memory: {MEMORY}\n");
            let rest = format!("{rest}  when: {}\n  then:\n", self.expand(when, DEPTH_MAX));
            let mut text = document(trigger, &rest);
            let mut valid = None;
            let mut wanted = 1 + self.below(ACTIONS_MAX);
            for _ in 0..4 * ACTIONS_MAX {
                // Prefer the actions that few triggers can take, until a rule has them.
                let drawn = [(); 8].map(|()| (self.pick(ACTIONS), self.below(2) == 0));
                let unused = drawn.into_iter().find(|it| !self.used.contains(it));
                let (action, has_when) = unused.filter(|_| self.below(2) == 0).unwrap_or(drawn[0]);
                let when = if has_when { ", when: <when>" } else { "" };
                let depth = self.below(DEPTH_MAX + 1);
                let longer =
                    text.clone() + &self.expand(&format!("    - {{ {action}{when} }}\n"), depth);
                if let Ok(checked) = check(&longer) {
                    text = longer;
                    valid = Some(checked);
                    wanted -= 1;
                    self.used.insert((action, has_when));
                }
                if wanted == 0 {
                    break;
                }
            }
            if let Some(checked) = valid {
                return (text, checked);
            }
        }
    }
}

/// Builds rules with the same root into one component, in which the nanoseconds of `now` select one.
fn build(root: &str, rules: &[(String, Checked)]) -> Vec<u8> {
    let Checked {
        program, manifest, ..
    } = &rules[0].1;
    let mut source = String::new();
    let mut arms = String::new();
    for (number, (_, rule)) in rules.iter().enumerate() {
        let module = emit::module(&rule.program);
        writeln!(source, "mod case_{number} {{\n{module}}}").unwrap();
        writeln!(arms, "{number} => case_{number}::react(ctx),").unwrap();
    }
    let context = emit::context_type(program);
    let answer = program.calls.as_ref().map_or("Answer", |_| "CallAnswer");
    let source = format!(
        "{source}pub fn react<'a>(ctx: &runtime::{context}<'a>) -> runtime::{answer}<'a> {{
            match ctx.now.nanoseconds {{ {arms} _ => unreachable!() }}
        }}"
    );
    let built = Builder::new(folder().join("reflexes")).component(program, root, &source);
    let (mut component, _) = built.unwrap_or_else(|error| match &error {
        crate::build::Error::Refused { message, .. } => panic!("{error}\n{message}"),
        _ => panic!("{error}"),
    });
    manifest.add(&mut component);
    component
}

/// An input in the syntax of an example's `given`.
fn input(rule: &Checked, memory: &str) -> String {
    let text = "text: 'a1 ann@example.com'";
    let event = match (&rule.program.trigger, &rule.program.calls) {
        (
            Trigger::Sense {
                group_by: Some(_), ..
            },
            _,
        ) => "group: a, sensed: [ {} ],".to_owned(),
        (Trigger::Sense { .. }, _) => "sensed: [ { target: a } ],".to_owned(),
        (_, Some(calls)) if calls.phase == kgents_engine::reflexes::Phase::Response => {
            format!("response: {{ {text} }},")
        }
        (Trigger::Request { .. }, _) => format!("request: {{ {text}, headers: {{ x-a: b }} }},"),
        (Trigger::Health { .. }, _) => "health: { status: failed },".to_owned(),
        _ => String::new(),
    };
    format!("{{ {event} {memory} }}")
}

#[test]
fn a_random_rule_that_passes_check_builds_and_runs() {
    let seed = std::env::var("PROPTEST_RNG_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("PROPTEST_RNG_SEED={seed}");
    let mut generator = Generator {
        state: seed,
        leaves: BTreeMap::new(),
        used: BTreeSet::new(),
    };
    let mut batches = BTreeMap::<String, Vec<_>>::new();
    for trigger in TRIGGERS {
        generator.use_trigger(trigger);
        for _ in 0..RULES_PER_TRIGGER {
            let rule = generator.rule(trigger);
            let root = emit::root(&rule.1.program);
            batches.entry(root).or_default().push(rule);
        }
    }
    let engine = ReflexEngine::new(ReflexConfig::default()).unwrap();
    let mut fired = 0;
    for (root, rules) in &batches {
        let reflex = engine.load(&build(root, rules), None).unwrap();
        for (number, (text, rule)) in (0..).zip(rules) {
            for memory in ["", FULL_MEMORY] {
                let mut given = parse_given(&input(rule, memory), &rule.manifest).unwrap();
                let memory = given.memory.unwrap_or_default();
                given.stimulus.now.nanoseconds = number;
                let has_fired = match given.call {
                    Some(mut call) => {
                        call.now = given.stimulus.now;
                        reflex
                            .inspect(&call, &memory)
                            .map(|it| it.is_ok_and(|it| it.fired))
                    }
                    None => reflex
                        .react(&given.stimulus, &memory)
                        .map(|it| it.is_ok_and(|it| it.fired)),
                };
                // A fault is a valid result, and a trap is not.
                fired += usize::from(has_fired.unwrap_or_else(|error| panic!("{error}\n{text}")));
            }
        }
    }
    assert!(fired > TRIGGERS.len() * RULES_PER_TRIGGER / 4, "{fired}");
    let is_unused = |action: &&&str| generator.used.iter().all(|(used, _)| used != *action);
    // Another seed may miss an action by chance.
    assert_eq!(ACTIONS.iter().find(is_unused).filter(|_| seed == 1), None);
}
