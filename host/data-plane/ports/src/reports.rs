//! Defers the `log` and `count` actions of reflexes.
//!
//! A sidecar or a standby can find after its reflexes have run that the nucleus must serve the call.
//! The nucleus runs them again, so the first run must be able to withdraw these actions.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

/// Deferred `log` and `count` actions. Each runs once, when its last clone is dropped, unless it was
/// cancelled. So no early return loses one.
#[derive(Clone, Default)]
pub struct Reports(Vec<Arc<Report>>);

struct Report {
    reflex: Arc<str>,
    action: Mutex<Option<Box<dyn FnOnce() + Send>>>,
}

impl Reports {
    /// Adds an action of `reflex`.
    pub fn push(&mut self, reflex: &Arc<str>, action: impl FnOnce() + Send + 'static) {
        self.0.push(Arc::new(Report {
            reflex: Arc::clone(reflex),
            action: Mutex::new(Some(Box::new(action))),
        }));
    }

    /// Moves the actions of `later` behind these.
    pub fn append(&mut self, later: &mut Self) {
        self.0.append(&mut later.0);
    }

    /// Runs the actions now, in order.
    pub fn run(&mut self) {
        self.0.drain(..).for_each(|report| report.run());
    }

    /// Cancels the actions, except those of the reflex `kept`.
    pub fn cancel_except(&mut self, kept: Option<&str>) {
        let cancelled = self.0.iter().filter(|one| Some(&*one.reflex) != kept);
        cancelled.for_each(|report| *report.action.lock() = None);
    }

    /// Cancels all actions.
    pub fn cancel(&mut self) {
        self.cancel_except(None);
    }
}

impl Report {
    fn run(&self) {
        let action = self.action.lock().take();
        if let Some(action) = action {
            action();
        }
    }
}

impl Drop for Report {
    fn drop(&mut self) {
        self.run();
    }
}

impl PartialEq for Reports {
    fn eq(&self, other: &Self) -> bool {
        let others = other.0.iter().map(Arc::as_ptr);
        self.0.iter().map(Arc::as_ptr).eq(others)
    }
}

impl fmt::Debug for Reports {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reflexes = self.0.iter().map(|report| &report.reflex);
        formatter.debug_list().entries(reflexes).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The reflexes whose action has run, after `change` and a drop.
    fn ran(change: fn(&mut Reports)) -> Vec<&'static str> {
        let ran = Arc::new(Mutex::new(Vec::new()));
        let mut reports = Reports::default();
        for name in ["first", "second"] {
            let ran = Arc::clone(&ran);
            reports.push(&name.into(), move || ran.lock().push(name));
        }
        let clone = reports.clone();
        change(&mut reports);
        drop((reports, clone));
        ran.lock().clone()
    }

    #[test]
    fn an_action_runs_once_unless_it_is_cancelled() {
        assert_eq!(ran(|_| ()), ["first", "second"]);
        assert_eq!(ran(Reports::run), ["first", "second"]);
        assert_eq!(ran(|all| all.cancel_except(Some("second"))), ["second"]);
        assert!(ran(Reports::cancel).is_empty());
    }
}
