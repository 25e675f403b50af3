//! `hotspare outputs`.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Reader, Topic, Topics as _};
use hotspare_types::PartitionId;

use crate::failure::CommandResult;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, clap::Args)]
pub(crate) struct OutputsArgs {
    /// Keep printing new windows until Ctrl-C.
    #[arg(short, long)]
    pub follow: bool,
    /// Print only the windows of this device. Can be repeated.
    #[arg(long, value_name = "NAME")]
    pub device: Vec<String>,
    /// Stop after this many windows, oldest first.
    #[arg(short = 'n', long, value_name = "COUNT")]
    pub count: Option<u64>,
}

/// A reader and the partitions that it has not yet read to the end.
type OutputReader = (Box<dyn Reader>, BTreeSet<PartitionId>);

pub(crate) fn run(args: &OutputsArgs, config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let mut warned = false;
    let (mut reader, mut unread) = loop {
        if let Some(opened) = open(config)? {
            break opened;
        }
        if !std::mem::replace(&mut warned, true) {
            writeln!(err, "topic \"{}\" does not exist yet; the first node creates it", config.topics.output())?;
        }
        if !args.follow {
            return Ok(Exit::Error);
        }
        std::thread::sleep(RETRY_DELAY);
    };
    let is_wanted =
        |key: Option<&[u8]>| args.device.is_empty() || args.device.iter().any(|it| key == Some(it.as_bytes()));
    let (mut printed, printed_max) = (0, args.count.unwrap_or(u64::MAX));
    while printed < printed_max && (args.follow || !unread.is_empty()) {
        let (mut written, mut failed) = (Ok(()), None);
        reader.poll(POLL_TIMEOUT, &mut |event| match event {
            Event::Record(_, record) => {
                if written.is_ok() && printed < printed_max && is_wanted(record.key) {
                    written = out.write_all(&[record.value.unwrap_or_default(), b"\n"].concat());
                    printed += 1;
                }
            }
            Event::End(partition, _) => drop(unread.remove(&partition)),
            Event::Undecided(..) => {}
            Event::Error(_, error) => failed = Some(error),
        });
        written.and_then(|()| out.flush())?;
        if let Some(error) = failed {
            writeln!(err, "{error}")?;
            if !args.follow {
                return Ok(Exit::Unreachable);
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }
    if printed == 0 && printed_max > 0 {
        let of = if args.device.is_empty() { "" } else { " of this device" };
        writeln!(err, "no window{of} has been published yet. `hotspare windows DEVICE` shows open windows")?;
    }
    Ok(Exit::Done)
}

/// Opens all partitions of the output topic at their first offset. Returns `None` if the topic does not exist.
fn open(config: &Config) -> Result<Option<OutputReader>, LogError> {
    let log = KafkaLog::new(config.kafka_options())?;
    let Some(partitions) = log.partitions(Topic::Output)? else { return Ok(None) };
    let partitions: BTreeSet<_> = (0..partitions).map(PartitionId).collect();
    let mut reader = log.reader(Topic::Output, "outputs")?;
    for partition in &partitions {
        let (begin, _) = reader.bounds(*partition)?;
        reader.assign(*partition, begin)?;
    }
    Ok(Some((reader, partitions)))
}
