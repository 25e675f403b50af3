//! `hotspare outputs`: the windows as they are published.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::time::Duration;

use hotspare_api::client::{EXIT_DONE, EXIT_ERROR, EXIT_UNREACHABLE};
use hotspare_config::Config;
use hotspare_kafka::{Event, KafkaLog, LogError, Reader, Topic, Topics as _};
use hotspare_types::PartitionId;

/// How long to wait for more before what was read is shown.
const LOOK: Duration = Duration::from_millis(100);
/// Between two tries where something is missing.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// `hotspare outputs`.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct OutputsArgs {
    /// Go on with new windows until Ctrl-C.
    #[arg(short, long)]
    pub follow: bool,
}

/// A reader, and the partitions that it has not read to their ends.
type Opened = (Box<dyn Reader>, BTreeSet<PartitionId>);

/// Writes the values of the output topic to `out`, one a line, and errors to `err`. Returns the exit code. Blocks.
///
/// # Errors
/// Only if nothing can be written to `out` or `err`.
pub fn run(args: OutputsArgs, config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let mut said = false;
    let (mut reader, mut unread) = loop {
        match open(config) {
            Ok(Some(opened)) => break opened,
            Ok(None) => {
                if !std::mem::replace(&mut said, true) {
                    writeln!(
                        err,
                        "topic \"{}\" does not exist yet; the first node creates it",
                        config.topics.output()
                    )?;
                }
                if !args.follow {
                    return Ok(EXIT_ERROR);
                }
                std::thread::sleep(LOOK_AGAIN);
            }
            Err(error) => {
                writeln!(err, "{error}")?;
                return Ok(EXIT_UNREACHABLE);
            }
        }
    };
    while args.follow || !unread.is_empty() {
        let (mut written, mut failed) = (Ok(()), None);
        reader.poll(LOOK, &mut |event| match event {
            Event::Record(_, record) => {
                let line = [record.value.unwrap_or_default(), b"\n"].concat();
                if written.is_ok() {
                    written = out.write_all(&line);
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
                return Ok(EXIT_UNREACHABLE);
            }
            std::thread::sleep(LOOK_AGAIN);
        }
    }
    Ok(EXIT_DONE)
}

/// A reader of all partitions from their beginnings; none where the topic does not exist.
fn open(config: &Config) -> Result<Option<Opened>, LogError> {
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
