//! Terrarium, the terminal UI. It uses only the public API, so it works on a remote mesh, under the
//! viewer's own policies.
//!
//! `state` holds what was fetched and handles keys, `rows` turns it into tables, and `draw` and
//! `overview` render it. Those are pure; this file has the terminal and the requests.
//!
//! Invariant: drawing never waits for the mesh. Old data is shown with its age.

mod draw;
mod overview;
mod rows;
mod state;

use std::cell::RefCell;
use std::fmt::Display;
use std::time::{Duration, Instant};

use ratatui::crossterm::event::{self, Event, KeyEventKind};
use serde_json::Value;
use tokio::sync::{Notify, mpsc};

use state::{Effect, State};

/// A pseudo-path for `call`: send the body, a string, as a question and return the answer's text.
pub const ASK: &str = "ask";

const POLL_EVERY: Duration = Duration::from_secs(2);
const DRAW_EVERY: Duration = Duration::from_millis(500);

/// Restores the terminal, however the UI ends.
struct Restore;

impl Drop for Restore {
    fn drop(&mut self) {
        ratatui::restore();
    }
}

/// Runs until the user quits or `stop` resolves. `call` sends a GET request for a path, or a POST
/// if there is a body. For a path below `/v1/approvals/` it returns the approval as text.
///
/// # Errors
/// When the terminal fails.
pub async fn run<E: Display>(
    call: impl AsyncFn(String, Option<Value>) -> Result<Value, E>,
    all_clusters: bool,
    stop: impl Future<Output = ()>,
) -> std::io::Result<()> {
    let _restore = Restore;
    let mut terminal = ratatui::try_init()?;
    let state = RefCell::new(State::new(all_clusters));
    let redraw = Notify::new();
    let refresh = Notify::new();
    let (pressed, mut events) = mpsc::unbounded_channel();
    let (request, mut requests) = mpsc::unbounded_channel();
    std::thread::spawn(
        move || while event::read().is_ok_and(|event| pressed.send(event).is_ok()) {},
    );
    let polling = async {
        loop {
            let paths = state.borrow().paths();
            for (feed, path) in paths {
                let result = call(path, None).await.map_err(|error| error.to_string());
                state.borrow_mut().receive(feed, result, Instant::now());
                redraw.notify_one();
            }
            let is_failing = state.borrow().errors.contains_key(&state::View::Overview);
            let _ =
                tokio::time::timeout(POLL_EVERY * (1 + u32::from(is_failing)), refresh.notified())
                    .await;
        }
    };
    let acting = async {
        while let Some((path, body)) = requests.recv().await {
            let result = call(path, body).await.map_err(|error| error.to_string());
            state.borrow_mut().show_result(result);
            refresh.notify_one();
            redraw.notify_one();
        }
    };
    let drawing = async {
        loop {
            terminal.draw(|frame| draw::draw(frame, &mut state.borrow_mut(), Instant::now()))?;
            let event = tokio::select! {
                event = events.recv() => event,
                _ = tokio::time::timeout(DRAW_EVERY, redraw.notified()) => continue,
            };
            let effect = match event {
                None => Some(Effect::Quit),
                Some(Event::Key(key)) if key.kind != KeyEventKind::Release => {
                    state.borrow_mut().press(key)
                }
                Some(_) => None,
            };
            match effect {
                Some(Effect::Quit) => return Ok(()),
                Some(Effect::Refresh) => refresh.notify_one(),
                Some(Effect::Request(path, body)) => drop(request.send((path, body))),
                None => {}
            }
        }
    };
    tokio::select! {
        ended = drawing => ended,
        () = stop => Ok(()),
        () = polling => Ok(()),
        () = acting => Ok(()),
    }
}
