//! Wraps a reflex's core module as a component. All reflexes of a world have the same export, so
//! its wrapper is a fixed byte string; a library to derive it would add 90 s to the build.

/// Magic number and version of a component, as opposed to a core module.
const PREAMBLE: &[u8] = b"\0asm\x0d\0\x01\0";
/// Id of the section that holds a module.
const MODULE: u8 = 1;
/// Id of custom sections, which engines ignore.
const CUSTOM: u8 = 0;
/// The sections that follow the module. A test checks them against `wit/reflex`.
const WRAPPER_SECTIONS: &[u8] = include_bytes!("shell.bin");
/// The same for `wit/call-reflex`.
const CALL_WRAPPER_SECTIONS: &[u8] = include_bytes!("call_shell.bin");

/// Wraps a core module from the reflex compiler as a component of `wit/reflex`.
#[must_use]
pub fn around(module: &[u8]) -> Vec<u8> {
    wrap(module, WRAPPER_SECTIONS)
}

/// Like [`around`], for `wit/call-reflex`. [`module`] does not unwrap the result, so the engine
/// calls it as a component.
#[must_use]
pub fn around_call(module: &[u8]) -> Vec<u8> {
    wrap(module, CALL_WRAPPER_SECTIONS)
}

fn wrap(module: &[u8], wrapper: &[u8]) -> Vec<u8> {
    let mut component = Vec::with_capacity(PREAMBLE.len() + 6 + module.len() + wrapper.len());
    component.extend(PREAMBLE);
    component.push(MODULE);
    let mut length = module.len();
    while length >= 0x80 {
        component.push((length & 0x7f) as u8 | 0x80);
        length >>= 7;
    }
    component.push(length as u8);
    component.extend(module);
    component.extend(wrapper);
    component
}

/// Extracts the core module from a component that [`around`] built. Ignores trailing custom
/// sections.
#[must_use]
pub fn module(component: &[u8]) -> Option<&[u8]> {
    let sections = component.strip_prefix(PREAMBLE)?;
    let (module, tail) = section(sections, MODULE)?;
    let mut tail = tail.strip_prefix(WRAPPER_SECTIONS)?;
    while !tail.is_empty() {
        tail = section(tail, CUSTOM)?.1;
    }
    Some(module)
}

/// Splits off the first section if it has this id. Returns its content and the remaining bytes.
fn section(sections: &[u8], id: u8) -> Option<(&[u8], &[u8])> {
    let mut rest = sections.strip_prefix(&[id])?;
    let mut length = 0_usize;
    for index in 0..5 {
        let (byte, tail) = rest.split_first()?;
        rest = tail;
        length |= usize::from(byte & 0x7f) << (7 * index);
        if byte & 0x80 == 0 {
            return rest.split_at_checked(length);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_wrapper_is_unwrapped() {
        for length in [0, 1, 127, 128, 20_000] {
            let inner = vec![7; length];
            let component = around(&inner);
            assert_eq!(module(&component), Some(&inner[..]));
            let with_custom_section = [&component[..], &[CUSTOM, 3, 1, b'n', 9]].concat();
            assert_eq!(module(&with_custom_section), Some(&inner[..]));
            for other in [
                &component[1..],
                &around_call(&inner),
                &component[..component.len() - 1],
                &[&component[..], &[MODULE, 0]].concat(),
                &[&component[..], &[CUSTOM, 9, 1]].concat(),
            ] {
                assert_eq!(module(other), None);
            }
        }
    }
}
