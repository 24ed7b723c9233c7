//! Times a condition in the `cel` interpreter: `kgents-bench-cel TIMES CONDITION NAME=EXPRESSION…`.
//! Prints the value, then the nanoseconds of each round of TIMES evaluations.

use cel::{Context, Program};
use std::error::Error;
use std::hint::black_box;
use std::time::Instant;

const ROUNDS: usize = 21;

fn main() -> Result<(), Box<dyn Error>> {
    let mut words = std::env::args().skip(1);
    let mut next = || words.next().ok_or("usage: TIMES CONDITION NAME=EXPRESSION…");
    let times: u32 = next()?.parse()?;
    let condition = Program::compile(&next()?)?;
    let mut context = Context::default();
    for word in words {
        let (name, expression) = word.split_once('=').ok_or("NAME=EXPRESSION")?;
        let value = Program::compile(expression)?.execute(&context)?;
        context.add_variable_from_value(name.to_owned(), value);
    }
    println!("{:?}", condition.execute(&context)?);
    for _ in 0..ROUNDS {
        let began = Instant::now();
        for _ in 0..times {
            black_box(condition.execute(black_box(&context))?);
        }
        println!("{}", began.elapsed().as_nanos() / u128::from(times));
    }
    Ok(())
}
