//! Finds comparisons of strings that match more or fewer values than they seem to.

use serde_json::{Value, json};

use super::arguments::Declarations;
use super::{Review, argument_name};
use crate::comparison::{Comparison, Test, View};
use crate::expression::{
    ARGUMENTS, VIEWS, argument_paths, attribute, binary, context, is_search, not, view,
};

/// Parts of the names of arguments that usually hold URLs, addresses and paths.
const URL_WORDS: [&str; 6] = ["url", "uri", "link", "href", "endpoint", "webhook"];
const MAIL_WORDS: [&str; 2] = ["recipient", "mail"];
const PATH_WORDS: [&str; 6] = ["path", "file", "dir", "folder", "source", "destination"];

/// One comparison of an argument with a pattern or with strings.
struct Use<'a> {
    atom: &'a Value,
    comparison: &'a Comparison,
    policy: &'a Value,
    /// The pattern, or the first string.
    text: String,
    is_pattern: bool,
    is_denylist: bool,
}

/// A warning's reason, and the corrected expression.
type Finding = (&'static str, Value);

pub(super) fn check(review: &mut Review<'_>, declarations: &Declarations<'_>) {
    let policy = review.policy;
    for (atom, is_positive) in policy.condition.atoms() {
        let Some(comparison) = policy.comparison(atom, is_positive) else {
            continue;
        };
        let Some(found) = Use::new(atom, &comparison, &policy.json) else {
            continue;
        };
        let finding = if declarations.searches_text(atom) && comparison.needs_list {
            found.substring()
        } else {
            found.finding().filter(|_| !declarations.is_enum(atom))
        };
        let Some((why, safe)) = finding else {
            continue;
        };
        let name = argument_name(&comparison);
        review.warn(format!("compares `{name}` with {:?}, {why}", found.text));
        review.replace(atom, &safe);
    }
}

impl<'a> Use<'a> {
    fn new(atom: &'a Value, comparison: &'a Comparison, policy: &'a Value) -> Option<Self> {
        let (test, is_denylist) = comparison.signed_tests().next()?;
        let (text, is_pattern) = match test {
            Test::Like(parts) => (parts.join("*"), true),
            Test::OneOf(literals) => (literals.first()?.as_str()?.to_owned(), false),
            Test::Order(..) => return None,
        };
        let found = Self {
            atom,
            comparison,
            policy,
            text,
            is_pattern,
            is_denylist,
        };
        found.text.contains(char::is_alphanumeric).then_some(found)
    }

    fn finding(&self) -> Option<Finding> {
        let is_mail_field = ["to", "cc", "bcc"].contains(&self.name().as_str());
        match self.comparison.view {
            View::Host => self.open_domain("host_of"),
            View::Domain => self.open_domain("domain_of"),
            View::Path => self.open_folder(),
            View::Lowercase => None,
            View::Written if is_search(self.atom) && !self.is_denylist => {
                self.open_list(is_mail_field)
            }
            View::Written if self.atom.get("containsAll").is_some() => None,
            View::Written if !self.is_pattern && self.text.contains('*') => self.wildcard(),
            View::Written if self.text.starts_with("http") && self.text.contains("://") => {
                self.url()
            }
            View::Written if self.text.contains('@') => self.address(),
            View::Written => {
                let is_mail = is_mail_field || self.is_named(&MAIL_WORDS);
                let domain = self.domain(self.text.trim_end_matches("/*"));
                match domain.filter(|_| self.is_pattern && !self.text.starts_with('/')) {
                    Some(domain) if self.is_named(&URL_WORDS) => Some((
                        "which any part of a URL can match; `host_of` reads the host",
                        self.in_domain("host_of", domain),
                    )),
                    Some(domain) if is_mail => Some((
                        "which any part of an address can match; `domain_of` reads the domain",
                        self.in_domain("domain_of", domain),
                    )),
                    _ if self.is_denylist => self.denied_path().or_else(|| self.denied_text()),
                    _ => self.open_folder(),
                }
            }
        }
    }

    fn url(&self) -> Option<Finding> {
        let (scheme, rest) = self.text.split_once("://").filter(|_| self.is_pattern)?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let host = authority.split(':').next()?;
        let domain = host.trim_start_matches('*').trim_end_matches(['*', '.']);
        let domain = Some(domain.trim_start_matches('.')).filter(|it| !it.is_empty())?;
        let in_domain = if host.starts_with('*') && !host.starts_with("*.") {
            self.in_domain("host_of", domain)
        } else if self.is_denylist {
            // An address range, such as `10.*`.
            self.like("host_of", host)
        } else {
            self.like("host_of", host.trim_end_matches('*'))
        };
        if self.is_denylist {
            let why = "which another scheme or a missing one avoids; `host_of` reads the host";
            return matches!(path, "" | "/*").then_some((why, in_domain));
        }
        let why =
            "whose `*` also matches `/`, `?` and `@`, so any host passes; `host_of` reads the host";
        let rest = match path {
            "" | "/*" if authority == host => self.like(ARGUMENTS, &format!("{scheme}://*")),
            _ => self.atom.clone(),
        };
        let is_host = |(view, path): &(View, Vec<String>)| {
            *view == View::Host && self.comparison.path.get(1..) == Some(path)
        };
        let is_open = authority.contains('*') && !argument_paths(self.policy).iter().any(is_host);
        is_open.then(|| (why, binary("&&", in_domain, rest)))
    }

    /// `contains` on a string, which Cedar defines only for sets.
    fn substring(&self) -> Option<Finding> {
        let own = VIEWS
            .into_iter()
            .find(|it| view(it) == Some(self.comparison.view))?;
        let text = match self.text.strip_prefix('@') {
            Some(domain) => self.like("domain_of", domain),
            None if own == ARGUMENTS && self.is_denylist => {
                self.like("lowercase", &format!("*{}*", self.text))
            }
            None => self.like(own, &format!("*{}*", self.text)),
        };
        let safe = if self.atom.get("contains").is_some() {
            text
        } else {
            self.atom.clone()
        };
        Some((
            "but `contains` is for lists, so every such call is refused; text needs `like`",
            safe,
        ))
    }

    /// An allowlist such as `to.contains("a@acme.example")`, which any further recipient passes.
    fn open_list(&self, is_mail_field: bool) -> Option<Finding> {
        let Some((Test::OneOf(literals), _)) = self.comparison.signed_tests().next() else {
            return None;
        };
        let allowed = Vec::from_iter(literals.iter().map(|it| json!({ "Value": it })));
        let safe = binary(
            "containsAll",
            json!({ "Set": allowed }),
            self.access(ARGUMENTS),
        );
        // A list of labels may well be meant to have one among others.
        (is_mail_field || self.text.contains(['@', '/']))
            .then_some(("but allows any other element beside it", safe))
    }

    fn wildcard(&self) -> Option<Finding> {
        let like = self.like(ARGUMENTS, &self.text);
        let safe = self.atom.get("!=").map(|_| not(like.clone()));
        let safe = safe.or(self.atom.get("==").map(|_| like))?;
        Some(("but `*` is a wildcard only with `like`", safe))
    }

    fn address(&self) -> Option<Finding> {
        let domain = self.text.strip_prefix("*@").filter(|_| self.is_pattern)?;
        let why = if self.is_denylist {
            "which other spellings of the address avoid; `domain_of` reads the domain"
        } else if domain.ends_with('*') {
            "which a longer domain matches too"
        } else {
            return None;
        };
        Some((why, self.like("domain_of", domain.trim_end_matches('*'))))
    }

    /// An allowlist such as `*acme.example`, which `evilacme.example` passes.
    fn open_domain(&self, view: &str) -> Option<Finding> {
        let is_open = self.text.ends_with('*')
            || (self.text.starts_with('*') && !self.text.starts_with("*."));
        let domain = self.text.trim_matches(['*', '.']);
        let why = "which somebody else's domain can match too";
        (is_open && self.is_pattern && !self.is_denylist)
            .then(|| (why, self.in_domain(view, domain)))
    }

    /// An allowlist such as `/data*`, which `/data-private` passes.
    fn open_folder(&self) -> Option<Finding> {
        let folder = self
            .text
            .strip_suffix('*')
            .filter(|_| self.is_pattern && !self.is_denylist)?;
        let is_folder = folder.starts_with('/') && folder.ends_with(char::is_alphanumeric);
        let why = "which also matches other folders whose names begin so";
        is_folder.then(|| (why, self.like("path_of", &format!("{folder}/*"))))
    }

    fn denied_path(&self) -> Option<Finding> {
        let is_path = self.is_named(&PATH_WORDS)
            || (self.text.starts_with('/') && self.text.matches('/').count() > 1);
        let safe = if self.text.starts_with(['/', '*']) {
            self.with_view("path_of")
        } else if self.is_pattern {
            self.like("path_of", &format!("*/{}", self.text))
        } else {
            return None;
        };
        let why = "but a file has many names, such as in another case; `path_of` covers them \
                   and refuses relative paths; only an allowlist covers the folders above";
        is_path.then_some((why, safe))
    }

    fn denied_text(&self) -> Option<Finding> {
        let why = "which the same text in another case avoids";
        let has_case = self.text.to_lowercase() != self.text.to_uppercase();
        has_case.then(|| (why, self.with_view("lowercase")))
    }

    fn name(&self) -> String {
        self.comparison
            .path
            .last()
            .map(|it| it.to_lowercase())
            .unwrap_or_default()
    }

    fn is_named(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.name().contains(word))
    }

    /// The domain in a pattern that is one between wildcards. `*.pdf` is none.
    fn domain<'t>(&self, pattern: &'t str) -> Option<&'t str> {
        let name = pattern
            .trim_matches('*')
            .trim_start_matches("://")
            .trim_start_matches('.');
        let is_plain = name
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || ".-".contains(c));
        (is_plain && name.contains('.') && self.text.contains('*')).then_some(name)
    }

    /// The argument in a view.
    fn access(&self, view: &str) -> Value {
        let names = self.comparison.path.iter().skip(1);
        names.fold(attribute(context(), view), |of, name| attribute(of, name))
    }

    fn with_view(&self, view: &str) -> Value {
        let mut atom = self.atom.clone();
        super::replace(&mut atom, &self.access(ARGUMENTS), &self.access(view));
        atom
    }

    fn like(&self, view: &str, pattern: &str) -> Value {
        if !pattern.contains('*') {
            return binary("==", self.access(view), json!({ "Value": pattern }));
        }
        let element = |c: char| match c {
            '*' => json!("Wildcard"),
            _ => json!({ "Literal": c }),
        };
        let pattern: Value = pattern.chars().map(element).collect();
        json!({ "like": { "left": self.access(view), "pattern": pattern } })
    }

    /// The domain or a subdomain.
    fn in_domain(&self, view: &str, domain: &str) -> Value {
        binary(
            "||",
            self.like(view, domain),
            self.like(view, &format!("*.{domain}")),
        )
    }
}
