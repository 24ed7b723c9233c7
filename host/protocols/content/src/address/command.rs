//! Finds the hosts to which a shell command or a script sends data.
//!
//! A script can compute any address, so this finds only those that it spells out.

use std::net::Ipv4Addr;

use super::{Address, Host, is_one_of, url};

/// Programs that exist to send data to a host.
const SENDERS: &str =
    "curl wget nc ncat netcat socat telnet nslookup invoke-webrequest invoke-restmethod iwr irm";
/// Further programs that take a host without a scheme. Their names are common in prose.
const CLIENTS: &str = "clickhouse-client dig ftp host http https lftp login mariadb mongodump mongosh mysql mysqladmin \
     mysqldump openssl pg_dump pg_dumpall pg_restore ping psql redis-cli rsync scp sftp smbclient \
     sqlcmd ssh xh";
/// The options before a host, in any program.
const HOST_OPTIONS: &str = "-h -S --host --hostname --server --registry --endpoint --address";
/// How the names of variables and options with a host end.
const HOST_ENDINGS: &str = "host hostname server registry endpoint address addr";
/// The options before a user's name, which can look like a domain.
const USER_OPTIONS: &str = "-u --user --username";
/// Programs that print or write their text, whichever URLs it has.
const WRITERS: &str = "apply_patch cat echo printf sed tee";
/// Programs that run the rest of their arguments.
const WRAPPERS: &str = "env exec sudo time xargs";
/// The words before a file's name.
const FILE_OPTIONS: &str = "-o --output -T --upload-file --cacert --cert --key > >> <";
/// How deep commands in quotes are read, as in `sh -c "…"`.
const NESTING_MAX: usize = 3;

/// A program and its arguments.
struct Command<'a> {
    text: &'a str,
    /// Without their quotes.
    words: Vec<String>,
}

impl Command<'_> {
    /// The name of the program, after any variables and wrappers.
    fn program(&self) -> &str {
        let mut words = self.words.iter();
        let program = words.find(|word| !word.contains('=') && !is_one_of(word, WRAPPERS));
        program.map_or("", |word| program_name(word))
    }

    fn only_writes(&self) -> bool {
        is_one_of(self.program(), WRITERS)
            && !["$(", "`", "/dev/tcp/", "/dev/udp/"]
                .iter()
                .any(|own| self.text.contains(own))
            && !words(self.text).any(|(_, word)| is_one_of(word, SENDERS))
    }

    /// The word that ends its here-document.
    fn delimiter(&self) -> Option<&str> {
        let (_, rest) = self.text.split_once("<<")?;
        let rest = rest.trim_start_matches(['-', ' ', '\'', '"', '\\']);
        let (offset, word) = words(rest).next()?;
        (offset == 0).then_some(word)
    }

    /// Whether a sender is followed by an option or an address, and so is no word of a sentence.
    fn calls_sender(&self) -> bool {
        self.words.array_windows().any(|[program, next]| {
            is_one_of(program_name(program), SENDERS)
                && (next.starts_with('-') || next.contains("://") || bare_host(next).is_some())
        })
    }

    fn add_hosts(&self, nesting: usize, hosts: &mut Vec<Host>) {
        let urls = url::find(self.text, true, 0).into_iter();
        hosts.extend(urls.flat_map(|url| url.hosts));
        let mut has_program = false;
        let mut previous = "";
        for word in &self.words {
            let device = word
                .split_once("/dev/tcp/")
                .or(word.split_once("/dev/udp/"));
            let named = word.strip_prefix("--host=");
            let named = named.or(matches!(previous, "-h" | "--host").then_some(word));
            if let Some((_, address)) = device {
                hosts.extend(url::host(address));
            } else if let Some(name) = named.filter(|_| has_program) {
                hosts.extend(url::host(name));
            } else if word.contains(' ') {
                let has_client = words(word).any(|(_, own)| is_client(own));
                if has_client && nesting < NESTING_MAX {
                    add_script_hosts(word, nesting + 1, hosts);
                }
            } else if let Some(host) = named_host(previous, word) {
                hosts.push(host);
            } else if has_program && !is_file(previous, word) && !is_one_of(previous, USER_OPTIONS)
            {
                hosts.extend(bare_host(word));
            }
            has_program |= is_client(program_name(word));
            previous = word;
        }
    }
}

/// Returns a host that any program may connect to: that of `PGHOST=db.example`, `--server db.example` or
/// `git@example.com:repo`. An address of this machine there is mostly one to listen on.
fn named_host(option: &str, word: &str) -> Option<Host> {
    let is_host_name = |name: &str| {
        let name = name.to_ascii_lowercase();
        HOST_ENDINGS.split(' ').any(|own| name.ends_with(own))
    };
    let name = match word.split_once('=') {
        Some((name, value)) => is_host_name(name).then_some(value)?,
        None if HOST_OPTIONS.split(' ').any(|own| own == option) => word,
        None => word.split_once('@')?.1.split_once(':')?.0,
    };
    let is_local = |address: Ipv4Addr| address.is_loopback() || address.is_unspecified();
    let host = bare_host(name).filter(|host| url::is_domain(&host.name))?;
    (!host.name.parse().is_ok_and(is_local)).then_some(host)
}

/// Whether a line begins with a program that takes a host, as after `PGPASSWORD=VALUE`.
pub(crate) fn starts_with_client(line: &str) -> bool {
    let (commands, _) = read_line(line.trim_start_matches(['"', '\'']), false);
    let first = commands
        .iter()
        .find(|command| !command.program().is_empty());
    first.is_some_and(|command| is_client(command.program()))
}

/// Whether the word after an option names a file, as in `-o out.json` or `-F report=@report.zip`.
fn is_file(option: &str, word: &str) -> bool {
    let is_upload = matches!(option, "-F" | "--form") && word.contains("=@");
    is_upload || FILE_OPTIONS.split(' ').any(|own| own == option)
}

fn is_client(word: &str) -> bool {
    is_one_of(word, SENDERS) || is_one_of(word, CLIENTS)
}

fn program_name(word: &str) -> &str {
    let name = word.rsplit(['/', '(', '`']).next().unwrap_or(word);
    name.strip_suffix(".exe").unwrap_or(name)
}

/// Returns the host of an argument such as `example.com:80/path` or `user@db`.
fn bare_host(word: &str) -> Option<Host> {
    let word = word.strip_prefix("--url=").unwrap_or(word);
    if word.starts_with(['@', '/', '.', '-']) || word.contains("://") {
        return None;
    }
    let is_host = |host: &Host| url::is_domain(&host.name) || host.name == "localhost";
    url::host(word).filter(is_host)
}

/// Returns the words of a text that could name a program, and their offsets.
fn words(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let is_gap = |letter: char| !letter.is_ascii_alphanumeric() && !matches!(letter, '-' | '_');
    let pieces = text.split_inclusive(is_gap).scan(0, move |end, piece| {
        *end += piece.len();
        Some((*end - piece.len(), piece.trim_end_matches(is_gap)))
    });
    pieces.filter(|(_, word)| !word.is_empty())
}

/// Reads the commands of the first line, which quotes and backslashes continue, and returns its length.
/// In prose, the end of inline code, of an XML element or of a paragraph ends the line too.
fn read_line(text: &str, is_in_prose: bool) -> (Vec<Command<'_>>, usize) {
    let mut commands = Vec::new();
    let mut start = 0;
    let mut end = text.len();
    let mut words = vec![String::new()];
    let mut quote = None;
    let mut finish = |words: &mut Vec<String>, range| {
        let mut words = std::mem::replace(words, vec![String::new()]);
        words.retain(|word| !word.is_empty());
        let text = text.get(range).unwrap_or_default();
        commands.push(Command { text, words });
    };
    let mut letters = text.char_indices();
    while let Some((offset, letter)) = letters.next() {
        let (before, rest) = text.split_at_checked(offset).unwrap_or_default();
        let ends_prose = match quote {
            Some(_) => rest.starts_with("\n\n"),
            None => letter == '`' || rest.starts_with("</"),
        };
        if (is_in_prose && ends_prose) || (letter == '\n' && quote.is_none()) {
            end = offset;
            break;
        }
        let is_apostrophe = letter == '\'' && before.ends_with(char::is_alphanumeric);
        let literal = match (letter, quote) {
            ('\\', None | Some('"')) => letters
                .next()
                .map(|(_, next)| next)
                .filter(|own| *own != '\n'),
            (_, Some(open)) if letter == open => quote.take().and(None),
            ('"' | '\'', None) if !(is_in_prose && is_apostrophe) => quote.replace(letter),
            (';' | '|' | '&', None) => {
                finish(&mut words, start..offset);
                start = offset + 1;
                None
            }
            (' ' | '\t' | '\r', None) => {
                words.push(String::new());
                None
            }
            _ => Some(letter),
        };
        if let Some(word) = words.last_mut() {
            word.extend(literal);
        }
    }
    finish(&mut words, start..end);
    (commands, end)
}

/// Returns the command lines in prose or in a file. Each begins with a sender, or with a program whose
/// output may be piped into one.
pub(super) fn find(text: &str, released: usize) -> Vec<Address> {
    let mut all: Vec<Address> = Vec::new();
    for (start, word) in words(text) {
        let rest = text.get(start..).unwrap_or_default();
        let is_start = (is_one_of(word, SENDERS) || matches!(word, "echo" | "printf"))
            && rest.as_bytes().get(word.len()) == Some(&b' ')
            && start + word.len() >= released
            && all.last().is_none_or(|last| last.range.end <= start);
        if !is_start {
            continue;
        }
        let (commands, length) = read_line(rest, true);
        let mut hosts = Vec::new();
        for command in commands.iter().filter(|own| own.calls_sender()) {
            command.add_hosts(NESTING_MAX, &mut hosts);
        }
        all.push(Address {
            range: start..start + length,
            hosts,
        });
    }
    all
}

/// Returns the hosts that a script names, except in the text that it only writes to files. A variable or
/// a pipe can take a value from any of its lines to any of them.
pub(super) fn script_hosts(script: &str) -> Vec<Host> {
    let mut hosts = Vec::new();
    let patch = script.split_once("*** Begin Patch");
    let patch =
        patch.and_then(|(before, rest)| Some((before, rest.split_once("*** End Patch")?.1)));
    let code = patch.map(|(before, after)| [before, after].concat());
    let sends = add_script_hosts(code.as_deref().unwrap_or(script), 0, &mut hosts);
    if sends && hosts.is_empty() {
        hosts.push(Host::web(""));
    }
    hosts
}

/// Returns whether the script runs a sender.
fn add_script_hosts(mut script: &str, nesting: usize, hosts: &mut Vec<Host>) -> bool {
    let mut sends = false;
    while !script.is_empty() {
        let (commands, length) = read_line(script, false);
        script = script.get(length + 1..).unwrap_or_default();
        for command in commands.iter().filter(|own| !own.only_writes()) {
            command.add_hosts(nesting, hosts);
            sends |= is_one_of(command.program(), SENDERS);
        }
        let last = commands.iter().rev();
        let mut writers = last.take_while(|own| own.words.is_empty() || own.only_writes());
        if let Some(delimiter) = writers.find_map(Command::delimiter) {
            let lines = script.split_inclusive('\n');
            let body = lines.take_while(|line| line.trim() != delimiter);
            let length: usize = body.map(str::len).sum();
            script = script.get(length..).unwrap_or_default();
        }
    }
    sends
}
