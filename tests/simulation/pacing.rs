//! Each rule of the pacer has a workload that stays within a bound, and exceeds that bound if only this rule is turned off.

mod broker;
mod node;

use std::process::ExitCode;
use std::time::Duration;

use hotspare_os::simulation::seeds::{self, Arguments, SeedResult};
use hotspare_replica::pacer::Adjustment;
use strum::IntoEnumIterator as _;

use self::broker::BrokerLoad;
use self::node::{Costs, Workload};

const CHANGES: &str = "[output]\nemit = 'changes'\n";
const ALARM: &str = "[output]\nemit = 'changes'\n[[alarm]]\nname = 'high'\nraise = 'value > 0'\n";
const IDLE_CLOSE: &str = "[window]\nsize = '1s'\nidle_close = '4s'\n[[alarm]]\nname = 'high'\nraise = 'value > 0'\n";

struct Trial {
    workload: Workload,
    cost: fn(&Costs) -> u64,
    bound: u64,
}

fn trial(adjustment: Adjustment) -> Trial {
    let one = Workload::default();
    let busy = |micros| BrokerLoad { per_request: Duration::from_micros(micros), ..BrokerLoad::default() };
    let (workload, cost, bound): (_, fn(&Costs) -> u64, _) = match adjustment {
        Adjustment::Quiet => (one, |costs| costs.commits, 10),
        Adjustment::ReplayLimit => {
            (Workload { rate: 10_000, seconds: 4, ..one }, |costs| costs.most_uncommitted, 12_000)
        }
        Adjustment::Crowded => {
            (Workload { actives: 60, rate: 1, seconds: 40, broker: busy(25_000), ..one }, |costs| costs.queue_ms, 500)
        }
        Adjustment::Backlog => {
            let broker = BrokerLoad { per_fetch: Duration::from_millis(50), ..BrokerLoad::default() };
            (Workload { settings: CHANGES, backlog: 40_000, rate: 0, broker, ..one }, |costs| costs.commits, 10)
        }
        Adjustment::BusyBroker => {
            (Workload { settings: CHANGES, actives: 40, broker: busy(2_000), ..one }, |costs| costs.queue_ms, 40)
        }
        Adjustment::LateMarkers => {
            let broker = BrokerLoad { marker_delay: Duration::from_millis(2_300), ..BrokerLoad::default() };
            (Workload { actives: 4, rate: 1, seconds: 100, broker, ..one }, |costs| costs.ended_tenures, 0)
        }
        Adjustment::Promotion => (
            Workload { settings: CHANGES, actives: 4, late_actives: 2, broker: busy(8_000), ..one },
            |costs| costs.promotions_ms,
            300,
        ),
        Adjustment::PromotionLimit => {
            let broker = BrokerLoad { per_write: Duration::from_millis(150), ..BrokerLoad::default() };
            (
                Workload { actives: 0, late_actives: 90, rate: 0, seconds: 20, broker, ..one },
                |costs| costs.ended_tenures,
                0,
            )
        }
        Adjustment::Urgent => (Workload { settings: ALARM, alarm_every_ms: 230, ..one }, |costs| costs.alarm_ms, 30),
        Adjustment::UrgentCredit => {
            (Workload { settings: ALARM, alarm_every_ms: 10, ..one }, |costs| costs.commits, 150)
        }
        Adjustment::Quota => {
            let broker = BrokerLoad { quota: 1_000, ..BrokerLoad::default() };
            let workload = Workload { backlog: 30_000, devices: 30_000, rate: 0, seconds: 40, broker, ..one };
            (workload, |costs| costs.longest_wait_ms, 10_000)
        }
        Adjustment::TimerBatch => {
            let broker = BrokerLoad { per_record: Duration::from_micros(20), ..BrokerLoad::default() };
            let workload = Workload { settings: IDLE_CLOSE, backlog: 30_000, devices: 30_000, rate: 0, broker, ..one };
            (Workload { alarm_every_ms: 110, ..workload }, |costs| costs.alarm_ms, 300)
        }
        Adjustment::Linger => (Workload { rate: 1_000, ..one }, |costs| costs.fetches, 300),
    };
    Trial { workload, cost, bound }
}

/// With `--seed N`, runs the trial of the rule with that index, and with `--bug off` lacks the rule. Otherwise runs all.
pub fn main(arguments: &Arguments) -> ExitCode {
    if let Some(index) = arguments.seed {
        return seeds::run_here(index, |index| run(index, arguments.bug.is_some()));
    }
    let mut code = ExitCode::SUCCESS;
    for (index, adjustment) in (0..).zip(Adjustment::iter()) {
        let [with, without] = [None, Some("off")].map(|bug| seeds::run_in_child(index, arguments, bug));
        let bound = trial(adjustment).bound;
        seeds::say(&format!(
            "{adjustment:?}: costs {} with the rule and {} without; the bound is {bound}",
            with.trace, without.trace
        ));
        if let Some(failure) = with.failure.or((without.trace <= bound).then(|| "the rule is not needed".to_owned())) {
            seeds::say(&format!(
                "{adjustment:?} failed: {failure}\n  replay: tests/simulate --scenario pacing --seed {index}"
            ));
            code = ExitCode::FAILURE;
        }
    }
    code
}

/// The cost takes the place of the trace.
fn run(index: u64, is_off: bool) -> SeedResult {
    let (_, adjustment) =
        (0..).zip(Adjustment::iter()).find(|(number, _)| *number == index).expect("the index of an adjustment");
    let Trial { workload, cost, bound } = trial(adjustment);
    let costs = workload.run(is_off.then_some(adjustment));
    seeds::say(&format!("{costs:?}"));
    SeedResult { trace: cost(&costs), timed_kills: 0, failure: (cost(&costs) > bound).then(|| format!("{costs:?}")) }
}
