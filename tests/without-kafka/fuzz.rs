//! Fuzzing on the stable compiler. Each target mutates its corpus for `HOTSPARE_FUZZ_ROUNDS`. `libfuzzer/`
//! runs the same targets with `cargo fuzz`.

mod seeds;
mod targets;

use std::path::{Path, PathBuf};

use hotspare_types::testing::budget;
use mutatis::check::Check;
use mutatis::mutators;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// Mutations accumulate within a round, so short rounds keep inputs close to valid.
const MUTATIONS_PER_INPUT: usize = 4;

fn corpus_folder(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fuzz/libfuzzer/corpus").join(target)
}

/// The saved corpus of a target, plus seeds from `tests/cases`.
fn corpus(target: &str) -> Vec<Vec<u8>> {
    let mut inputs = seeds::of(target);
    let mut paths: Vec<_> = std::fs::read_dir(corpus_folder(target))
        .expect("a corpus")
        .map(|entry| entry.expect("an entry").path())
        .collect();
    paths.sort();
    assert!(!paths.is_empty(), "{target} has no kept inputs");
    inputs.extend(paths.iter().map(|path| std::fs::read(path).expect("an input")));
    inputs
}

/// The beginning of one input and the end of another.
fn spliced(random: &mut ChaCha8Rng, inputs: &[Vec<u8>]) -> Vec<u8> {
    let mut part = |is_head: bool| {
        let input = inputs.choose(random).expect("inputs");
        let at = random.random_range(0..=input.len());
        if is_head { input[..at].to_vec() } else { input[at..].to_vec() }
    };
    [part(true), part(false)].concat()
}

fn variable(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().unwrap_or_else(|error| panic!("{name}={text}: {error}")))
}

fn fuzz(target: &str) {
    let (_, check) = targets::TARGETS.into_iter().find(|(name, _)| *name == target).expect("a target");
    let inputs = corpus(target);
    inputs.iter().for_each(|input| check(input));
    let seed = variable("HOTSPARE_FUZZ_SEED").unwrap_or_else(|| budget(1, rand::random()));
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    for _ in 0..variable("HOTSPARE_FUZZ_ROUNDS").unwrap_or(budget(40, 1_000)) {
        let some = (0..40).map(|_| match random.random_range(0..4) {
            0 => spliced(&mut random, &inputs),
            _ => inputs.choose(&mut random).expect("inputs").clone(),
        });
        let some: Vec<_> = some.collect();
        let iterations = some.len() * MUTATIONS_PER_INPUT;
        let checked = Check::new().iters(iterations).max_shrink_iters(2000).seed(random.random()).run_with(
            mutators::default::<Vec<u8>>(),
            some,
            |input| {
                check(input);
                Ok::<(), String>(())
            },
        );
        if let Err(error) = checked {
            let failure = error.unwrap_failed();
            let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
            let path = folder.join(format!("fuzz-{target}-{seed}"));
            std::fs::write(&path, &failure.value).expect("written");
            panic!(
                "seed {seed}: the target {target} failed on {}; keep it in fuzz/corpus/{target}: {:?}",
                path.display(),
                String::from_utf8_lossy(&failure.value)
            );
        }
    }
}

#[test]
fn json_of_any_kind() {
    fuzz("json");
}

#[test]
fn senml_of_any_kind() {
    fuzz("senml");
}

#[test]
fn line_protocol_of_any_kind() {
    fuzz("influx");
}

#[test]
fn binary_formats_and_csv_of_any_kind() {
    fuzz("codecs");
}

#[test]
fn changelog_records_of_any_kind() {
    fuzz("changelog");
}

#[test]
fn checkpoint_files_of_any_kind() {
    fuzz("checkpoint");
}

#[test]
fn configurations_of_any_kind() {
    fuzz("config");
}
