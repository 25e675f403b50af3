//! Consumes a topic as fast as possible and discards the records, with librdkafka or with hotspare's client.
//!
//! Usage: `drain BOOTSTRAP TOPIC THREADS librdkafka|own`

#![allow(clippy::print_stdout, reason = "its result")]

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hotspare_kafka::{Event, KafkaLog, Topic, Topics};
use hotspare_types::{Offset, PartitionId};
use hotspare_verify::observer::Observer;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [bootstrap, topic, threads, by] = &arguments[..] else {
        anyhow::bail!("usage: drain BOOTSTRAP TOPIC THREADS librdkafka|own")
    };
    let threads: u32 = threads.parse()?;
    let sets = [
        "cluster.name=drain".to_owned(),
        "cluster.expected_slots=drain".to_owned(),
        "cluster.voters=1".to_owned(),
        "replication.standbys=0".to_owned(),
        "node.slot=drain".to_owned(),
        format!("kafka.properties.bootstrap.servers={bootstrap}"),
        "kafka.operation_timeout=30s".to_owned(),
        format!("input.topic={topic}"),
    ];
    let config = hotspare_config::load(None, std::iter::empty(), &sets)?;
    let log: Arc<dyn Topics> = match by.as_str() {
        "own" => Arc::new(KafkaLog::new(config.kafka_options())?),
        _ => Arc::new(Observer::new(&config)?),
    };
    let partitions =
        log.partitions(Topic::Input)?.ok_or_else(|| anyhow::anyhow!("topic \"{topic}\" does not exist"))?;
    let (records, bytes) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicU64::new(0)));
    let begin = Instant::now();
    let workers: Vec<_> = (0..threads)
        .map(|worker| {
            let (log, records, bytes) = (Arc::clone(&log), Arc::clone(&records), Arc::clone(&bytes));
            std::thread::spawn(move || -> anyhow::Result<()> {
                let mine: Vec<_> = (0..partitions).filter(|partition| partition % threads == worker).collect();
                let mut reader = log.reader(Topic::Input, "drain")?;
                for partition in &mine {
                    reader.assign(PartitionId(*partition), Offset(0))?;
                }
                let (mut ended, mut failed) = (0, None);
                while ended < mine.len() {
                    reader.poll(Duration::from_millis(100), &mut |event| match event {
                        Event::Record(_, record) => {
                            records.fetch_add(1, Ordering::Relaxed);
                            bytes.fetch_add(record.value.map_or(0, |value| value.len() as u64), Ordering::Relaxed);
                        }
                        Event::End(..) => ended += 1,
                        Event::Undecided(..) => {}
                        Event::Error(_, error) => failed = Some(error),
                    });
                    if let Some(error) = failed.take() {
                        return Err(error.into());
                    }
                }
                Ok(())
            })
        })
        .collect();
    for worker in workers {
        worker.join().map_err(|_| anyhow::anyhow!("a worker panicked"))??;
    }
    let seconds = begin.elapsed().as_secs_f64();
    let cpu = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    #[allow(clippy::cast_precision_loss, reason = "a figure to read")]
    let cpu = cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9;
    println!(
        "RESULT processed={} bytes={} seconds={seconds:.3} cpu_s={cpu:.3}",
        records.load(Ordering::Relaxed),
        bytes.load(Ordering::Relaxed)
    );
    Ok(())
}
