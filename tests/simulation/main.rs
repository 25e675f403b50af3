//! Whole nodes on simulated hosts and a modelled Kafka, from a seed: storms of faults, then everything is checked. See
//! `docs/internals/simulation.md`.
#![allow(unreachable_pub, reason = "a test")]

mod absences;
mod accidents;
mod checks;
mod device_table;
mod failpoints;
mod gateway;
mod gray_failures;
mod heartbeats;
mod input;
mod kafka;
mod mistakes;
mod observer;
mod operators;
mod oracle;
mod outage_reports;
mod overrides;
mod pacing;
mod producers;
mod receivers;
mod request_faults;
mod storm;
mod topics;
mod world;

use std::process::ExitCode;

use absences::Absence;
use accidents::Scenario;
use clap::{Parser as _, ValueEnum as _};
use hotspare_os::simulation::seeds::{self, Arguments};
use mistakes::Mistake;
use request_faults::RequestFault;
use world::no_failover::NoFailover;
use world::zones::Site;
use world::{Shape, World};

/// Each injected bug must be detected within this many seeds.
const FOUND_WITHIN: u64 = 200;
/// One in this many seeds must reach each failpoint.
const REACHED_WITHIN: usize = 10;
/// This many seeds of storms or gray failures must time a kill.
const KILL_TIMED_WITHIN: u64 = 16;

fn main() -> ExitCode {
    overrides::keep();
    let mut arguments = Arguments::parse();
    if arguments.scenario.as_deref() == Some("pacing") {
        return pacing::main(&arguments);
    }
    let mistake = arguments.bug.as_deref().map(|name| Mistake::from_str(name, true).expect("a mistake"));
    let failpoint = failpoints::all().find(|point| arguments.scenario.as_deref() == Some(point));
    let (shape, scenario) = match arguments.scenario.as_deref().or(mistake.and_then(Mistake::scenario)) {
        None => (Shape::USUAL, None),
        Some("availability") => (Shape::EVEN, None),
        Some("routine") => (Shape { trial: world::Trial::Routine, ..Shape::EVEN }, None),
        Some("requests") => (Shape { trial: world::Trial::Sweep, ..Shape::EVEN }, None),
        Some("absence") => (Absence::of_seed(arguments.seed.unwrap_or(0)).shape, None),
        Some("no-failover") => (NoFailover::of_seed(arguments.seed.unwrap_or(0)).shape(), None),
        Some("zones") => (Site::of_seed(arguments.seed.unwrap_or(0)).shape(), None),
        Some("restore") => (Shape { trial: world::Trial::Restore, ..Shape::USUAL }, None),
        Some("medium") => (Shape::MEDIUM, None),
        Some("large") => (Shape::LARGE, None),
        Some("failpoints") => return sweep_failpoints(&arguments),
        Some(point) if failpoint.is_some() => (Shape::USUAL, failpoints::scenario(point)),
        Some(name) => {
            let Ok(scenario) = Scenario::from_str(name, true) else {
                let known = Scenario::value_variants().iter().filter_map(Scenario::to_possible_value);
                let known: Vec<_> = known.map(|value| value.get_name().to_owned()).collect();
                seeds::say(&format!(
                    "there is no scenario {name}; there are: absence, availability, medium, large, failpoints, no-failover, pacing, requests, restore, routine, zones, {}",
                    known.join(", ")
                ));
                return ExitCode::FAILURE;
            };
            (Shape::USUAL, Some(scenario))
        }
    };
    if shape.trial == world::Trial::Sweep {
        arguments.seeds = arguments.seeds.min(RequestFault::all().len() as u64);
    }
    match arguments.seed {
        _ if arguments.bugs => find_mistakes(&arguments),
        Some(seed) => {
            // Logging is off unless RUST_LOG is set. Timestamps are in virtual time.
            let filter = tracing_subscriber::EnvFilter::from_default_env();
            tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();
            // A Kafka accident could hide an injected bug or be mistaken for one.
            let drawn =
                Scenario::of_seed(seed).filter(|_| mistake.is_none() && failpoint.is_none() && shape == Shape::USUAL);
            seeds::run_here(seed, |seed| World::new(seed, shape, scenario.or(drawn), mistake).run(failpoint))
        }
        None => {
            let has_kills = matches!(arguments.scenario.as_deref(), None | Some("availability"));
            seeds::run_all(&arguments, "tests/simulate", has_kills && arguments.seeds >= KILL_TIMED_WITHIN)
        }
    }
}

/// Runs, for each failpoint, as many seeds as asked for in which a process dies there.
fn sweep_failpoints(arguments: &Arguments) -> ExitCode {
    let sweep = |(index, point): (u64, &str)| {
        let arguments = Arguments { scenario: Some(point.to_owned()), ..arguments.clone() };
        // The points get different seeds, and so different settings.
        let seeds = (arguments.first_seed + index..).take(REACHED_WITHIN * arguments.seeds as usize);
        let runs = seeds.map(|seed| (seed, seeds::run_in_child(seed, &arguments, None).failure));
        let reached = runs.filter(|(_, failure)| failure.as_deref() != Some(failpoints::NOT_REACHED));
        let reached: Vec<_> = reached.take(arguments.seeds as usize).collect();
        match reached.iter().find_map(|(seed, failure)| Some((seed, failure.as_ref()?))) {
            Some((seed, failure)) => {
                Some(format!("{point} failed: {failure}\n  replay: tests/simulate --scenario {point} --seed {seed}"))
            }
            None => (reached.len() < arguments.seeds as usize).then(|| format!("{point}: too few seeds reach it")),
        }
    };
    let failed = (0..).zip(failpoints::all()).filter_map(sweep).inspect(|failure| seeds::say(failure)).count();
    seeds::say(&format!("{} failpoints, {failed} failed", failpoints::all().count()));
    if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Tests all injected bugs in parallel and reports the seed that detects each.
fn find_mistakes(arguments: &Arguments) -> ExitCode {
    let seeds = arguments.first_seed..arguments.first_seed + FOUND_WITHIN;
    let search = |mistake: &Mistake| {
        let name = mistake.to_possible_value().expect("it has a name").get_name().to_owned();
        let mut order = mistake.likely_seed().into_iter().chain(seeds.clone());
        let found = order.find_map(|seed| Some((seed, seeds::run_in_child(seed, arguments, Some(&name)).failure?)));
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
                seeds::say(&format!("{name}: found by seed {seed}: {failure}"));
            }
            None => {
                seeds::say(&format!("{name}: NOT FOUND by {FOUND_WITHIN} seeds"));
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}
