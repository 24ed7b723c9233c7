//! `calc`: adds up the whole numbers in a message.

use serde_json::{Value, json};

use super::{Agent, Solution};

/// Adds numbers, one step each.
pub struct Calc;

impl Agent for Calc {
    fn name(&self) -> &'static str {
        "calc"
    }

    fn description(&self) -> &'static str {
        "Adds whole numbers, step by step."
    }

    fn skills(&self) -> Value {
        json!([{
            "id": "addition",
            "name": "Addition",
            "description": "Calculates the sum of whole numbers",
            "tags": ["calculator", "math", "numbers", "sum"],
            "examples": [
                "What is the sum of 17 and 391?",
                "Add up the numbers 12, 30 and 38",
                "Calculate 3 plus 4",
            ],
        }])
    }

    fn solve(&self, text: &str) -> Result<Solution, String> {
        let words = text.split_whitespace();
        let mut numbers =
            words.filter_map(|word| word.trim_end_matches([',', '.', '?']).parse::<i64>().ok());
        let mut sum = numbers.next().unwrap_or_default();
        let mut steps = Vec::new();
        for number in numbers {
            let next = sum.checked_add(number).ok_or("the sum is too large")?;
            steps.push(format!("{sum} + {number} = {next}"));
            sum = next;
        }
        if steps.is_empty() {
            return Err("expected at least two whole numbers".to_owned());
        }
        Ok(Solution {
            answer: sum.to_string(),
            data: json!({ "result": sum, "steps": steps }),
            steps,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_addition_is_a_step() {
        let work = Calc.solve("add 12, 30 and -2.").unwrap();
        assert_eq!(work.steps, ["12 + 30 = 42", "42 + -2 = 40"]);
        assert_eq!(work.answer, "40");
        for text in ["", "7", "9223372036854775807 + 1"] {
            assert!(Calc.solve(text).is_err(), "{text}");
        }
    }
}
