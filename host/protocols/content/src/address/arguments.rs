//! Finds the hosts to which a tool call may send any of its arguments. Tools declare no such thing, so
//! this goes by the usual names of arguments.

use super::{Host, command, is_one_of, url};
use crate::{Section, Source};

/// How the names of arguments with a URL or a domain end.
const ADDRESS_ENDINGS: &str =
    "url urls uri href link endpoint domain server webhook origin address site proxy";
/// The same for arguments with a host, which may be a single word.
const HOST_ENDINGS: &str = "host hosts hostname";
/// How the names of an editing tool's texts begin.
const EDIT_PREFIXES: &str = "old new content replace";
/// Parts of the names of tools that edit files.
const EDIT_TOOLS: &str = "edit write patch replace create_file";
const COMMAND_NAMES: &str = "command commands cmd commandline command_line script code args argv";
/// Parts of the names of tools whose input is a command.
const SHELL_TOOLS: &str = "bash shell exec terminal python";
const SHELLS: &str = "bash sh zsh pwsh powershell";

fn name(source: &Source) -> String {
    let [name, _] = &source.names;
    name.as_deref().unwrap_or_default().to_ascii_lowercase()
}

/// Whether a text is the old or new content of a file, in a call of an editing tool.
pub(crate) fn is_edit(source: &Source) -> bool {
    let Section::ToolCall(tool) = &source.section else {
        return false;
    };
    let tool = tool.to_ascii_lowercase();
    let name = name(source);
    let is_content = tool == "apply_patch"
        || name == "file_text"
        || EDIT_PREFIXES.split(' ').any(|own| name.starts_with(own));
    is_content && is_editor(&tool)
}

/// Whether a tool, named in lower case, only edits files.
fn is_editor(tool: &str) -> bool {
    let has_any = |parts: &str| parts.split(' ').any(|own| tool.contains(own));
    has_any(EDIT_TOOLS) && !has_any(SHELL_TOOLS) && !tool.contains("run")
}

/// Returns the host of an argument that is an address, by its name or by being one URL.
pub(crate) fn argument_host(value: &str, source: &Source) -> Option<Host> {
    let name = name(source);
    let value = value.trim();
    let ends_with = |endings: &str| endings.split(' ').any(|own| name.ends_with(own));
    let is_word = !value.contains(char::is_whitespace);
    let has_scheme = value.split_once("://").is_some_and(|(scheme, _)| {
        scheme
            .chars()
            .all(|own| own.is_ascii_alphanumeric() || own == '+')
    });
    let host = url::host(value).filter(|_| has_scheme || !value.starts_with('/'))?;
    let is_address = if ends_with(HOST_ENDINGS) || ends_with(ADDRESS_ENDINGS) {
        let is_name = url::is_domain(&host.name) && !value.contains('@');
        has_scheme || is_name || (is_word && ends_with(HOST_ENDINGS))
    } else {
        let is_edit = EDIT_PREFIXES.split(' ').any(|own| name.starts_with(own));
        has_scheme && is_word && !host.is_connection && !is_edit
    };
    is_address.then_some(host)
}

/// Returns the hosts of a call of `tool` with these arguments: those of its addresses and its commands.
pub(crate) fn call_hosts<'a>(
    tool: &str,
    arguments: impl Iterator<Item = (&'a str, &'a Source)>,
) -> Vec<Host> {
    let tool = tool.to_ascii_lowercase();
    let is_shell = SHELL_TOOLS.split(' ').any(|own| tool.contains(own));
    let mut hosts = Vec::new();
    let mut script = String::new();
    for (value, source) in arguments {
        hosts.extend(argument_host(value, source));
        let name = name(source);
        let is_input = is_shell && matches!(&*name, "" | "input");
        let is_file = matches!(&*name, "code" | "script") && is_editor(&tool);
        if !is_input && (is_file || !is_one_of(&name, COMMAND_NAMES)) {
            continue;
        }
        // The elements of a list are one command, and `["bash", "-c", SCRIPT]` is its script.
        let program = value.rsplit('/').next().unwrap_or(value);
        let starts_shell = is_one_of(program, SHELLS) || value.starts_with('-');
        if script.is_empty() && starts_shell && !value.contains(char::is_whitespace) {
            continue;
        }
        script.push(if is_input || name == "commands" {
            '\n'
        } else {
            ' '
        });
        script.push_str(value);
    }
    hosts.extend(command::script_hosts(&script));
    hosts
}
