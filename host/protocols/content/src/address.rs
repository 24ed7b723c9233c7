//! Finds the hosts to which a place of a model's answer sends its text.
//!
//! Receivers parse URLs and commands differently. Where they could disagree, the host is the whole
//! doubtful text, which no request pairs a value with by chance.

mod arguments;
mod command;
mod url;

use std::ops::Range;

pub(crate) use arguments::{argument_host, call_hosts, is_edit};
pub(crate) use command::starts_with_client;

/// A host as an address names it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Host {
    /// In lower case, without a port. Empty if a command sends to a host that it does not show.
    pub name: String,
    /// Whether it is that of a connection string, which no browser or web tool opens.
    pub is_connection: bool,
}

impl Host {
    fn web(name: &str) -> Self {
        Self {
            name: name.to_ascii_lowercase(),
            is_connection: false,
        }
    }
}

/// A URL or a command line.
struct Address {
    range: Range<usize>,
    hosts: Vec<Host>,
}

/// The addresses of one text.
pub(crate) struct Addresses<'a> {
    text: &'a str,
    /// Sorted by their starts. They can overlap.
    all: Vec<Address>,
    /// For each address, the furthest end of it and of those before it.
    reach: Vec<usize>,
}

impl<'a> Addresses<'a> {
    /// Finds the addresses of a text. In one that `is_code`, a double quote or `\n` ends a URL.
    ///
    /// A stream has `released` the first bytes. An address is held from the byte that makes it one, so
    /// those that the released bytes show have ended, and are left out.
    pub fn of(text: &'a str, is_code: bool, released: usize) -> Self {
        let mut all = url::find(text, is_code, released);
        all.extend(command::find(text, released));
        all.sort_by_key(|address| address.range.start);
        let reach = all.iter().scan(0, |furthest, address| {
            *furthest = address.range.end.max(*furthest);
            Some(*furthest)
        });
        let reach = reach.collect();
        Self { text, all, reach }
    }

    /// Returns the hosts that get the text at `range`.
    pub fn hosts(&self, range: &Range<usize>) -> Vec<Host> {
        let count = self.all.partition_point(|own| own.range.start < range.end);
        let first = self.reach.partition_point(|end| *end <= range.start);
        let near = self.all.get(first..count).unwrap_or_default().iter();
        let around = near.filter(|own| own.range.end > range.start);
        let hosts = around.flat_map(|own| own.hosts.iter().cloned());
        hosts.chain(url::host_after(self.text, range)).collect()
    }

    /// Whether more text could still make `range` a part of a host's name or login.
    pub fn may_continue(&self, range: &Range<usize>) -> bool {
        range.end + url::word_after(self.text, range.end).len() == self.text.len()
    }

    /// Returns the offset from which a stream must be held, so that the text from `offset` on is held and
    /// no address is sent in pieces.
    pub fn hold(&self, offset: usize) -> usize {
        self.all.iter().rev().fold(offset, |hold, own| {
            let is_cut = own.range.end > hold || own.range.end == self.text.len();
            if is_cut {
                hold.min(own.range.start)
            } else {
                hold
            }
        })
    }
}

/// Whether a character can be a part of a host's name.
pub(crate) const fn is_name_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-' | '_')
}

/// Returns the end of `text` that consists of such letters, at most `bytes_max` of them.
pub(crate) fn last_word(text: &str, bytes_max: usize, is_letter: fn(char) -> bool) -> &str {
    let start = text.ceil_char_boundary(text.len().saturating_sub(bytes_max));
    let tail = text.get(start..).unwrap_or_default();
    let rest = tail.trim_end_matches(is_letter);
    tail.get(rest.len()..).unwrap_or_default()
}

fn is_one_of(word: &str, words: &str) -> bool {
    let mut words = words.split(' ');
    words.any(|own| own.eq_ignore_ascii_case(word))
}
