//! Makes a rule take the worse result for a caller whose token does not list her groups.
//!
//! She has the group `PREFIX(unknown)`, and may be in any group with that prefix. A `deny` or a
//! `redact` then applies if its conditions can hold for some membership, and an `allow` only if they
//! must. Each test of the groups is bounded on its own, which can only deny more.

use kgents_types::caller::OAUTH_PREFIX_DEFAULT;

use crate::cel::types::of_literal;
use crate::program::{
    Action, Comprehension, Expr, Field, Function, Kind, Literal, Macro, Program, Step, Type,
};

const MARKER: &str = "(unknown)";

/// Rewrites the conditions that read `request.groups`. `next` numbers the variables of macros.
pub(crate) fn assume_worst(program: &mut Program, next: &mut u32) {
    let restricts = |step: &Step| matches!(step.action, Action::Deny { .. } | Action::Redact(_));
    let allows = |step: &Step| step.action == Action::Allow;
    let has_restriction = program.then.iter().any(restricts);
    let mut bounds = Bounds { next };
    for step in &mut program.then {
        let is_upper = restricts(step);
        if !is_upper && !allows(step) {
            continue;
        }
        // The rule's own condition becomes wider below, which must not let her past other rules.
        if !is_upper && has_restriction && groups_in(&program.when).is_some() {
            let own = step
                .when
                .take()
                .unwrap_or_else(|| of_literal(Literal::Bool(true)));
            step.when = Some(join(Kind::And, program.when.clone(), own));
        }
        if let Some(when) = &mut step.when {
            bounds.apply(when, is_upper);
        }
    }
    if has_restriction || program.then.iter().any(allows) {
        bounds.apply(&mut program.when, has_restriction);
    }
}

struct Bounds<'a> {
    next: &'a mut u32,
}

impl Bounds<'_> {
    /// Replaces a condition by its upper or lower bound over all her possible memberships.
    fn apply(&mut self, test: &mut Expr, is_upper: bool) {
        let Some(groups) = groups_in(test).cloned() else {
            return;
        };
        let is_plain = |value: &Expr| groups_in(value).is_none();
        // A test that some group matches can only become true with more groups.
        let (is_search, wanted) = match &mut test.kind {
            Kind::And(left, right) | Kind::Or(left, right) => {
                self.apply(left, is_upper);
                return self.apply(right, is_upper);
            }
            Kind::If(choice, yes, no) if is_plain(choice) => {
                self.apply(yes, is_upper);
                return self.apply(no, is_upper);
            }
            Kind::Call(Function::Not, operands) => {
                return operands
                    .iter_mut()
                    .for_each(|test| self.apply(test, !is_upper));
            }
            Kind::Over(each)
                if matches!(each.of, Macro::Exists | Macro::All) && is_plain(&each.over) =>
            {
                return each
                    .test
                    .iter_mut()
                    .for_each(|test| self.apply(test, is_upper));
            }
            Kind::Over(each) => {
                let is_search = each.of == Macro::Exists && each.over == groups;
                (is_search && each.test.iter().all(is_plain), None)
            }
            Kind::Call(Function::In, operands) => match operands.as_slice() {
                [group, list] if *list == groups && is_plain(group) => {
                    (true, group.literal_text().map(str::to_owned))
                }
                _ => (false, None),
            },
            _ => (false, None),
        };
        if (is_search && !is_upper) || wanted.as_ref().is_some_and(|name| name.ends_with(MARKER)) {
            return;
        }
        let mut is_open = self.has_marker(groups.clone());
        if wanted.is_some_and(|name| !name.starts_with(OAUTH_PREFIX_DEFAULT)) {
            // The usual marker rules this group out. The compiler does not know any other prefix.
            let usual = text(&format!("{OAUTH_PREFIX_DEFAULT}{MARKER}"));
            let has_usual = call(Function::In, vec![usual, groups]);
            is_open = join(Kind::And, is_open, call(Function::Not, vec![has_usual]));
        }
        let source = std::mem::take(&mut test.text);
        *test = if is_upper {
            join(Kind::Or, test.clone(), is_open)
        } else {
            join(Kind::And, test.clone(), call(Function::Not, vec![is_open]))
        };
        test.text = source;
    }

    /// `request.groups.exists(name, name.endsWith("(unknown)"))`
    fn has_marker(&mut self, groups: Expr) -> Expr {
        let local = *self.next;
        *self.next += 1;
        let name = Expr::new(Kind::Local(local), Type::String);
        let search = Comprehension {
            of: Macro::Exists,
            over: groups,
            local,
            name: "name".to_owned(),
            test: Some(call(Function::EndsWith, vec![name, text(MARKER)])),
            each: None,
        };
        Expr::new(Kind::Over(Box::new(search)), Type::Bool)
    }
}

/// The first `request.groups` in an expression.
fn groups_in(value: &Expr) -> Option<&Expr> {
    match value.kind {
        Kind::Field(_, Field::CallGroups) => Some(value),
        _ => value.parts().into_iter().find_map(groups_in),
    }
}

fn text(text: &str) -> Expr {
    of_literal(Literal::String(text.to_owned()))
}

fn call(function: Function, operands: Vec<Expr>) -> Expr {
    Expr::new(Kind::Call(function, operands), Type::Bool)
}

fn join(operator: fn(Box<Expr>, Box<Expr>) -> Kind, left: Expr, right: Expr) -> Expr {
    Expr::new(operator(Box::new(left), Box::new(right)), Type::Bool)
}

#[cfg(test)]
mod tests {
    use crate::call_tests::{ALL, DENY, rule};
    use crate::check;

    #[test]
    fn a_rule_that_denies_many_groups_stays_within_the_limit_of_a_run() {
        let tests = (0..40).map(|number| format!("'oauth.{number}' in request.groups"));
        check(&rule(ALL, &Vec::from_iter(tests).join(" || "), DENY)).unwrap();
        let names = Vec::from_iter((0..40).map(|number| format!("'oauth.{number}'")));
        let when = format!("[{}].exists(g, g in request.groups)", names.join(", "));
        check(&rule(ALL, &when, DENY)).unwrap();
    }
}
