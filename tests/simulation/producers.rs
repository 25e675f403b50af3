//! Writes the input topic.

use std::time::Duration;

use hotspare_kafka::model::{Kafka, NewRecord};

use crate::gateway::Gateway;
use crate::input::Input;
use crate::kafka::{BEGIN_MS, OpenTransaction, topic_config};
use crate::oracle::Oracle;
use crate::topics::Inputs;
use crate::world::{Shape, Trial};
use hotspare_fleet::ledger::Sent;
use hotspare_fleet::ledger::fleet::Reading;

const FEED_BEGIN: Duration = Duration::from_secs(1);
pub const FEED_END: Duration = Duration::from_millis(13_500);
const FEED_EVERY: Duration = Duration::from_millis(40);
const LONG_FEED_EVERY: Duration = Duration::from_secs(2);

pub struct Producers {
    input: Input,
    /// If the seed has a ledger, its devices send instead of `input`.
    pub oracle: Option<Oracle>,
    pub gateway: Gateway,
    pub inputs: Inputs,
    /// Whether the input has `message.timestamp.type=LogAppendTime`.
    pub is_append_time: bool,
    partitions: u32,
    sent: usize,
    /// The open transaction that blocks the input, if any.
    connector: Option<OpenTransaction>,
    interval: Duration,
    next_at: Duration,
    pub end_at: Duration,
}

impl Producers {
    pub fn new(input: Input, oracle: Option<Oracle>, inputs: Inputs, shape: Shape) -> Self {
        let interval = match shape.trial {
            Trial::Absence => LONG_FEED_EVERY,
            Trial::Sweep | Trial::NoFailover | Trial::ZoneLoss => 5 * FEED_EVERY,
            _ => FEED_EVERY,
        };
        Self {
            is_append_time: oracle.as_ref().is_some_and(|oracle| oracle.ledger.is_append_time),
            input,
            oracle,
            gateway: Gateway::default(),
            inputs,
            partitions: shape.partitions,
            interval,
            sent: 0,
            connector: None,
            next_at: FEED_BEGIN,
            end_at: FEED_END,
        }
    }

    /// Sends the records that are due.
    pub fn feed(&mut self, kafka: &mut Kafka, now: Duration) {
        self.inputs.create(kafka, self.partitions, &topic_config(false, self.is_append_time), now);
        if now < self.next_at || now > self.end_at {
            return;
        }
        self.next_at = now + self.interval;
        let now_ms = BEGIN_MS + i64::try_from(now.as_millis()).expect("a short simulation");
        kafka.advance_to(now_ms);
        let Some(mut oracle) = self.oracle.take() else {
            for _ in 0..3 * self.partitions / 2 {
                self.sent += 1;
                if let Some(record) = self.input.next(self.sent) {
                    self.send(kafka, record);
                }
            }
            return;
        };
        let due = self.gateway.pass(oracle.fleet.due(now_ms), kafka, &self.inputs, self.partitions);
        for readings in Reading::records(&due) {
            let partition = readings[0].partition;
            if self.end(kafka, partition).is_none() {
                continue;
            }
            self.sent += 1;
            // A device repeats a record whose transaction was aborted.
            while !self.send(kafka, record(readings)) {
                self.sent += 1;
            }
            let offset = self.last_offset(kafka, partition);
            tracing::debug!(?readings, offset, "sent");
            let outages_ms = self.gateway.outage_ms(partition, self.is_append_time);
            for reading in readings.iter().cloned() {
                oracle.ledger.record(Sent { reading, arrival_ms: now_ms..=now_ms, offset, outages_ms });
            }
        }
        self.oracle = Some(oracle);
        if self.gateway.is_blocked(0, now_ms) && self.gateway.is_blocked(1, now_ms) {
            // Another producer is not blocked.
            self.send_strays(kafka, 0, 1);
        }
    }

    /// The offset of the record that was just committed.
    fn last_offset(&self, kafka: &Kafka, partition: u32) -> i64 {
        self.end(kafka, partition).expect("the input exists") - 1 - i64::from(self.is_transactional())
    }

    /// `None` while the partition does not exist.
    fn end(&self, kafka: &Kafka, partition: u32) -> Option<i64> {
        let (topic, number) = self.inputs.of(partition);
        kafka.log_end(topic, number).ok()
    }

    /// Some records are sent in transactions, because control records take offsets too.
    fn is_transactional(&self) -> bool {
        self.sent.is_multiple_of(7)
    }

    /// Returns whether the record has become part of the input. The broker may reject it, or its transaction may be aborted.
    fn send(&self, kafka: &mut Kafka, (partition, record): (u32, NewRecord)) -> bool {
        let (topic, partition) = self.inputs.of(partition);
        if !self.is_transactional() {
            return kafka.append(topic, partition, &[record]).is_ok();
        }
        let commit = self.sent.is_multiple_of(2);
        let open = OpenTransaction::begin(kafka, "gateway", topic, (partition, record));
        open.and_then(|open| open.end(kafka, commit)).is_ok() && commit
    }

    /// A device with a wrong clock sends to every partition.
    pub fn send_strays(&self, kafka: &mut Kafka, offset_ms: i64, count: u32) {
        for partition in (0..self.partitions).filter(|_| self.oracle.is_some()) {
            if self.end(kafka, partition).is_none() {
                continue;
            }
            let (topic, number) = self.inputs.of(partition);
            let strays = Reading::strays(partition, kafka.now_ms(), offset_ms, count);
            let records: Vec<_> = strays.map(|reading| record(&[reading]).1).collect();
            kafka.append(topic, number, &records).expect("a default topic accepts the timestamps");
        }
    }

    /// Leaves offsets at the end of each partition that no commit will cover.
    pub fn abort_in_each_partition(&self, kafka: &mut Kafka) {
        for partition in 0..self.partitions {
            let (topic, number) = self.inputs.of(partition);
            let record = NewRecord { timestamp_ms: kafka.now_ms(), key: None, value: None, headers: Vec::new() };
            let open = OpenTransaction::begin(kafka, "connector", topic, (number, record));
            open.and_then(|open| open.end(kafka, false)).expect("Kafka works");
        }
    }

    /// A connector writes a record in a transaction, which it ends later.
    pub fn hold_input(&mut self, kafka: &mut Kafka, is_open: bool) {
        if let Some(connector) = self.connector.take() {
            // Kafka may have aborted the transaction already.
            let _late = connector.end(kafka, self.sent.is_multiple_of(3));
        }
        if is_open {
            self.sent += 1;
            let record = self.input.next(self.sent);
            self.connector = record.and_then(|(partition, record)| {
                let (topic, number) = self.inputs.of(partition);
                OpenTransaction::begin(kafka, "connector", topic, (number, record)).ok()
            });
        }
    }
}

fn record(readings: &[Reading]) -> (u32, NewRecord) {
    let newest = readings.last().expect("a record has a reading");
    let key = Some(newest.device.clone().into());
    let value = Some(Reading::batch_json(readings).into());
    (newest.partition, NewRecord { timestamp_ms: newest.time_ms, key, value, headers: Vec::new() })
}
