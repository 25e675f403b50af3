//! `hotspare outputs`.

use std::collections::BTreeSet;
use std::io::Write;

use hotspare_api::Exit;
use hotspare_config::Config;
use hotspare_kafka::{Event, Topic};

use crate::failure::CommandResult;
use crate::tail::{RETRY_DELAY, Start, Tail};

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

pub(crate) fn run(args: &OutputsArgs, config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let mut warned = false;
    let mut tail = loop {
        if let Some(opened) = Tail::open(config, Topic::Output, Start::Earliest)? {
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
    let mut unread: BTreeSet<_> = tail.partitions().collect();
    let is_wanted =
        |key: Option<&[u8]>| args.device.is_empty() || args.device.iter().any(|it| key == Some(it.as_bytes()));
    let (mut printed, printed_max) = (0, args.count.unwrap_or(u64::MAX));
    while printed < printed_max && (args.follow || !unread.is_empty()) {
        let mut written = Ok(());
        let polled = tail.poll(|event| match event {
            Event::Record(_, record) => {
                if written.is_ok() && printed < printed_max && is_wanted(record.key) {
                    written = out.write_all(&[record.value.unwrap_or_default(), b"\n"].concat());
                    printed += 1;
                }
            }
            Event::End(partition, _) => drop(unread.remove(&partition)),
            Event::Undecided(..) | Event::Error(..) => {}
        });
        written.and_then(|()| out.flush())?;
        if let Err(error) = polled {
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
