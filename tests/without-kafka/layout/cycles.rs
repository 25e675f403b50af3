//! Finds import cycles between the modules of one folder. A module and its own submodules may use each other.

use std::collections::{BTreeMap, BTreeSet};

/// The names that lead from the root of a crate to a module or an item.
type Path = Vec<String>;

/// For each module, the siblings that it or one of its submodules imports.
pub type Imports = BTreeMap<String, BTreeSet<String>>;

/// Splits code into words and single characters, without comments and inline tests.
fn tokens(code: &str) -> Vec<&str> {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    let lines = code.lines().take_while(|line| !line.ends_with("mod tests {"));
    let chunks = lines.filter(|line| !line.trim_start().starts_with("//")).flat_map(|line| {
        line.split_inclusive(move |letter| !is_word(letter))
            .flat_map(move |chunk| <[&str; 2]>::from(chunk.split_at(chunk.trim_end_matches(|it| !is_word(it)).len())))
    });
    chunks.filter(|token| !token.trim().is_empty()).collect()
}

/// Reads one path from the front of `tokens`, and returns a path for each of its leaves: `a::{b, c}` has two.
fn read_paths(mut prefix: Path, tokens: &mut &[&str]) -> Vec<Path> {
    if tokens.first() == Some(&"{") {
        let mut paths = Vec::new();
        while tokens.split_off_first().is_some_and(|token| *token != "}") {
            if tokens.first() != Some(&"}") {
                paths.extend(read_paths(prefix.clone(), tokens));
            }
            while tokens.split_off(..usize::from(!matches!(tokens.first(), Some(&("," | "}"))))) != Some(&[]) {}
        }
        return paths;
    }
    match tokens.split_off_first().copied() {
        Some("crate") => prefix.clear(),
        Some("super") => drop(prefix.pop()),
        Some("self") | None => {}
        Some(name) => prefix.push(name.to_owned()),
    }
    let Some(rest) = tokens.strip_prefix(&[":", ":"]) else { return vec![prefix] };
    *tokens = rest;
    read_paths(prefix, tokens)
}

/// The paths that a module imports or spells out.
fn named_paths(module: &Path, code: &str) -> Vec<Path> {
    let (tokens, mut paths) = (tokens(code), Vec::new());
    let mut rest = tokens.as_slice();
    loop {
        match rest {
            [] => return paths,
            ["crate" | "super", ":", ..] => paths.extend(read_paths(module.clone(), &mut rest)),
            ["use", tail @ ..] => {
                rest = tail;
                paths.extend(read_paths(module.clone(), &mut rest));
            }
            [_, tail @ ..] => rest = tail,
        }
    }
}

/// The module that defines the item at `path`, through any re-exports.
fn defining_module(modules: &BTreeMap<Path, Vec<Path>>, path: &[String]) -> Path {
    let length = (0..=path.len()).rfind(|length| modules.contains_key(&path[..*length])).unwrap_or(0);
    let (module, item) = path.split_at(length);
    let is_source = |source: &&Path| source.last() == item.first() && source.as_slice() != path;
    match modules[module].iter().find(is_source).filter(|source| modules.contains_key(&source[..source.len() - 1])) {
        Some(source) if source.len() != length + 1 || !source.starts_with(module) => defining_module(modules, source),
        _ => module.to_vec(),
    }
}

/// Takes the code of each module, named like `store/series`, and returns the imports that are part of a cycle.
pub fn find(sources: &BTreeMap<String, String>) -> Imports {
    let parse = |(name, code): (&String, &String)| {
        let module: Path = name.split_terminator('/').map(str::to_owned).collect();
        (module.clone(), named_paths(&module, code))
    };
    let modules: BTreeMap<_, _> = sources.iter().map(parse).collect();
    let mut imports = Imports::new();
    for (from, paths) in &modules {
        for to in paths.iter().map(|path| defining_module(&modules, path)) {
            if let Some(fork) = from.iter().zip(&to).position(|(one, other)| one != other) {
                imports.entry(from[..=fork].join("/")).or_default().insert(to[..=fork].join("/"));
            }
        }
    }
    // Remove modules that import no remaining module or that no remaining module imports. Only cycles survive.
    for _ in 0..imports.len() {
        let before = imports.clone();
        imports.retain(|module, imported| {
            imported.retain(|other| before.contains_key(other));
            !imported.is_empty() && before.values().any(|imported| imported.contains(module))
        });
    }
    imports
}

#[test]
fn a_cycle_is_found_in_a_folder_and_through_a_re_export() {
    let cycle = |code_of_c: &str| {
        let sources = [
            ("", "mod a;"),
            ("a", "pub use b::B;\nstruct A;"),
            ("a/b", "use super::{A, c::{C as D, E}};"),
            ("a/c", code_of_c),
        ];
        Vec::from_iter(find(&sources.map(|(name, code)| (name.to_owned(), code.to_owned())).into()).into_keys())
    };
    assert_eq!(cycle("fn f(_: crate::a::B) {}"), ["a/b", "a/c"]);
    assert!(cycle("use super::A;\n// super::B\nmod tests {\nuse super::B;").is_empty());
}
