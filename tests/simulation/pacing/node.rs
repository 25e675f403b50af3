//! Runs the actives of one node without a control plane, and measures what their pace costs.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hotspare_kafka::model::{Isolation, Kafka, ModelLog, ModelOptions, NewRecord, TopicConfig, World as _};
use hotspare_os::simulation::{HostId, Simulation};
use hotspare_os::sync::Mutex;
use hotspare_os::task;
use hotspare_replica::checkpoint::DirectoryOptions;
use hotspare_replica::context::Context;
use hotspare_replica::control::{Duty, Order, PartitionEvent, StartPosition, TenureEvent};
use hotspare_replica::options::{ActiveOptions, CheckpointOptions};
use hotspare_replica::pacer::{Adjustment, Pacer};
use hotspare_replica::partition::PartitionHandle;
use hotspare_replica::scheduler::Scheduler;
use hotspare_replica::status::Statuses;
use hotspare_types::{Epoch, PartitionId};
use hotspare_windows::settings::Settings;
use hotspare_windows::store::{Backing, Store};

use super::broker::{Broker, BrokerLoad};
use crate::input::ADDRESSES;
use crate::kafka::BEGIN_MS;

const TIMEOUT: Duration = Duration::from_secs(10);
/// When the late actives are promoted, and alarms begin.
const WARM_UP_MS: u64 = 3_000;

#[derive(Clone, Copy, Debug)]
pub struct Workload {
    pub settings: &'static str,
    pub actives: u32,
    pub late_actives: u32,
    /// Records a second in each partition.
    pub rate: u64,
    /// Records in the first partition before the start.
    pub backlog: u64,
    pub devices: u64,
    /// A new device of the first partition raises an alarm this often, or never if it is 0.
    pub alarm_every_ms: u64,
    pub seconds: u64,
    pub broker: BrokerLoad,
}

impl Default for Workload {
    fn default() -> Self {
        let broker = BrokerLoad::default();
        Self {
            settings: "",
            actives: 1,
            late_actives: 0,
            rate: 20,
            backlog: 0,
            devices: 3,
            alarm_every_ms: 0,
            seconds: 10,
            broker,
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Costs {
    pub commits: u64,
    pub fetches: u64,
    pub ended_tenures: u64,
    /// The mean wait in the broker's queue, in the second half of the run.
    pub queue_ms: u64,
    /// How long the promotion of all late actives took.
    pub promotions_ms: u64,
    /// Of the first partition: the most input records beyond its last commit, the longest time that any waited without a commit, and
    /// the longest time from a reading to its alarm event.
    pub most_uncommitted: u64,
    pub longest_wait_ms: u64,
    pub alarm_ms: u64,
}

fn reading(device: &str, value: u8, time_ms: i64) -> NewRecord {
    let text = format!(r#"{{"device_id":"{device}","ts":{time_ms},"value":{value}}}"#);
    NewRecord { timestamp_ms: time_ms, key: None, value: Some(text.into()), headers: Vec::new() }
}

fn order() -> Duty {
    Duty::Lead(Order {
        epoch: Epoch(1),
        cluster_id: "plant".into(),
        had_state: false,
        input_start: StartPosition::Earliest,
        extends_topic: false,
        has_predecessor: false,
        stalled_for: Duration::ZERO,
    })
}

struct Run {
    workload: Workload,
    kafka: Arc<Mutex<Kafka>>,
    broker: Arc<Broker>,
    statuses: Statuses<Store>,
    costs: Arc<Mutex<Costs>>,
}

impl Workload {
    pub fn run(self, without: Option<Adjustment>) -> Costs {
        let (mut simulation, folder) = (Simulation::new(1, &ADDRESSES[..1]), tempfile::tempdir().expect("a folder"));
        let mut kafka = Kafka::default();
        kafka.advance_to(BEGIN_MS);
        for topic in ["readings", "changelog", "windows", "dead-letters", "alarms"] {
            let config = TopicConfig { log_append_time: true, ..TopicConfig::default() };
            kafka.create_topic(topic, self.actives + self.late_actives, config).expect("it is new");
        }
        let backlog = (0..self.backlog).map(|number| reading(&format!("d{}", number % self.devices), 0, BEGIN_MS));
        backlog.for_each(|record| _ = kafka.append("readings", 0, &[record]));
        let kafka = Arc::new(Mutex::new(kafka));
        let broker = Arc::new(Broker::new(self.broker, Arc::clone(&kafka)));
        let run = Arc::new(Run { workload: self, kafka, broker, statuses: Statuses::default(), costs: Arc::default() });
        simulation.start(HostId(0), Arc::clone(&run).serve(without, folder.path().into()));
        run.measure(&mut simulation)
    }
}

impl Run {
    async fn serve(self: Arc<Self>, without: Option<Adjustment>, folder: Box<Path>) {
        let Workload { actives, late_actives, settings, .. } = self.workload;
        let (costs, broker) = (Arc::clone(&self.costs), Arc::clone(&self.broker));
        let report = move |_, event| match event {
            PartitionEvent::TenureEnded { .. } => costs.lock().ended_tenures += 1,
            PartitionEvent::Tenure(_, TenureEvent::Started(_)) => {
                costs.lock().promotions_ms = broker.now_ms().abs_diff(BEGIN_MS).saturating_sub(WARM_UP_MS);
            }
            _ => {}
        };
        let log = ModelLog::new(Arc::clone(&self.kafka), self.broker.clone(), ModelOptions::sample(TIMEOUT, TIMEOUT));
        let context = Context {
            log: Arc::new(log),
            settings: Arc::new(
                Settings::from_toml(&format!("[input]\ntopic = 'readings'\n{settings}")).expect("valid"),
            ),
            options: ActiveOptions {
                commit_interval: Duration::from_millis(100),
                is_interval_flexible: true,
                commit_entries_max: 25_000,
                commit_bytes_max: 8 << 20,
                reseed_entries_max: 25_000,
                promote_timeout: TIMEOUT,
                transaction_timeout: TIMEOUT,
            },
            checkpoints: CheckpointOptions {
                folder: folder.into(),
                cluster: "plant".to_owned(),
                interval: TIMEOUT,
                changelog_records: i64::MAX,
                files: DirectoryOptions { keep: 1, bytes_per_s_max: 0 },
                age_max: TIMEOUT,
            },
            storage: Backing::Memory,
            node_name: "a".to_owned(),
            observer: None,
            peers: None,
            gate: None,
            report: Box::new(report),
            on_promotion: |_, _, _| {},
            statuses: self.statuses.clone(),
            scheduler: Scheduler::new(Pacer::without(without)),
        }
        .start();
        let all =
            Vec::from_iter((0..actives + late_actives).map(|it| PartitionHandle::start(&context, PartitionId(it))));
        let (early, late) = all.split_at(actives as usize);
        early.iter().for_each(|partition| partition.direct(|it| it.duty = order()));
        task::sleep(Duration::from_millis(WARM_UP_MS)).await;
        late.iter().for_each(|partition| partition.direct(|it| it.duty = order()));
        std::future::pending().await
    }

    fn measure(&self, simulation: &mut Simulation) -> Costs {
        let Workload { actives, rate, devices, alarm_every_ms, seconds, broker, .. } = self.workload;
        let (mut costs, end_ms) = (Costs::default(), seconds * 1000);
        let (mut unpublished, mut alarms_read, mut committed) = (VecDeque::new(), 0, (0, 0));
        let (mut queued, mut markers_at_ms) = (Duration::ZERO, 0);
        for now_ms in 0..end_ms {
            simulation.step();
            let (mut kafka, time_ms) = (self.kafka.lock(), self.broker.now_ms());
            kafka.advance_to(time_ms);
            for partition in 0..actives {
                // The partitions get their records at different times.
                let own_ms = now_ms + u64::from(partition) * 37;
                for number in own_ms * rate / 1000..(own_ms + 1) * rate / 1000 {
                    _ = kafka.append("readings", partition, &[reading(&format!("d{}", number % devices), 0, time_ms)]);
                }
            }
            if now_ms > WARM_UP_MS && now_ms.checked_rem(alarm_every_ms) == Some(0) {
                _ = kafka.append("readings", 0, &[reading(&format!("hot-{now_ms}"), 1, time_ms)]);
                unpublished.push_back(now_ms);
            }
            let marker_delay = broker.marker_delay.mul_f64(now_ms as f64 / end_ms as f64);
            if kafka.markers() == 0 || Duration::from_millis(now_ms - markers_at_ms) >= marker_delay {
                kafka.write_markers();
                markers_at_ms = now_ms;
            }
            let (events, next) =
                kafka.fetch("alarms", 0, alarms_read, Isolation::Committed, usize::MAX).expect("it exists");
            costs.alarm_ms = costs.alarm_ms.max(unpublished.front().map_or(0, |sent_ms| now_ms - sent_ms));
            unpublished.drain(..events.iter().filter_map(|event| event.data()).count());
            alarms_read = next;
            let progress = self.statuses.get(PartitionId(0)).and_then(|status| status.progress);
            let next_input = progress.map_or(0, |progress| progress.next_input_offset.0);
            let uncommitted = kafka.bounds("readings", 0).expect("it exists").end.abs_diff(next_input);
            if uncommitted == 0 || next_input != committed.0 {
                committed = (next_input, now_ms);
            }
            costs.most_uncommitted = costs.most_uncommitted.max(uncommitted);
            costs.longest_wait_ms = costs.longest_wait_ms.max(now_ms - committed.1);
            if now_ms >= end_ms / 2 {
                queued += self.broker.delay();
            }
        }
        let Costs { ended_tenures, promotions_ms, .. } = *self.costs.lock();
        Costs {
            commits: self.statuses.all().values().filter_map(|status| Some(status.progress.as_ref()?.commit)).sum(),
            fetches: self.broker.queue.lock().fetches,
            queue_ms: u64::try_from(queued.as_millis()).expect("a short simulation") / (end_ms / 2),
            ended_tenures,
            promotions_ms,
            ..costs
        }
    }
}
