//! Checks the structure that `ARCHITECTURE.md` describes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hotspare_types::testing::repository_root;
use serde_json::Value;

/// Each crate, and the crates that it may import. The rule also covers its tests.
const IMPORTS: [(&str, &str); 13] = [
    ("types", ""),
    ("system", ""),
    ("readings", "types"),
    ("windows", "types readings"),
    ("kafka", "types system"),
    ("replica", "types system kafka"),
    ("cluster", "types system"),
    ("config", "types windows kafka"),
    ("registry", "types system readings windows replica config"),
    ("api", "types cluster"),
    ("node", "types system readings windows kafka replica cluster config registry api"),
    ("validation", "types system readings windows kafka replica cluster config registry api"),
    ("cli", "types system readings windows kafka replica cluster config registry api node validation"),
];

fn cargo(arguments: &str) -> String {
    let output =
        Command::new(env!("CARGO")).args(arguments.split(' ')).current_dir(repository_root()).output().unwrap();
    assert!(output.status.success(), "cargo {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

fn children(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path())
}

fn files(path: PathBuf) -> Vec<PathBuf> {
    if path.is_dir() { children(&path).flat_map(files).collect() } else { vec![path] }
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap().to_str().unwrap().to_owned()
}

/// The source folder of each crate.
fn crates() -> BTreeMap<String, PathBuf> {
    let folders = children(&repository_root().join("src")).filter(|path| path.is_dir());
    folders.map(|path| (stem(&path), path)).chain([("cluster".into(), repository_root().join("cluster/src"))]).collect()
}

#[test]
fn each_folder_is_a_crate_that_imports_only_what_the_table_allows() {
    let table = BTreeMap::from(IMPORTS);
    assert_eq!(Vec::from_iter(crates().into_keys()), Vec::from_iter(table.keys().copied()));
    let metadata: Value = serde_json::from_str(&cargo("metadata --format-version 1 --no-deps")).unwrap();
    for (name, allowed) in table {
        let mut packages = metadata["packages"].as_array().unwrap().iter();
        let package = packages.find(|package| package["name"] == format!("hotspare-{name}")).expect(name);
        for dependency in package["dependencies"].as_array().unwrap() {
            let dependency = dependency["name"].as_str().unwrap();
            let is_allowed = match dependency.strip_prefix("hotspare-") {
                Some(ours) => allowed.split(' ').any(|allowed| allowed == ours),
                None if dependency == "rdkafka" => name == "validation",
                None => dependency != "openraft" || name == "cluster",
            };
            assert!(is_allowed, "hotspare-{name} must not import {dependency}");
        }
    }
}

#[test]
fn the_windows_crate_and_its_tests_need_neither_tokio_nor_a_c_library() {
    let tree = cargo("tree --package hotspare-windows --prefix none --edges normal,build,dev");
    let names: BTreeSet<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
    assert!(names.contains("proptest"), "{tree}");
    assert!(names.is_disjoint(&["tokio", "cc", "cmake", "pkg-config"].into()), "{tree}");
}

fn identifiers(code: &str) -> impl Iterator<Item = &str> {
    code.split(|letter: char| !letter.is_alphanumeric() && letter != '_').filter(|word| !word.is_empty())
}

/// For each top-level module of a crate, the modules that it names in `crate::` paths, outside comments and tests.
fn module_imports(source: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let root = fs::read_to_string(source.join("lib.rs")).unwrap();
    let mut re_exports = BTreeMap::new();
    for statement in root.split("use ").skip(1).filter_map(|rest| rest.split(';').next()) {
        let mut names = identifiers(statement).skip_while(|name| ["crate", "self"].contains(name));
        let module = names.next().unwrap_or_default();
        re_exports.extend(names.filter(|name| name.starts_with(char::is_uppercase)).map(|name| (name, module)));
    }
    let mut imports: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for file in files(source.to_owned()).iter().filter(|file| file.extension() == Some("rs".as_ref())) {
        let modules: Vec<_> = file.strip_prefix(source).unwrap().iter().map(|part| stem(part.as_ref())).collect();
        if modules.iter().any(|module| module == "tests") {
            continue;
        }
        let text = fs::read_to_string(file).unwrap();
        let lines = text.lines().take_while(|line| !line.ends_with("mod tests {"));
        let code: String = lines.filter(|line| !line.trim_start().starts_with("//")).collect();
        for path in code.split("crate::").skip(1) {
            let group = path.strip_prefix('{').and_then(|group| group.split(';').next());
            let paths = group.map_or_else(|| vec![path], |group| group.split(',').collect());
            let names = paths.into_iter().filter_map(|path| identifiers(path).next());
            let imported = names.map(|name| (*re_exports.get(name).unwrap_or(&name)).to_owned());
            imports.entry(modules[0].clone()).or_default().extend(imported.filter(|name| *name != modules[0]));
        }
    }
    imports
}

#[test]
fn the_modules_of_a_crate_have_no_import_cycle() {
    for (name, source) in crates() {
        // Remove modules that import no remaining module or that no remaining module imports. Only cycles survive.
        let mut imports = module_imports(&source);
        for _ in 0..imports.len() {
            let before = imports.clone();
            imports.retain(|module, imported| {
                imported.retain(|other| before.contains_key(other));
                !imported.is_empty() && before.values().any(|imported| imported.contains(module))
            });
        }
        assert!(imports.is_empty(), "hotspare-{name} has an import cycle: {imports:?}");
    }
}

/// proptest silently ignores seeds whose test file was moved or renamed.
#[test]
fn regression_seeds_lie_beside_their_property_tests() {
    let all = crates().into_values().flat_map(files);
    let seeds: Vec<_> = all.filter(|file| file.extension() == Some("regressions".as_ref())).collect();
    assert!(!seeds.is_empty());
    for file in seeds {
        let source = fs::read_to_string(file.with_extension("rs")).unwrap_or_default();
        assert!(source.contains("testing::cases("), "no test reads {}", file.display());
    }
}
