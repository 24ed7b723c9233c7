//! Checks two rules for the code in `host/` outside tests: one crate writes SPIFFE IDs, and public
//! functions fail with error types.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use kgents_tests::root;
use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{
    Attribute, GenericArgument, ImplItem, Item, PathArguments, ReturnType, Signature, TraitItem,
    Type, TypeParamBound, Visibility,
};

/// The crates that may write a SPIFFE ID by hand.
const SPIFFE_CRATES: [&str; 2] = ["host/protocols/caller", "host/data-plane/svid"];

/// A source file without its tests.
struct Source {
    /// Relative to the workspace.
    path: PathBuf,
    /// With the items of inline modules in place of those modules.
    items: Vec<Item>,
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() && !path.ends_with("tests") {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

fn sources() -> Vec<Source> {
    let mut sources = Vec::new();
    let mut test_modules = Vec::new();
    for file in rust_files(&root().join("host")) {
        let path = file.strip_prefix(root()).unwrap().to_owned();
        let parsed = syn::parse_file(&fs::read_to_string(&file).unwrap())
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        for item in &parsed.items {
            if let Item::Mod(module) = item
                && is_for_tests(&module.attrs)
            {
                test_modules.push(module_folder(&path).join(module.ident.to_string()));
            }
        }
        let items = without_tests(parsed.items);
        sources.push(Source { path, items });
    }
    sources.retain(|source| {
        let module = source.path.with_extension("");
        // Such a file can be declared with `#[path]`.
        let is_named_as_tests = module.to_string_lossy().ends_with("_tests");
        !is_named_as_tests && !test_modules.iter().any(|tests| module.starts_with(tests))
    });
    sources
}

/// The folder that holds the files of the modules that `file` declares.
fn module_folder(file: &Path) -> PathBuf {
    match file.file_stem().unwrap().to_str().unwrap() {
        "lib" | "main" | "mod" => file.parent().unwrap().to_owned(),
        _ => file.with_extension(""),
    }
}

fn is_for_tests(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let text = attribute
            .meta
            .to_token_stream()
            .to_string()
            .replace(' ', "");
        text == "cfg(test)" || text.starts_with("cfg(all(test,")
    })
}

fn without_tests(items: Vec<Item>) -> Vec<Item> {
    let mut kept = Vec::new();
    for item in items {
        match item {
            Item::Const(syn::ItemConst { attrs, .. })
            | Item::Fn(syn::ItemFn { attrs, .. })
            | Item::Impl(syn::ItemImpl { attrs, .. })
            | Item::Mod(syn::ItemMod { attrs, .. })
                if is_for_tests(&attrs) => {}
            Item::Mod(module) => {
                let items = module.content.map(|(_, items)| items);
                kept.extend(without_tests(items.unwrap_or_default()));
            }
            Item::Impl(mut block) => {
                block.items.retain(
                    |item| !matches!(item, ImplItem::Fn(method) if is_for_tests(&method.attrs)),
                );
                kept.push(Item::Impl(block));
            }
            item => kept.push(item),
        }
    }
    kept
}

/// The literals among `tokens`, also those in macro calls and attributes, but no doc comments.
fn literals(tokens: TokenStream) -> Vec<String> {
    let mut found = Vec::new();
    for token in tokens {
        match token {
            TokenTree::Literal(literal) => found.push(literal.to_string()),
            TokenTree::Group(group) if !is_doc_comment(group.stream()) => {
                found.extend(literals(group.stream()));
            }
            _ => {}
        }
    }
    found
}

fn is_doc_comment(tokens: TokenStream) -> bool {
    let start: Vec<_> = tokens.into_iter().take(2).collect();
    matches!(
        start.as_slice(),
        [TokenTree::Ident(name), TokenTree::Punct(sign)] if name == "doc" && sign.as_char() == '='
    )
}

fn spiffe_literals(items: &[Item]) -> Vec<String> {
    items
        .iter()
        .flat_map(|item| literals(item.to_token_stream()))
        .filter(|literal| literal.contains("spiffe://"))
        .collect()
}

/// The signatures of each `pub fn`, and of each method of a `pub trait`. The implementations of a
/// trait are left out, and with them the WIT shims.
fn public_signatures(item: &Item) -> Vec<&Signature> {
    let is_public = |visibility: &Visibility| matches!(visibility, Visibility::Public(_));
    match item {
        Item::Fn(function) if is_public(&function.vis) => vec![&function.sig],
        Item::Impl(block) => block
            .items
            .iter()
            .filter_map(|item| match item {
                ImplItem::Fn(method) if is_public(&method.vis) => Some(&method.sig),
                _ => None,
            })
            .collect(),
        Item::Trait(definition) if is_public(&definition.vis) => definition
            .items
            .iter()
            .filter_map(|item| match item {
                TraitItem::Fn(method) => Some(&method.sig),
                _ => None,
            })
            .collect(),
        _ => Vec::new(),
    }
}

/// Whether a type is `Result<_, String>`, or has that inside, as a future or an iterator can.
fn has_string_error(outer: &Type) -> bool {
    let in_bound = |bound: &TypeParamBound| match bound {
        TypeParamBound::Trait(bound) => path_has_string_error(&bound.path),
        _ => false,
    };
    match outer {
        Type::Path(named) => path_has_string_error(&named.path),
        Type::ImplTrait(opaque) => opaque.bounds.iter().any(in_bound),
        Type::TraitObject(object) => object.bounds.iter().any(in_bound),
        Type::Tuple(tuple) => tuple.elems.iter().any(has_string_error),
        _ => false,
    }
}

fn path_has_string_error(path: &syn::Path) -> bool {
    let last = path.segments.last().unwrap();
    let PathArguments::AngleBracketed(arguments) = &last.arguments else {
        return false;
    };
    let types: Vec<&Type> = arguments
        .args
        .iter()
        .filter_map(|argument| match argument {
            GenericArgument::Type(inner) => Some(inner),
            GenericArgument::AssocType(associated) => Some(&associated.ty),
            _ => None,
        })
        .collect();
    let is_string = |error: &&Type| error.to_token_stream().to_string() == "String";
    (last.ident == "Result" && types.get(1).is_some_and(is_string))
        || types.into_iter().any(has_string_error)
}

/// The names of the public functions whose error is a `String`.
fn functions_with_string_errors(items: &[Item]) -> Vec<String> {
    items
        .iter()
        .flat_map(public_signatures)
        .filter(|signature| match &signature.output {
            ReturnType::Type(_, output) => has_string_error(output),
            ReturnType::Default => false,
        })
        .map(|signature| signature.ident.to_string())
        .collect()
}

/// The names of the functions that clap gets as `value_parser = PATH`.
fn value_parsers(items: &[Item]) -> Vec<String> {
    let code: String = items
        .iter()
        .map(|item| item.to_token_stream().to_string().replace(' ', ""))
        .collect();
    code.split("value_parser=")
        .skip(1)
        .filter_map(|rest| rest.split([',', ')', '(']).next()?.rsplit("::").next())
        .map(str::to_owned)
        .collect()
}

#[test]
fn only_the_caller_and_certificate_crates_have_a_spiffe_id_in_a_literal() {
    let mut found = Vec::new();
    let mut allowed = 0;
    for Source { path, items } in sources() {
        for literal in spiffe_literals(&items) {
            if SPIFFE_CRATES.iter().any(|krate| path.starts_with(krate)) {
                allowed += 1;
            } else {
                found.push(format!("{}: {literal}", path.display()));
            }
        }
    }
    assert!(allowed > 0, "the scan misses the caller crate's literals");
    assert!(
        found.is_empty(),
        "build and parse these with `kgents_types::caller`:\n{}",
        found.join("\n")
    );
}

#[test]
fn no_public_function_has_a_string_as_its_error() {
    let sources = sources();
    let parsers: BTreeSet<String> = sources
        .iter()
        .flat_map(|source| value_parsers(&source.items))
        .collect();
    let mut found = Vec::new();
    for Source { path, items } in &sources {
        for name in functions_with_string_errors(items) {
            if !parsers.contains(&name) {
                found.push(format!("{}: {name}", path.display()));
            }
        }
    }
    assert!(
        found.is_empty(),
        "return an error type from these, or make them `pub(crate)`:\n{}",
        found.join("\n")
    );
}

fn parse(code: &str) -> Vec<Item> {
    without_tests(syn::parse_file(code).unwrap().items)
}

#[test]
fn the_scan_finds_spiffe_literals_in_macros_but_not_in_comments_or_tests() {
    for (code, count) in [
        (r#"const ID: &str = "spiffe://a";"#, 1),
        (r#"mod inner { fn id() { format!("spiffe://{a}"); } }"#, 1),
        (r#"#[error("not spiffe://")] struct Invalid;"#, 1),
        ("/// Like `spiffe://a`.\nstruct Id;", 0),
        (
            r#"#[cfg(test)] mod tests { const ID: &str = "spiffe://a"; }"#,
            0,
        ),
        (r#"impl Id { #[cfg(test)] fn id() { "spiffe://a"; } }"#, 0),
    ] {
        assert_eq!(spiffe_literals(&parse(code)).len(), count, "{code}");
    }
}

#[test]
fn the_scan_finds_string_errors_only_in_public_signatures() {
    for (code, count) in [
        ("pub fn load() -> Result<(), String> {}", 1),
        (
            "impl File { pub async fn load() -> Result<u8, String> {} }",
            1,
        ),
        (
            "pub trait Load { fn load() -> BoxFuture<'_, Result<u8, String>>; }",
            1,
        ),
        (
            "pub fn load() -> impl Future<Output = Result<u8, String>> {}",
            1,
        ),
        ("pub fn load() -> Result<String, Error> {}", 0),
        (
            "pub fn load() -> io::Result<BTreeMap<String, String>> {}",
            0,
        ),
        ("pub(crate) fn load() -> Result<(), String> {}", 0),
        (
            "impl Host for State { fn load() -> Result<(), String> {} }",
            0,
        ),
    ] {
        let found = functions_with_string_errors(&parse(code));
        assert_eq!(found.len(), count, "{code}");
    }
    let arguments = parse("struct Args { #[arg(long, value_parser = values::size)] size: u64 }");
    assert_eq!(value_parsers(&arguments), ["size"]);
}
