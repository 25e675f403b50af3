//! Whole nodes on simulated hosts and a modelled Kafka, from a seed: storms of faults, then everything is checked. See
//! `docs/internals/simulation.md`.
#![allow(unreachable_pub, reason = "a test")]

mod accidents;
mod checks;
mod input;
mod kafka;
mod mistakes;
mod operators;
mod oracle;
mod producers;
mod storm;
mod world;

use std::process::ExitCode;

use accidents::Scenario;
use clap::{Parser as _, ValueEnum as _};
use hotspare_system::simulation::seeds::{self, Arguments};
use mistakes::Mistake;
use world::{Shape, World};

/// Each injected bug must be detected within this many seeds.
const FOUND_WITHIN: u64 = 200;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let mistake = arguments.bug.as_deref().map(|name| Mistake::from_str(name, true).expect("a mistake"));
    let (shape, scenario) = match arguments.scenario.as_deref() {
        None => (Shape::USUAL, None),
        Some("large") => (Shape::LARGE, None),
        Some(name) => {
            let Ok(scenario) = Scenario::from_str(name, true) else {
                let known = Scenario::value_variants().iter().filter_map(Scenario::to_possible_value);
                let known: Vec<_> = known.map(|value| value.get_name().to_owned()).collect();
                seeds::say(&format!("there is no scenario {name}; there are: large, {}", known.join(", ")));
                return ExitCode::FAILURE;
            };
            (Shape::USUAL, Some(scenario))
        }
    };
    match arguments.seed {
        _ if arguments.bugs => find_mistakes(&arguments),
        Some(seed) => {
            // Logging is off unless RUST_LOG is set. Timestamps are in virtual time.
            let filter = tracing_subscriber::EnvFilter::from_default_env();
            tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
            // A Kafka accident could hide an injected bug or be mistaken for one.
            let drawn = Scenario::of_seed(seed).filter(|_| mistake.is_none() && shape == Shape::USUAL);
            seeds::run_here(seed, |seed| World::new(seed, shape, scenario.or(drawn), mistake).run())
        }
        None => seeds::run_all(&arguments, "tests/simulate"),
    }
}

/// Tests all injected bugs in parallel and reports how many seeds it took to detect each.
fn find_mistakes(arguments: &Arguments) -> ExitCode {
    let seeds = arguments.first_seed..arguments.first_seed + FOUND_WITHIN;
    let search = |mistake: &Mistake| {
        let name = mistake.to_possible_value().expect("it has a name").get_name().to_owned();
        let found =
            seeds.clone().find_map(|seed| Some((seed, seeds::run_in_child(seed, arguments, Some(&name)).failure?)));
        (name, found)
    };
    let results: Vec<_> = std::thread::scope(|scope| {
        let searches: Vec<_> =
            Mistake::value_variants().iter().map(|mistake| scope.spawn(|| search(mistake))).collect();
        searches.into_iter().map(|search| search.join().expect("no panic")).collect()
    });
    let mut code = ExitCode::SUCCESS;
    for (name, found) in results {
        match found {
            Some((seed, failure)) => {
                let failure: String = failure.chars().take(140).collect();
                seeds::say(&format!("{name}: found after {} seeds: {failure}", seed + 1 - seeds.start));
            }
            None => {
                seeds::say(&format!("{name}: NOT FOUND by {FOUND_WITHIN} seeds"));
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}
