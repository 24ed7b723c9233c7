//! Compiles many expressions into one component. Each becomes a normally generated rule that
//! stores its value in memory; the nanoseconds of `now` select which one runs.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use kgents_engine::reflexes::{
    Cell, Entry, Fault, Manifest, Reflex, ReflexConfig, ReflexEngine, Scalar, SenseThreshold,
    Stimulus, Trigger, Value,
};

use crate::build::Builder;
use crate::cel::check::Checker;
use crate::cel::parse::parse;
use crate::cel::scope::Scope;
use crate::emit;
use crate::program::{Action, Expr, Kind, Literal, Program, Step, Type};

/// The memory cell that receives the expression's value.
const RESULT: &str = "result";

/// Expressions that become one component.
pub struct Batch {
    trigger: Trigger,
    memory: Vec<Cell>,
    rules: String,
    choice: String,
    count: u32,
}

impl Batch {
    /// Starts a batch of expressions in the scope of this trigger and memory.
    pub fn new(trigger: Trigger, memory: Vec<Cell>) -> Self {
        Self {
            trigger,
            memory,
            rules: String::new(),
            choice: String::new(),
            count: 0,
        }
    }

    /// Adds an expression, and returns its number and type, or the checker's first error.
    pub fn add(&mut self, text: &str) -> Result<(u32, Type), String> {
        let scope = Scope {
            trigger: &self.trigger,
            calls: None,
            memory: &self.memory,
            invalid_cells: &[],
        };
        let mut next = 0;
        let mut checker = Checker::new(scope, &mut next);
        checker.rejects_impossible = false;
        let (tree, _) = parse(text, 0, false).map_err(|problem| problem.message)?;
        let expr = checker.expr(&tree);
        let (Some(expr), []) = (expr, &checker.found[..]) else {
            let found = checker.found.first();
            return Err(found.map_or_else(String::new, |problem| problem.message.clone()));
        };
        let of = expr.of.clone();
        Ok((self.rule(text, expr)?, of))
    }

    fn rule(&mut self, text: &str, mut expr: Expr) -> Result<u32, String> {
        let Some(of) = scalar(&expr.of) else {
            return Err(format!("no memory holds a value of type {}", expr.of));
        };
        text.clone_into(&mut expr.text);
        let mut memory = self.memory.clone();
        memory.push(Cell {
            name: RESULT.into(),
            of,
        });
        let program = Program {
            name: "case".into(),
            description: String::new(),
            trigger: self.trigger.clone(),
            when: Expr::new(Kind::Literal(Literal::Bool(true)), Type::Bool),
            then: vec![Step {
                place: 0,
                action: Action::Remember(vec![(memory.len() - 1, expr)]),
                when: None,
            }],
            memory,
            cost: 0,
            calls: None,
            mode: Default::default(),
        };
        let number = self.count;
        self.count += 1;
        let rule = emit::module(&program);
        // Shadow the runtime's check, so that NaN and infinity can be returned too.
        let finite = "fn finite(number: f64) -> Outcome<f64> { Ok(number) }";
        writeln!(self.rules, "mod case_{number} {{\n{rule}\n{finite}}}").unwrap();
        writeln!(self.choice, "{number} => case_{number}::react(ctx),").unwrap();
        Ok(number)
    }

    /// Compiles them all.
    pub fn build(self) -> Compiled {
        let program = Program {
            name: "batch".into(),
            description: String::new(),
            trigger: self.trigger.clone(),
            memory: Vec::new(),
            when: Expr::new(Kind::Literal(Literal::Bool(true)), Type::Bool),
            then: Vec::new(),
            cost: 0,
            calls: None,
            mode: Default::default(),
        };
        let root = emit::root(&program);
        let context_type = emit::context_type(&program);
        let rules = format!(
            "{}\npub fn react<'a>(ctx: &runtime::{context_type}<'a>) -> runtime::Answer<'a> {{
                match ctx.now.nanoseconds {{ {} _ => Ok(runtime::Reaction::NONE) }}
            }}",
            self.rules, self.choice
        );
        let built = Builder::new(folder().join("reflexes")).component(&program, &root, &rules);
        let (mut component, _) = built.unwrap_or_else(|error| panic!("{error:?}"));
        let manifest = Manifest {
            name: "batch".into(),
            description: String::new(),
            version: "0".into(),
            trigger: self.trigger,
            memory: Vec::new(),
            may: Vec::new(),
            counts: Vec::new(),
            least: SenseThreshold::NOTHING,
            pause: None,
            reads_words: true,
            reads_skill: false,
            calls: None,
            mode: Default::default(),
            cost: 0,
        };
        manifest.add(&mut component);
        let engine = ReflexEngine::new(ReflexConfig::default()).unwrap();
        Compiled(engine.load(&component, None).unwrap())
    }
}

/// A compiled batch.
pub struct Compiled(Reflex);

impl Compiled {
    /// The value of an expression by its number, or its fault.
    pub fn value(
        &self,
        number: u32,
        mut stimulus: Stimulus,
        memory: &[Entry],
    ) -> Result<Value, Fault> {
        stimulus.now.nanoseconds = number;
        let answer = self.0.react(&stimulus, memory);
        let reaction = answer.unwrap_or_else(|error| panic!("case {number}: {error}"))?;
        let updates = reaction.memory.expect("every case writes to memory");
        let entry = updates.into_iter().find(|entry| entry.name == RESULT);
        Ok(entry.expect("the result cell is set").value)
    }
}

/// Returns the memory cell type for a CEL type.
fn scalar(of: &Type) -> Option<Scalar> {
    Some(match of {
        Type::Bool => Scalar::Bool,
        Type::Int => Scalar::Int,
        Type::Uint => Scalar::Uint,
        Type::Double => Scalar::Double,
        Type::String => Scalar::String,
        Type::Timestamp => Scalar::Timestamp,
        Type::Duration => Scalar::Duration,
        _ => return None,
    })
}

/// Returns a scratch folder in cargo's target directory.
pub fn folder() -> PathBuf {
    let tests = std::env::current_exe().unwrap();
    let target = tests.ancestors().nth(3).unwrap_or(Path::new("."));
    target.join("tmp")
}
