//! `GET /v1/outputs` and `/v1/alarm-events`: long polls of the published records, for clients without access to Kafka.
//!
//! The cursor holds Kafka's offsets, so any node can continue it and a failover does not affect it.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::Uri;
use hotspare_api::openapi;
use hotspare_api::responses::{RecordDoc, RecordsDoc};
use hotspare_kafka::{Event, Log, LogError, OffsetSpec, Topic};
use hotspare_types::units::Timespan;
use hotspare_types::{Offset, PartitionId};
use tokio::time::{Instant, sleep, timeout};

use super::Shared;
use super::error::HttpError;
use super::query::Parameters;

/// How often a waiting request looks up the ends of the partitions.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A response ends after this many records, or after reading for this long.
const RECORDS_MAX: usize = 5_000;
const READ_TIME_MAX: Duration = Duration::from_secs(1);
/// How much longer than its `wait` a request waits for Kafka.
const KAFKA_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) async fn outputs(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<RecordsDoc>, HttpError> {
    poll(&shared, Topic::Output, &uri).await
}

pub(super) async fn alarm_events(State(shared): State<Arc<Shared>>, uri: Uri) -> Result<Json<RecordsDoc>, HttpError> {
    poll(&shared, Topic::Alarms, &uri).await
}

struct Poll<'a> {
    log: &'a dyn Log,
    topic: Topic,
    partitions: Vec<PartitionId>,
    device: Option<&'a str>,
}

async fn poll(shared: &Shared, topic: Topic, uri: &Uri) -> Result<Json<RecordsDoc>, HttpError> {
    let parameters = Parameters::of(uri)?.only(openapi::RECORDS)?;
    let wait = parameters.parse("wait", "a duration such as 5s")?.map_or(Duration::ZERO, Timespan::get);
    let wait = wait.min(shared.options.request_timeout / 2);
    let since_ms = parameters.parse("since_ms", "milliseconds since 1970")?;
    let cursor = parameters.text("cursor").map(read_cursor).transpose()?;
    let unavailable = |why: &str| HttpError::unavailable("kafka", format!("cannot read the {topic} topic: {why}"));
    let log = shared.source.log().ok_or_else(|| unavailable("this node cannot reach Kafka"))?;
    let partitions: Vec<_> = shared.source.view().partitions.iter().map(|it| it.partition).collect();
    if partitions.len() < cursor.as_ref().map_or(1, Vec::len) {
        return Err(unavailable("this node does not know all partitions yet"));
    }
    let poll = Poll { log: &*log, topic, partitions, device: parameters.text("device") };
    let page = async { poll.page(poll.start(cursor, since_ms).await?, wait).await };
    let page = timeout(wait + KAFKA_TIMEOUT, page).await.map_err(|_| unavailable("Kafka does not respond"))?;
    page.map(Json).map_err(|error| unavailable(&error.to_string()))
}

fn read_cursor(text: &str) -> Result<Vec<Offset>, HttpError> {
    text.split('.').map(|offset| offset.parse().map(Offset)).collect::<Result<_, _>>().map_err(|_| {
        HttpError::bad_request(format!(
            "parameter \"cursor\" is \"{text}\"; pass the \"next\" of the previous response"
        ))
    })
}

impl Poll<'_> {
    async fn offsets(&self, spec: OffsetSpec) -> Result<Vec<Offset>, LogError> {
        let all: Vec<_> = self.partitions.iter().map(|partition| (self.topic, *partition)).collect();
        let look_up = async || self.log.offsets(&all, spec).await.into_iter().collect::<Result<_, _>>();
        match look_up().await {
            // The failed lookup has found the leaders, which a node without replicas has never needed.
            Err(_) => look_up().await,
            found => found,
        }
    }

    /// Where each partition is read from. One that was added after the cursor is read from its start.
    async fn start(&self, cursor: Option<Vec<Offset>>, since_ms: Option<i64>) -> Result<Vec<Offset>, LogError> {
        if let Some(cursor) = cursor {
            let starts = self.offsets(OffsetSpec::Start).await?.into_iter().enumerate();
            return Ok(starts.map(|(index, start)| cursor.get(index).map_or(start, |next| start.max(*next))).collect());
        }
        // The ends come first, or a record that arrives between the lookups could be skipped.
        let ends = self.offsets(OffsetSpec::Stable).await?;
        let Some(since_ms) = since_ms else { return Ok(ends) };
        let found = self.offsets(OffsetSpec::Since(since_ms.max(0))).await?.into_iter().zip(ends);
        Ok(found.map(|(found, end)| if found.0 < 0 { end } else { found.min(end) }).collect())
    }

    async fn page(&self, mut next: Vec<Offset>, wait: Duration) -> Result<RecordsDoc, LogError> {
        let deadline = Instant::now() + wait;
        let mut records = Vec::new();
        loop {
            let ends = self.offsets(OffsetSpec::Stable).await?;
            self.read(&mut next, &ends, &mut records).await?;
            let is_at_end = next.iter().zip(&ends).all(|(next, end)| next >= end);
            if !records.is_empty() || !is_at_end || Instant::now() >= deadline {
                let next = next.iter().map(ToString::to_string).collect::<Vec<_>>().join(".");
                return Ok(RecordsDoc { records, next, is_at_end });
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Reads towards `ends`, and advances `next`.
    async fn read(&self, next: &mut [Offset], ends: &[Offset], records: &mut Vec<RecordDoc>) -> Result<(), LogError> {
        let is_behind =
            |next: &[Offset], partition: &PartitionId| next[partition.0 as usize] < ends[partition.0 as usize];
        let behind: Vec<_> = self.partitions.iter().filter(|partition| is_behind(next, partition)).collect();
        if behind.is_empty() {
            return Ok(());
        }
        let mut reader = self.log.reader(self.topic, "records")?;
        let start = Instant::now();
        behind.iter().try_for_each(|partition| reader.assign(**partition, next[partition.0 as usize]))?;
        while behind.iter().any(|it| is_behind(next, it))
            && records.len() < RECORDS_MAX
            && start.elapsed() < READ_TIME_MAX
        {
            let mut result = Ok(());
            let mut sink = |event: Event<'_>| match event {
                _ if records.len() >= RECORDS_MAX => {}
                Event::Record(partition, record) => {
                    next[partition.0 as usize] = Offset(record.offset.0 + 1);
                    if self.device.is_none_or(|device| record.key == Some(device.as_bytes())) {
                        records.push(RecordDoc::new(record.key.unwrap_or_default(), record.value.unwrap_or_default()));
                    }
                }
                Event::End(partition, end) => next[partition.0 as usize] = end.max(next[partition.0 as usize]),
                Event::Undecided(..) => {}
                Event::Error(_, error) => result = Err(error),
            };
            reader.recv(POLL_INTERVAL, &AtomicBool::new(false), &mut sink).await;
            result?;
        }
        Ok(())
    }
}
