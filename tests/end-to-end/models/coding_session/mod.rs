//! A coding agent's session of 200 turns against a provider that keeps its own bill. `SEED` chooses
//! the session.
//!
//! The session first runs without a mesh. The budget's limits in tokens and in money are then set so
//! that this bill is 90 % of each.

mod messages;
mod provider;
mod responses;
mod script;

use std::env;
use std::sync::{Arc, Mutex};

use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh};
use serde_json::{Value, json};

use super::{entry, settled, start, stream};
use provider::{Bill, Prices, Provider, SEARCH_FEE, Usage};
use script::{CONTEXT_TOKENS, TURNS, Tokenizer, Turn};

/// The wire format of an API, for both the agent and the provider.
trait Api: 'static {
    /// The provider's `api` in mesh.yaml.
    const NAME: &str;
    const PATH: &str;
    const CAP_FIELD: &str;
    const LAST_EVENT: &str;
    const PRICES: Prices;
    const TOKENIZER: Tokenizer;

    /// The history item with the user's message or the tool's result.
    fn input(turn: &Turn) -> Value;
    /// The history items with the model's answer.
    fn output(turn: &Turn) -> Vec<Value>;
    fn request(turn: &Turn, history: &[Value]) -> Value;
    /// The parts of a request that the model reads, in order.
    fn prompt(request: Value) -> Vec<Value>;
    /// The answer's events. Those of an interrupted turn end with its text.
    fn events(turn: &Turn, usage: &Usage) -> Vec<Value>;
    fn is_text(event: &Value) -> bool;
}

/// The request of each turn. The agent drops an answer that it interrupted.
fn requests<A: Api>(script: &[Turn]) -> impl Iterator<Item = (&Turn, Value)> {
    let mut history = Vec::new();
    script.iter().map(move |turn| {
        history.push(A::input(turn));
        let request = A::request(turn, &history);
        if !turn.is_interrupted {
            history.extend(A::output(turn));
        }
        (turn, request)
    })
}

/// The bill for the first [`TURNS`] turns without a mesh.
fn direct_bill<A: Api>(script: &[Turn]) -> Bill {
    let mut provider = Provider::default();
    let serve = |(turn, request)| provider.serve::<A>(turn, request);
    let usages: Vec<Usage> = requests::<A>(&script[..TURNS]).map(serve).collect();
    let last = usages.last().unwrap();
    assert!(last.context() >= CONTEXT_TOKENS, "{last:?}");
    assert!(usages.iter().any(|usage| usage.searches > 0));
    provider.bill
}

fn serve<A: Api>(
    script: &[Turn],
    provider: &Mutex<Provider>,
    request: &Received,
    reply: &mut Reply,
) {
    let mut provider = provider.lock().unwrap();
    let turn = &script[provider.bill.calls];
    let usage = provider.serve::<A>(turn, request.json());
    drop(provider);
    stream(reply, &A::events(turn, &usage));
    if turn.is_interrupted {
        reply.wait_for_close();
    }
}

/// Runs a turn, and returns false if the budget refused it.
fn call<A: Api>(client: &Client, turn: &Turn, request: &Value) -> bool {
    let mut events = client.request("POST", A::PATH).json(request).open();
    if events.status != 200 {
        let refusal = (events.status, events.header("kgents-error-code"));
        let expected = (429, Some("BUDGET_EXHAUSTED"));
        assert_eq!(refusal, expected, "turn {}", turn.number);
        return false;
    }
    let events = std::iter::from_fn(|| events.event());
    if turn.is_interrupted {
        let pieces = turn.text.len();
        assert_eq!(events.filter(A::is_text).take(pieces).count(), pieces);
    } else {
        assert_eq!(events.last().unwrap()["type"], A::LAST_EVENT);
    }
    true
}

/// Returns the tokens and money that the mesh has charged, which must be within 5 % of the bill.
fn check_charges(mesh: &Mesh, bill: Bill) -> [f64; 2] {
    let account = settled(mesh);
    let charged = ["used", "cost_used"].map(|field| account[field].as_f64().unwrap());
    println!("charged {charged:?} for {bill:?}");
    for (charged, billed) in charged.into_iter().zip([bill.tokens as f64, bill.cost]) {
        let error = (charged - billed).abs() / billed;
        assert!(error <= 0.05, "charged {charged} for a bill of {billed}");
    }
    charged
}

fn check<A: Api>() {
    let seed = env::var("SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("SEED={seed}");
    let script = Arc::new(script::generate(seed, A::TOKENIZER));
    let direct = direct_bill::<A>(&script);
    let token_limit = direct.tokens * 10 / 9;
    let cost_limit = direct.cost / 0.9;

    let provider = Arc::new(Mutex::new(Provider::default()));
    let server = Scripted::start({
        let script = Arc::clone(&script);
        let provider = Arc::clone(&provider);
        move |request, reply| serve::<A>(&script, &provider, request, reply)
    });
    let keys = json!({
        "api": A::NAME, "prices": { "*": A::PRICES.settings() },
        "features": { "tools=web_search*": { "fee": SEARCH_FEE } },
    });
    let mesh = start(
        &json!({ "reservations": "estimate", "providers": { "p": entry(&server, &keys) } }),
        &format!("tokens: {token_limit}, cost: {cost_limit:.6}, window: total"),
    );
    let client = mesh.client_of("ada");
    let bill = || provider.lock().unwrap().bill;

    let mut requests = requests::<A>(&script);
    for (turn, request) in requests.by_ref().take(TURNS) {
        let has_run = call::<A>(&client, turn, &request);
        assert!(has_run, "refused at {:?}: {}", bill(), settled(&mesh));
    }
    assert_eq!(bill(), direct, "the mesh broke the cache or cut an answer");
    check_charges(&mesh, bill());

    let is_refused = requests.any(|(turn, request)| !call::<A>(&client, turn, &request));
    assert!(is_refused, "the budget never ended the session");
    let [tokens, cost] = check_charges(&mesh, bill());
    let used = f64::max(tokens / token_limit as f64, cost / cost_limit);
    assert!(used >= 0.9, "refused with {used} of the budget used");
}

#[test]
#[ignore = "slow"]
fn a_long_responses_session_is_charged_within_five_percent_and_uses_its_budget() {
    check::<responses::Responses>();
}

#[test]
#[ignore = "slow"]
fn a_long_messages_session_is_charged_within_five_percent_and_uses_its_budget() {
    check::<messages::Messages>();
}
