//! Generates the turns of a coding session: prose, source code and JSON, in no API's format.

use std::sync::LazyLock;

use fastrand::Rng;
use serde_json::{Value, json};

pub const TURNS: usize = 200;
/// The context has at least this size at turn [`TURNS`].
pub const CONTEXT_TOKENS: u64 = 150_000;
/// More turns than the last tenth of the budget pays for.
const SPARE_TURNS: usize = 50;
/// The user takes a break, which outlasts the provider's cache, once in so many turns.
const TURNS_BETWEEN_BREAKS: usize = 60;
const WORDS: &str = "the a of to is in that it and for not with when test file line value error \
    request response parser buffer timeout handler config returns because function argument \
    connection implementation configuration authentication deserialization should first every";

/// The provider's own way to count tokens, which shares nothing with the mesh's estimate.
#[derive(Clone, Copy)]
pub struct Tokenizer {
    pub letters_per_token: u64,
}

impl Tokenizer {
    /// Counts each run of letters, digits, spaces or symbols by a rate of its own.
    pub fn count(self, text: &str) -> u64 {
        let rate = |byte: &u8| match byte {
            b'a'..=b'z' | b'A'..=b'Z' => self.letters_per_token,
            b'0'..=b'9' => 3,
            b' ' | b'\n' => 16,
            _ => 2,
        };
        let runs = text.as_bytes().chunk_by(|a, b| rate(a) == rate(b));
        runs.filter(|run| *run != b" ")
            .map(|run| (run.len() as u64).div_ceil(rate(&run[0])))
            .sum()
    }
}

/// Text that the provider counts, and that the agent and the mesh see only encrypted.
pub struct Encrypted {
    pub tokens: u64,
    pub blob: String,
}

impl Encrypted {
    const ENVELOPE_BYTES: u64 = 800;
    const BYTES_PER_TOKEN: u64 = 5;

    fn new(rng: &mut Rng, tokens: u64) -> Self {
        let bytes = Self::ENVELOPE_BYTES + tokens * Self::BYTES_PER_TOKEN;
        let blob = (0..bytes).map(|_| rng.alphanumeric()).collect();
        Self { tokens, blob }
    }

    pub fn tokens_in(blob: &str) -> u64 {
        (blob.len() as u64 - Self::ENVELOPE_BYTES) / Self::BYTES_PER_TOKEN
    }
}

/// One model call.
pub struct Turn {
    /// From 1. The ids of its items end in it.
    pub number: usize,
    /// The result of the last turn's tool call, or else a message of the user.
    pub input: String,
    pub is_tool_result: bool,
    pub has_cold_cache: bool,
    pub reasoning: Encrypted,
    /// The results of a hosted search.
    pub search: Option<Encrypted>,
    /// The pieces of the answer's text. An interrupted turn has those that were sent.
    pub text: Vec<String>,
    /// The arguments of a call of the tool `shell`.
    pub call: Option<Value>,
    pub is_interrupted: bool,
}

impl Turn {
    pub fn output_tokens(&self, tokenizer: Tokenizer) -> u64 {
        let arguments = self.call.iter().map(Value::to_string);
        let visible: String = self.text.iter().cloned().chain(arguments).collect();
        self.reasoning.tokens + tokenizer.count(&visible)
    }
}

/// The system prompt.
pub fn instructions() -> String {
    let mut rng = Rng::with_seed(0);
    (0..150).map(|_| sentence(&mut rng)).collect()
}

/// The schema of the tool `shell`.
pub fn parameters() -> Value {
    json!({ "type": "object", "properties": { "command": { "type": "string" } } })
}

pub fn generate(seed: u64, tokenizer: Tokenizer) -> Vec<Turn> {
    let rng = &mut Rng::with_seed(seed);
    let mut turns = Vec::<Turn>::new();
    let mut context = 0;
    for number in 1..=TURNS + SPARE_TURNS {
        let is_tool_result = turns.last().is_some_and(|last| last.call.is_some());
        // Most inputs are short. A long one makes up for them, so the context grows in steps.
        let is_long = number == TURNS || (is_tool_result && rng.u8(..4) == 0);
        let due = CONTEXT_TOKENS * number as u64 / TURNS as u64;
        let wanted = if is_long {
            due.saturating_sub(context)
        } else {
            0
        };
        let line = if is_tool_result {
            [code, code, diagnostic, sentence][rng.usize(..4)]
        } else {
            sentence
        };
        let mut input = String::new();
        let mut tokens = 0;
        while tokens < wanted.max(40) {
            let line = line(rng);
            tokens += tokenizer.count(&line);
            input += &line;
        }
        let turn = turn(rng, number, input, is_tool_result);
        context += tokens;
        if !turn.is_interrupted {
            context += turn.output_tokens(tokenizer);
        }
        turns.push(turn);
    }
    turns
}

fn turn(rng: &mut Rng, number: usize, input: String, is_tool_result: bool) -> Turn {
    let has_cold_cache = number.is_multiple_of(TURNS_BETWEEN_BREAKS);
    // An interrupted Responses stream has no usage, so no gateway could know of the cache miss.
    // The turn after a miss is always interrupted: by then the cache is warm again.
    let follows_miss = number > 1 && number % TURNS_BETWEEN_BREAKS == 1;
    let is_interrupted = (rng.u8(..11) == 0 || follows_miss) && !has_cold_cache;
    let text: String = (0..rng.u8(1..5)).map(|_| sentence(rng)).collect();
    let words: Vec<&str> = text.split_inclusive(' ').collect();
    let patch: String = (0..rng.u8(..4)).map(|_| code(rng)).collect();
    let command = format!("cat >>src/{}.rs <<EOF\n{patch}EOF", word(rng));
    let reasoning_tokens = rng.u64(20..400);
    let search_tokens = rng.u64(1000..3000);
    Turn {
        number,
        input,
        is_tool_result,
        has_cold_cache,
        reasoning: Encrypted::new(rng, reasoning_tokens),
        search: (rng.u8(..25) == 0).then(|| Encrypted::new(rng, search_tokens)),
        text: words.chunks(2).map(<[&str]>::concat).collect(),
        call: (!is_interrupted && rng.u8(..8) != 0).then(|| json!({ "command": command })),
        is_interrupted,
    }
}

fn word(rng: &mut Rng) -> &'static str {
    static LIST: LazyLock<Vec<&str>> = LazyLock::new(|| WORDS.split(' ').collect());
    LIST[rng.usize(..LIST.len())]
}

fn sentence(rng: &mut Rng) -> String {
    let words: Vec<&str> = (0..rng.u8(6..20)).map(|_| word(rng)).collect();
    words.join(" ") + ".\n"
}

fn code(rng: &mut Rng) -> String {
    let [name, field, method, note] = [(); 4].map(|()| word(rng));
    let limit = rng.u16(..);
    format!(
        "    fn {method}_{name}(&self, {field}: &[u8]) -> Result<usize, Error> {{\n        \
         let {name} = self.{field}.{method}({limit}).context(\"{note} {name}\")?;\n        \
         Ok({name}.len())\n    }}\n\n"
    )
}

/// A line of a tool's JSON output.
fn diagnostic(rng: &mut Rng) -> String {
    let line = json!({
        "file": format!("src/{}/{}.rs", word(rng), word(rng)), "line": rng.u16(..900),
        "commit": format!("{:016x}", rng.u64(..)), "message": sentence(rng),
    });
    format!("{line}\n")
}
