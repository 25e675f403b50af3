//! Checks the structure that `ARCHITECTURE.md` describes.

mod cycles;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use hotspare_types::testing::repository_root;
use hotspare_types::{FORMAT_LEVEL, PREVIOUS_FORMAT_LEVEL};
use hotspare_windows::settings::{PREVIOUS_RULES_VERSION, RULES_VERSION};
use serde_json::Value;

/// Each group, and the groups or single crates that it may import.
const GROUPS: [(&str, &str); 6] = [
    ("base", ""),
    ("cluster", "base"),
    ("replication", "base"),
    ("sensors", "types machine"),
    ("node", "base cluster replication sensors"),
    ("tools", "base cluster replication sensors node"),
];

/// Each crate, and the crates that it may import. The rule also covers its tests.
const IMPORTS: [(&str, &str); 20] = [
    ("types", ""),
    ("os", ""),
    ("machine", "types"),
    ("readings", "types machine"),
    ("windows", "types machine readings"),
    ("kafka", "types os machine"),
    ("replica", "types os machine kafka"),
    ("cluster-core", "types"),
    ("cluster-agent", "types os cluster-core"),
    ("config", "types os machine windows kafka"),
    ("registry", "types os machine readings windows replica config"),
    ("device-table", "types os machine windows kafka replica"),
    ("api", "types cluster-core"),
    ("delivery", "types os machine windows kafka config api"),
    (
        "maintenance",
        "types os machine readings windows kafka replica cluster-core cluster-agent config registry device-table api",
    ),
    (
        "server",
        "types os machine readings windows kafka replica cluster-core cluster-agent config registry device-table api delivery maintenance",
    ),
    ("advice", "types os machine readings windows kafka config registry device-table"),
    ("verify", "types os machine readings windows kafka replica config registry device-table advice"),
    (
        "drill",
        "types os machine readings windows kafka replica cluster-core cluster-agent config registry device-table api maintenance advice verify",
    ),
    (
        "cli",
        "types os machine readings windows kafka replica cluster-core cluster-agent config registry device-table api delivery maintenance server advice verify drill",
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

struct Crate {
    /// Without `hotspare-`.
    name: String,
    group: String,
    folder: PathBuf,
    /// Also those of its tests.
    dependencies: Vec<String>,
}

/// The crates under `src/` and `cluster/`.
fn crates() -> Vec<Crate> {
    let metadata: Value = serde_json::from_str(&cargo("metadata --format-version 1 --no-deps")).unwrap();
    let name_of = |value: &Value| value["name"].as_str().unwrap().to_owned();
    let mut crates = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        let folder = Path::new(package["manifest_path"].as_str().unwrap()).parent().unwrap();
        let path = folder.strip_prefix(metadata["workspace_root"].as_str().unwrap()).unwrap();
        let group = match Vec::from_iter(path.iter().map(|part| part.to_str().unwrap()))[..] {
            ["src", group, _] | [group @ "cluster", _] => group.to_owned(),
            _ => continue,
        };
        let name = name_of(package).replace("hotspare-", "");
        let dependencies = package["dependencies"].as_array().unwrap().iter().map(name_of).collect();
        crates.push(Crate { name, group, folder: folder.to_owned(), dependencies });
    }
    crates
}

#[test]
fn each_crate_imports_only_what_the_table_allows() {
    let (table, crates) = (BTreeMap::from(IMPORTS), crates());
    assert_eq!(BTreeSet::from_iter(crates.iter().map(|it| it.name.as_str())), table.keys().copied().collect());
    for Crate { name, dependencies, .. } in &crates {
        for dependency in dependencies {
            let is_allowed = match dependency.strip_prefix("hotspare-") {
                Some(ours) => table[name.as_str()].split(' ').any(|allowed| allowed == ours),
                None if dependency == "rdkafka" => name == "verify",
                None => dependency != "openraft" || name == "cluster-agent",
            };
            assert!(is_allowed, "hotspare-{name} must not import {dependency}");
        }
    }
}

/// The next release moves both constants, so a gate that names a number would outlive its generation.
#[test]
fn only_migrations_know_generations_before_the_previous_release() {
    let gate = r"has_format_level\( *[0-9]|(format_level|_level|rules_version)(\(\))? *[<>]=? *[1-9]|[1-9][0-9]* *[<>]=? *[a-z_.]*(format_level|rules_version)";
    let found = Command::new("grep")
        .args([
            "-rnE",
            "--include=*.rs",
            "--exclude=*migrations.rs",
            "--exclude=*tests.rs",
            "--exclude-dir=tests",
            gate,
        ])
        .args(["src", "cluster"])
        .current_dir(repository_root())
        .output()
        .unwrap();
    assert_eq!((found.status.code(), String::from_utf8_lossy(&found.stdout)), (Some(1), "".into()));
    assert_eq!((PREVIOUS_FORMAT_LEVEL + 1, PREVIOUS_RULES_VERSION + 1), (FORMAT_LEVEL, RULES_VERSION));
}

#[test]
fn imports_between_groups_run_one_way() {
    let (table, crates) = (BTreeMap::from(GROUPS), crates());
    for Crate { name, group, dependencies, .. } in &crates {
        let imported = crates.iter().filter(|other| dependencies.contains(&format!("hotspare-{}", other.name)));
        for other in imported.filter(|other| other.group != *group) {
            let is_allowed =
                table[group.as_str()].split(' ').any(|allowed| allowed == other.group || allowed == other.name);
            assert!(
                is_allowed,
                "hotspare-{name} in {group} must not import hotspare-{} in {}",
                other.name, other.group
            );
        }
    }
}

#[test]
fn the_pure_crates_and_their_tests_need_neither_tokio_nor_openraft_nor_a_c_library() {
    for name in ["readings", "windows", "cluster-core"] {
        let tree = cargo(&format!("tree --package hotspare-{name} --prefix none --edges normal,build,dev"));
        let names: BTreeSet<_> = tree.lines().filter_map(|line| line.split(' ').next()).collect();
        assert!(names.contains("proptest"), "{tree}");
        assert!(names.is_disjoint(&["tokio", "openraft", "cc", "cmake", "pkg-config"].into()), "{tree}");
    }
}

#[test]
fn an_installed_program_has_neither_the_simulation_nor_its_deliberate_bugs() {
    let has_simulation = |edges| {
        cargo(&format!("tree --package hotspare --all-features --edges {edges} --format {{f}}")).contains("simulation")
    };
    assert!(has_simulation("normal,dev"));
    assert!(!has_simulation("normal"));
}

/// A crate that this list lacks or misspells would lose its profile-guided optimisation in the packages, without a warning.
#[test]
fn the_packages_optimise_each_crate_that_a_reading_passes_through() {
    let wrapper = fs::read_to_string(repository_root().join("deploy/rustc-with-profile")).unwrap();
    let pattern = wrapper.lines().find_map(|line| line.trim().strip_prefix("hotspare | ")?.strip_suffix(')')).unwrap();
    let listed: BTreeSet<_> = pattern.split(" | ").map(str::to_owned).collect();
    let is_passed = |it: &Crate| {
        ["replication", "sensors"].contains(&it.group.as_str()) || ["types", "server"].contains(&it.name.as_str())
    };
    assert_eq!(listed, crates().into_iter().filter(is_passed).map(|it| format!("hotspare-{}", it.name)).collect());
}

#[test]
fn no_folder_has_an_import_cycle() {
    for Crate { name, folder: source, .. } in crates() {
        let module = |file: &PathBuf| {
            let path = file.strip_prefix(&source).ok()?.to_str()?.strip_suffix(".rs")?;
            let name = if path == "lib" { "" } else { path };
            (!path.split('/').any(|part| part == "tests" || part == "benches"))
                .then(|| (name.to_owned(), fs::read_to_string(file).unwrap()))
        };
        let cycles = cycles::find(&files(source.clone()).iter().filter_map(module).collect());
        assert!(cycles.is_empty(), "hotspare-{name} has an import cycle: {cycles:?}");
    }
}

/// A task that starts elsewhere could die unnoticed.
#[test]
fn a_node_starts_its_tasks_and_threads_only_as_services() {
    let names = ["kafka", "replica", "cluster-agent", "registry", "delivery", "maintenance", "server"];
    let crates = crates();
    let all =
        names.iter().flat_map(|name| files(crates.iter().find(|it| it.name == *name).expect(name).folder.clone()));
    let is_test =
        |file: &Path| file.ancestors().take(2).any(|part| ["tests", "benches"].contains(&stem(part).as_str()));
    for file in all.filter(|file| file.extension() == Some("rs".as_ref()) && !is_test(file)) {
        let source = fs::read_to_string(&file).unwrap();
        let product = source.split("mod tests {").next().unwrap();
        for call in ["tokio::spawn", "io().spawn(", "thread::spawn", "thread::Builder", "JoinSet", ".detach()"] {
            assert!(!product.contains(call), "{} uses {call} instead of hotspare_os::services", file.display());
        }
    }
}

/// proptest silently ignores seeds whose test file was moved or renamed.
#[test]
fn regression_seeds_lie_beside_their_property_tests() {
    let all = crates().into_iter().flat_map(|it| files(it.folder));
    let seeds: Vec<_> = all.filter(|file| file.extension() == Some("regressions".as_ref())).collect();
    assert!(!seeds.is_empty());
    for file in seeds {
        let source = fs::read_to_string(file.with_extension("rs")).unwrap_or_default();
        assert!(source.contains("testing::cases("), "no test reads {}", file.display());
    }
}
