//! The data, the selection, and the effect of each key.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use kgents_status::Status;
use kgents_types::caller::display_path;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use serde_json::{Value, json};

const EVENTS_MAX: usize = 500;
/// Samples of each pheromone: more than a wide terminal has columns.
const HEAT_SAMPLES_MAX: usize = 240;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum View {
    Overview,
    Agents,
    Pheromones,
    Tokens,
    Proposals,
    Clusters,
    Decisions,
    Approvals,
}

pub(crate) const VIEWS: [View; 8] = [
    View::Overview,
    View::Agents,
    View::Pheromones,
    View::Tokens,
    View::Proposals,
    View::Clusters,
    View::Decisions,
    View::Approvals,
];

pub(crate) enum Effect {
    Quit,
    Refresh,
    Request(String, Option<Value>),
}

pub(crate) enum Mode {
    Browse,
    Filter,
    Ask(String),
    /// The verb, and the proposal or approval.
    Confirm(&'static str, Value),
    /// A text, and how far it is scrolled.
    Detail(String, u16),
}

pub(crate) struct State {
    pub view: View,
    pub mode: Mode,
    pub filter: String,
    pub selected: usize,
    /// The item of the selected row, as it was last drawn.
    pub item: Option<Value>,
    pub all_clusters: bool,
    pub status: Option<(Status, Instant)>,
    /// The items of the views that list what the API returns.
    pub lists: BTreeMap<View, Vec<Value>>,
    /// The strongest intensity at each poll, by type and target; newest first.
    pub heat: BTreeMap<(String, String), VecDeque<f64>>,
    pub errors: BTreeMap<View, String>,
    next_event: u64,
}

/// The text at a JSON pointer, without control characters; `-` if there is none.
pub(crate) fn text(value: &Value, pointer: &str) -> String {
    match value.pointer(pointer) {
        None | Some(Value::Null) => "-".to_owned(),
        Some(Value::String(text)) => {
            text.replace(|letter: char| letter.is_control() && letter != '\n', " ")
        }
        Some(other) => other.to_string(),
    }
}

pub(crate) fn items<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value
        .pointer(pointer)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

/// Whether any string in `value` contains `filter`, which must be in lower case.
pub(crate) fn contains(value: &Value, filter: &str) -> bool {
    match value {
        Value::String(text) => [text.as_str(), &*display_path(text)]
            .iter()
            .any(|form| form.to_lowercase().contains(filter)),
        Value::Array(items) => items.iter().any(|item| contains(item, filter)),
        Value::Object(fields) => fields.values().any(|field| contains(field, filter)),
        _ => false,
    }
}

/// The row of the item with this id.
fn row_of(list: &[Value], id: &Value, filter: &str) -> Option<usize> {
    let filter = filter.to_lowercase();
    list.iter()
        .filter(|item| contains(item, &filter))
        .position(|item| item.get("id") == Some(id))
}

impl State {
    pub fn new(all_clusters: bool) -> Self {
        Self {
            view: View::Overview,
            mode: Mode::Browse,
            filter: String::new(),
            selected: 0,
            item: None,
            all_clusters,
            status: None,
            lists: BTreeMap::new(),
            heat: BTreeMap::new(),
            errors: BTreeMap::new(),
            next_event: 0,
        }
    }

    /// The requests of one poll. Each is an audit event, so only what is shown is fetched.
    pub fn paths(&self) -> Vec<(View, String)> {
        let events = (
            View::Decisions,
            format!(
                "/v1/audit/events?action=INVOKE,INFER,ROUTE&after={}",
                self.next_event
            ),
        );
        let pheromones = (View::Pheromones, "/v1/pheromones?limit=1000".to_owned());
        let mut paths = vec![(
            View::Overview,
            format!(
                "/v1/status{}",
                if self.all_clusters {
                    "?cluster=all"
                } else {
                    ""
                }
            ),
        )];
        match self.view {
            View::Overview => paths.extend([events, pheromones]),
            View::Agents => paths.push((self.view, "/v1/agents".to_owned())),
            View::Pheromones => paths.push(pheromones),
            View::Tokens => paths.push((self.view, "/v1/budgets".to_owned())),
            View::Proposals => paths.push((self.view, "/v1/proposals".to_owned())),
            View::Approvals => paths.push((self.view, "/v1/approvals?status=pending".to_owned())),
            View::Clusters => {}
            View::Decisions => paths.push(events),
        }
        // Stop polling feeds that failed: each denial is audited, and many would raise an anomaly.
        paths.retain(|(feed, _)| *feed == View::Overview || !self.errors.contains_key(feed));
        paths
    }

    pub(crate) fn receive(&mut self, feed: View, result: Result<Value, String>, now: Instant) {
        let mut value = match result {
            Ok(value) => value,
            Err(error) => return drop(self.errors.insert(feed, error)),
        };
        if self.errors.remove(&feed).is_some() && feed == View::Overview {
            self.errors.clear();
        }
        let name = match feed {
            View::Overview | View::Clusters => {
                return self.status = serde_json::from_value(value)
                    .ok()
                    .map(|status| (status, now));
            }
            View::Pheromones => return self.sample(items(&value, "/pheromones")),
            View::Decisions => {
                self.next_event = value.get("next").and_then(Value::as_u64).unwrap_or(0);
                let list = self.lists.entry(feed).or_default();
                list.splice(0..0, items(&value, "/events").iter().rev().cloned());
                return list.truncate(EVENTS_MAX);
            }
            View::Agents => "agents",
            View::Tokens => "budgets",
            View::Proposals => "proposals",
            View::Approvals => "approvals",
        };
        if let Some(Value::Array(list)) = value.get_mut(name).map(Value::take) {
            // Keep the selection on the same item, so that a new proposal is not approved by mistake.
            let position =
                |list: &[Value]| row_of(list, self.item.as_ref()?.get("id")?, &self.filter);
            if let Some(now) = position(&list).filter(|_| feed == self.view) {
                self.selected = now;
            }
            self.lists.insert(feed, list);
        }
    }

    fn sample(&mut self, pheromones: &[Value]) {
        self.heat
            .values_mut()
            .for_each(|samples| samples.push_front(0.0));
        for one in pheromones {
            let samples = self
                .heat
                .entry((text(one, "/type"), text(one, "/target")))
                .or_insert_with(|| [0.0].into());
            samples.iter_mut().take(1).for_each(|latest| {
                *latest = one
                    .get("intensity")
                    .and_then(Value::as_f64)
                    .unwrap_or(0.0)
                    .max(*latest)
            });
        }
        self.heat.retain(|_, samples| {
            samples.truncate(HEAT_SAMPLES_MAX);
            samples.iter().any(|intensity| *intensity > 0.0)
        });
    }

    /// Shows the result of a request that the user made, unless they have closed its window.
    pub(crate) fn show_result(&mut self, result: Result<Value, String>) {
        if let Mode::Detail(shown, _) = &mut self.mode {
            *shown = match result {
                Ok(answer @ Value::String(_)) => text(&answer, ""),
                Ok(proposal) => describe_proposal(&proposal),
                Err(error) => format!("error: {}", text(&error.into(), "")),
            };
        }
    }

    pub fn press(&mut self, key: KeyEvent) -> Option<Effect> {
        use KeyCode as K;
        if key.code == K::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return Some(Effect::Quit);
        }
        match (&mut self.mode, key.code) {
            (Mode::Browse, code) => return self.browse(code),
            (Mode::Filter, K::Char(letter)) => self.filter.push(letter),
            (Mode::Filter, K::Backspace) => drop(self.filter.pop()),
            (Mode::Filter, K::Esc) => (self.mode, self.filter) = (Mode::Browse, String::new()),
            (Mode::Ask(question), K::Char(letter)) => question.push(letter),
            (Mode::Ask(question), K::Backspace) => drop(question.pop()),
            (Mode::Ask(question), K::Enter) if !question.trim().is_empty() => {
                let question = std::mem::take(question);
                return self.request(crate::ASK.to_owned(), Some(question.into()));
            }
            (Mode::Confirm(verb, item), K::Char('y')) => {
                let path = format!("{}/{verb}", review_path(self.view, item));
                return self.request(path, Some(json!({})));
            }
            (Mode::Detail(_, scroll), K::Down | K::Char('j')) => *scroll = scroll.saturating_add(1),
            (Mode::Detail(_, scroll), K::Up | K::Char('k')) => *scroll = scroll.saturating_sub(1),
            (Mode::Detail(_, scroll), K::PageDown) => *scroll = scroll.saturating_add(15),
            (Mode::Detail(_, scroll), K::PageUp) => *scroll = scroll.saturating_sub(15),
            (Mode::Confirm(..), _) | (_, K::Esc | K::Enter | K::Char('q')) => {
                self.mode = Mode::Browse
            }
            _ => {}
        }
        None
    }

    fn request(&mut self, path: String, body: Option<Value>) -> Option<Effect> {
        self.mode = Mode::Detail("waiting for the mesh…".to_owned(), 0);
        Some(Effect::Request(path, body))
    }

    fn browse(&mut self, code: KeyCode) -> Option<Effect> {
        use KeyCode as K;
        let is_reviewed = matches!(self.view, View::Proposals | View::Approvals);
        match (code, self.item.clone().filter(|_| is_reviewed)) {
            (K::Char('q'), _) => return Some(Effect::Quit),
            (K::Tab | K::Right, _) => return self.open(self.view as usize + 1),
            (K::BackTab | K::Left, _) => return self.open(self.view as usize + VIEWS.len() - 1),
            (K::Char(digit @ '1'..='8'), _) => return self.open(digit as usize - '1' as usize),
            (K::Char('c'), _) => {
                self.all_clusters = !self.all_clusters;
                return Some(Effect::Refresh);
            }
            (K::Down | K::Char('j'), _) => self.selected += 1,
            (K::Up | K::Char('k'), _) => self.selected = self.selected.saturating_sub(1),
            (K::PageDown, _) => self.selected += 20,
            (K::PageUp, _) => self.selected = self.selected.saturating_sub(20),
            (K::Char('/'), _) => self.mode = Mode::Filter,
            (K::Esc, _) => self.filter.clear(),
            (K::Char('a'), _) => self.mode = Mode::Ask(String::new()),
            (K::Char('p'), Some(one)) => self.mode = Mode::Confirm("approve", one),
            (K::Char('x'), Some(one)) if self.view == View::Approvals => {
                self.mode = Mode::Confirm("deny", one)
            }
            (K::Char('x'), Some(one)) => self.mode = Mode::Confirm("reject", one),
            (K::Enter, Some(one)) => {
                return self.request(review_path(self.view, &one), None);
            }
            (K::Enter, None) if self.view == View::Overview => {
                let rows = self
                    .status
                    .as_ref()?
                    .0
                    .panels()
                    .into_iter()
                    .rev()
                    .flat_map(|(_, rows)| rows);
                self.mode = Mode::Detail(
                    rows.map(|(label, value)| format!("{label}: {value}\n"))
                        .collect(),
                    0,
                );
            }
            (K::Enter, None) => self.mode = Mode::Detail(format!("{:#}", self.item.as_ref()?), 0),
            _ => {}
        }
        None
    }

    fn open(&mut self, number: usize) -> Option<Effect> {
        self.view = *VIEWS.get(number % VIEWS.len())?;
        self.selected = 0;
        self.item = None;
        self.filter.clear();
        self.errors.retain(|feed, _| *feed == View::Overview);
        Some(Effect::Refresh)
    }
}

/// The API path of a proposal or an approval.
fn review_path(view: View, item: &Value) -> String {
    let collection = if view == View::Approvals {
        "approvals"
    } else {
        "proposals"
    };
    format!("/v1/{collection}/{}", text(item, "/id"))
}

fn describe_proposal(proposal: &Value) -> String {
    let field = |pointer| text(proposal, pointer);
    let each = |pointer, line: fn(&Value) -> String| {
        items(proposal, pointer)
            .iter()
            .map(|item| line(item) + "\n")
            .collect::<String>()
    };
    format!(
        "{} {}: {}\n{}: {}\n\n{}\n{}\nrisk: {}\n{}\n{}",
        field("/id"),
        field("/target"),
        field("/phase"),
        display_path(&field("/proposer")),
        field("/reason"),
        field("/diff"),
        each("/checks", |check| format!(
            "{}: {}",
            text(check, "/name"),
            text(check, "/detail")
        )),
        field("/risk/level"),
        each("/risk/terms", |term| format!(
            "  × {:.2} {}",
            term.get("value")
                .and_then(Value::as_f64)
                .unwrap_or(f64::NAN),
            text(term, "/reason")
        )),
        each("/steps", |step| format!(
            "{}: {}",
            text(step, "/phase"),
            text(step, "/message")
        )),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_approval_is_decided_only_after_a_confirmation() {
        for (keys, expected) in [
            ("py", Some("/v1/approvals/apr-1/approve")),
            ("xy", Some("/v1/approvals/apr-1/deny")),
            ("pn", None),
        ] {
            let mut state = State::new(false);
            state.press(KeyCode::Char('8').into());
            state.item = Some(json!({ "id": "apr-1" }));
            let mut requested = None;
            for key in keys.chars() {
                if let Some(Effect::Request(path, _)) = state.press(KeyCode::Char(key).into()) {
                    requested = Some(path);
                }
            }
            assert_eq!(requested.as_deref(), expected);
        }
    }
}
