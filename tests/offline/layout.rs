//! Checks the structure that `ARCHITECTURE.md` describes.

mod cycles;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hotspare_types::testing::repository_root;
use serde_json::Value;

/// Each crate, and the crates that it may import. The rule also covers its tests.
const IMPORTS: [(&str, &str); 17] = [
    ("types", ""),
    ("system", ""),
    ("readings", "types"),
    ("windows", "types readings"),
    ("kafka", "types system"),
    ("replica", "types system kafka"),
    ("cluster", "types system"),
    ("config", "types system windows kafka"),
    ("registry", "types system readings windows replica config"),
    ("device-table", "types system windows kafka replica"),
    ("api", "types cluster"),
    ("delivery", "types system windows kafka config api"),
    ("admin", "types system readings windows kafka replica cluster config registry device-table api"),
    ("node", "types system readings windows kafka replica cluster config registry device-table api delivery admin"),
    ("replay", "types system readings windows kafka replica config registry device-table"),
    ("drill", "types system readings windows kafka replica cluster config registry device-table api replay"),
    (
        "cli",
        "types system readings windows kafka replica cluster config registry device-table api delivery admin node replay drill",
    ),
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
                None if dependency == "rdkafka" => name == "replay",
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

#[test]
fn an_installed_program_has_neither_the_simulation_nor_its_deliberate_bugs() {
    let has_simulation = |edges| {
        cargo(&format!("tree --package hotspare --all-features --edges {edges} --format {{f}}")).contains("simulation")
    };
    assert!(has_simulation("normal,dev"));
    assert!(!has_simulation("normal"));
}

#[test]
fn no_folder_has_an_import_cycle() {
    for (name, source) in crates() {
        let module = |file: &PathBuf| {
            let path = file.strip_prefix(&source).ok()?.to_str()?.strip_suffix(".rs")?;
            let name = if path == "lib" { "" } else { path };
            (!path.split('/').any(|part| part == "tests")).then(|| (name.to_owned(), fs::read_to_string(file).unwrap()))
        };
        let cycles = cycles::find(&files(source.clone()).iter().filter_map(module).collect());
        assert!(cycles.is_empty(), "hotspare-{name} has an import cycle: {cycles:?}");
    }
}

/// A task that starts elsewhere could die unnoticed.
#[test]
fn a_node_starts_its_tasks_and_threads_only_as_services() {
    let crates = crates();
    let all = ["kafka", "replica", "cluster", "registry", "delivery", "admin", "node"]
        .into_iter()
        .flat_map(|name| files(crates[name].clone()));
    let is_test = |file: &Path| file.ancestors().take(2).any(|part| stem(part) == "tests");
    for file in all.filter(|file| file.extension() == Some("rs".as_ref()) && !is_test(file)) {
        let source = fs::read_to_string(&file).unwrap();
        let product = source.split("mod tests {").next().unwrap();
        for call in ["tokio::spawn", "io().spawn(", "thread::spawn", "thread::Builder", "JoinSet", ".detach()"] {
            assert!(!product.contains(call), "{} uses {call} instead of hotspare_system::services", file.display());
        }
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
