//! Connects the ledger to a simulated cluster.

use std::time::Duration;

use hotspare_kafka::TopicNames;
use hotspare_kafka::model::{Isolation, Kafka};
use hotspare_windows::settings::Settings;
use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::kafka::BEGIN_MS;
use crate::topics::Inputs;
use hotspare_fleet::ledger::fleet::Fleet;
use hotspare_fleet::ledger::settings::{DrawnSettings, pick};
use hotspare_fleet::ledger::{Ledger, Stage, alarms};

/// How late a timer may fire.
const TIMER_DELAY_MAX: Duration = Duration::from_secs(3);

pub struct Oracle {
    pub fleet: Fleet,
    pub ledger: Ledger,
    /// The configurations: the first one, and those to which operators may change.
    configs: Vec<String>,
    /// For each partition, the offsets of the next output and of the next alarm event that the ledger gets.
    next_offsets: Vec<[i64; 2]>,
    /// Why the ledger has refused a record. Another attempt would stop at an earlier one, which the ledger already has.
    refusal: Option<String>,
}

impl Oracle {
    /// Half of the seeds have devices with a ledger.
    pub fn of_seed(seed: u64, partitions: u32) -> Option<Self> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        random.set_stream(8);
        if random.random_bool(0.5) {
            return None;
        }
        let mut settings = vec![DrawnSettings::draw(&mut random)];
        for last in 0..pick(&mut random, &[0, 0, 1, 2]) {
            settings.push(settings[last].changed(&mut random));
        }
        tracing::info!(?settings);
        let is_append_time = random.random_bool(0.5);
        // A short retention would forget the devices before they count as offline.
        let has_alarms = random.random_bool(0.7) && settings.iter().all(|settings| settings.retention_ms.is_none());
        let rules = if has_alarms { alarms::RULES } else { "" };
        let configs =
            settings.iter().map(|it| format!("[input]\ntopic = \"t\"\n{}{rules}", it.toml_for_batches())).collect();
        let mut ledger = Ledger::new(settings);
        ledger.is_append_time = is_append_time;
        ledger.alarms = has_alarms.then(Default::default);
        let (fleet, next_offsets) = (Fleet::new(seed, partitions, BEGIN_MS), vec![[0; 2]; partitions as usize]);
        Some(Self { fleet, ledger, configs, next_offsets, refusal: None })
    }

    /// Whether silence itself gives records.
    pub fn needs_silence(&self) -> bool {
        self.ledger.alarms.is_some() || self.configs.iter().any(|config| config.contains("fill"))
    }

    pub fn settings(&self) -> String {
        self.configs[0].clone()
    }

    /// Settings for an operator to apply, as JSON. `None` if this seed changes no settings.
    pub fn other_settings(&self, number: u64) -> Option<String> {
        let others = &self.configs[1..];
        let config = &others[usize::try_from(number).expect("small").checked_rem(others.len())?];
        Some(Settings::from_toml(config).expect("a configuration").settings_json().to_string())
    }

    /// The time within which a working cluster closes the windows of silent devices.
    pub fn closed_within(&self) -> Duration {
        Duration::from_millis(self.ledger.silence_max_ms().unsigned_abs()) + TIMER_DELAY_MAX
    }

    /// Compares the committed outputs with the ledger. Returns false if a commit is under way, so that nothing can be said.
    pub fn check(
        &mut self,
        kafka: &Kafka,
        (topics, inputs): (&TopicNames, &Inputs),
        partition: u32,
        stage: Stage,
    ) -> Result<bool, String> {
        let is_decided = |topic: &str| kafka.bounds(topic, partition).is_ok_and(|bounds| bounds.stable == bounds.end);
        if ![&topics.changelog, &topics.output, &topics.alarms].into_iter().all(|topic| is_decided(topic)) {
            return Ok(false);
        }
        if let Some(refusal) = &self.refusal {
            return Err(refusal.clone());
        }
        let sinks = [(&topics.output, Ledger::publish as fn(&mut _, &_) -> _), (&topics.alarms, Ledger::publish_alarm)];
        for ((topic, publish), next) in sinks.into_iter().zip(&mut self.next_offsets[partition as usize]) {
            let found = kafka.fetch(topic, partition, *next, Isolation::Committed, usize::MAX);
            let (records, end) = found.map_err(|code| format!("{topic} cannot be read: {code}"))?;
            for record in records.iter().filter_map(|entry| entry.data()?.value.as_deref()) {
                tracing::debug!(record = %String::from_utf8_lossy(record), "published");
                publish(&mut self.ledger, &inputs.without_topic(partition, record)?[..])
                    .inspect_err(|refusal| self.refusal = Some(refusal.clone()))?;
            }
            *next = end;
        }
        self.ledger.check(partition, stage).map(|()| true)
    }
}
