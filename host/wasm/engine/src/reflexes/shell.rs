//! Wraps a reflex's core module as a component. All reflexes have the same export, so the
//! wrapper is a fixed byte string; a library to derive it would add 90 s to the build.

/// Of every component: magic, and the version that tells it from a module.
const PREAMBLE: &[u8] = b"\0asm\x0d\0\x01\0";
/// Id of the section that holds a module.
const MODULE: u8 = 1;
/// Id of a section that engines pass over.
const CUSTOM: u8 = 0;
/// All that follows the module. A test derives it from `wit/reflex` and holds the two
/// together.
const REST: &[u8] = include_bytes!("shell.bin");

/// A module that exports what the compiler's runtime does, as a component.
#[must_use]
pub fn around(module: &[u8]) -> Vec<u8> {
    let mut component = Vec::with_capacity(PREAMBLE.len() + 6 + module.len() + REST.len());
    component.extend(PREAMBLE);
    component.push(MODULE);
    let mut length = module.len();
    while length >= 0x80 {
        component.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    component.push(length as u8);
    component.extend(module);
    component.extend(REST);
    component
}

/// The module in a component, if [`around`] made that, whatever was written behind it for
/// people and hosts.
#[must_use]
pub fn module(component: &[u8]) -> Option<&[u8]> {
    let sections = component.strip_prefix(PREAMBLE)?;
    let (module, behind) = section(sections, MODULE)?;
    let mut behind = behind.strip_prefix(REST)?;
    while !behind.is_empty() {
        behind = section(behind, CUSTOM)?.1;
    }
    Some(module)
}

/// What is in the first section, if it has this id, and what is behind it.
fn section(sections: &[u8], id: u8) -> Option<(&[u8], &[u8])> {
    let mut rest = sections.strip_prefix(&[id])?;
    let mut length = 0_usize;
    for place in 0..5 {
        let (digit, behind) = rest.split_first()?;
        rest = behind;
        length |= usize::from(digit & 0x7f) << (7 * place);
        if digit & 0x80 == 0 {
            return rest.split_at_checked(length);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_module_of_what_was_made_here_comes_out() {
        for length in [0, 1, 127, 128, 20_000] {
            let inner = vec![7; length];
            let whole = around(&inner);
            assert_eq!(module(&whole), Some(&inner[..]));
            let noted = [&whole[..], &[CUSTOM, 3, 1, b'n', 9]].concat();
            assert_eq!(module(&noted), Some(&inner[..]));
            for other in [
                &whole[1..],
                &whole[..whole.len() - 1],
                &[&whole[..], &[MODULE, 0]].concat(),
                &[&whole[..], &[CUSTOM, 9, 1]].concat(),
            ] {
                assert_eq!(module(other), None);
            }
        }
    }
}
