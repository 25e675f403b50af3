//! The device table of a run without a cluster. Errors are for the user.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use hotspare_config::Sections;
use hotspare_device_table::{FileTable, Fleet, TableReader};
use hotspare_kafka::{KafkaLog, LogError};
use hotspare_readings::checks::Advice;
use hotspare_types::sensors::device_table::TABLE_BYTES_MAX;
use hotspare_windows::devices::DeviceTable;
use hotspare_windows::settings::Settings;
use hotspare_windows::store::Store;

/// Reads a file, or for `-` the standard input.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let limit = TABLE_BYTES_MAX as u64;
    let too_large = || {
        io::Error::other(format!("it exceeds the limit of {} MiB. Repair: leave out the unused columns", limit >> 20))
    };
    let mut bytes = Vec::new();
    if path == Path::new("-") {
        io::stdin().take(limit + 1).read_to_end(&mut bytes)?;
    } else if path.metadata()?.len() > limit {
        return Err(too_large());
    } else {
        File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    }
    if bytes.len() > TABLE_BYTES_MAX { Err(too_large()) } else { Ok(bytes) }
}

pub(crate) fn parse(bytes: Vec<u8>, settings: &Settings) -> Result<FileTable, String> {
    FileTable::read(
        bytes,
        settings.devices().ok_or("the configuration has no [devices]. Repair: add its key and columns")?,
    )
}

pub fn read(path: &Path, settings: &Settings) -> Result<FileTable, String> {
    let bytes = read_bytes(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    parse(bytes, settings).map_err(|error| format!("{}: {error}", path.display()))
}

/// Adds what a file means for the devices of a run.
pub(crate) fn advise(file: &FileTable, settings: &Settings, stores: &[&Store], advice: &mut Advice) {
    let mut fleet = Fleet::default();
    for store in stores {
        let mut next = Some(0);
        while let Some(from) = next {
            let page = store.devices(from, Some(&file.table));
            fleet.hashes.extend(page.hashes);
            fleet.unlisted.extend(page.unlisted);
            next = page.next;
        }
    }
    fleet.hashes.sort_unstable();
    fleet.hashes.dedup();
    let summary = file.summary(&settings.table_use(), &fleet);
    if !file.ignored_columns.is_empty() {
        advice.notes.push(format!("ignored columns: {}", file.ignored_columns.join(", ")));
    }
    advice.notes.extend(summary.notes());
    advice.warnings.extend(summary.warnings);
}

/// The cluster's newest version, if the configuration names a Kafka that has one.
pub(crate) fn newest(settings: &Sections) -> Result<Option<DeviceTable>, LogError> {
    if settings.kafka.servers().is_empty() {
        return Ok(None);
    }
    let mut options = settings.kafka_options();
    if options.topics.devices.is_empty() {
        options.topics.devices = format!("{}-devices", settings.cluster.name);
    }
    TableReader::new(&KafkaLog::new(options)?).version(None)
}
