//! Takes sample records from a file or from the input topic.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use hotspare_config::{ConfigErrors, Sections};
use hotspare_kafka::LogError;
use hotspare_readings::{Probe, possible_schema_ids};
use hotspare_registry::{RegistryError, SchemaSource};
use hotspare_types::{Offset, WallTime};
use hotspare_windows::settings::SettingsError;
use hotspare_windows::store::StoredSchemas;
use indicatif::ProgressBar;

use super::excerpt::Excerpt;
use super::topic;
use crate::infer::Sample;
use crate::sample_file::{self, Entry, FileError, Layout, Target};

#[derive(Debug, thiserror::Error)]
pub enum TryError {
    #[error(transparent)]
    File(#[from] FileError),
    #[error("{} is refused:{}", path.display(), list(errors))]
    Config { path: PathBuf, errors: Vec<SettingsError> },
    #[error(transparent)]
    Connection(#[from] ConfigErrors),
    /// A line of the sample holds an invalid or incompatible settings change.
    #[error("line {line}: {message}")]
    Change { line: u64, message: String },
    #[error(
        "there is no sample. Name a sample file, or set \"bootstrap.servers\" in [kafka.properties] to read the topic"
    )]
    NoKafka,
    #[error("the file has facts or changes, whose order must stay. Repair: leave out --own-time")]
    NotOnlyRecords,
    #[error("{0}")]
    Topic(String),
    #[error("{0}")]
    Devices(String),
    #[error("cannot read the cluster's device table: {0}. Repair: name a file with --devices")]
    DeviceTopic(LogError),
    #[error("cannot sample the topic \"{topic}\": {source}")]
    Kafka { topic: String, source: LogError },
    #[error(transparent)]
    Registry(#[from] RegistryError),
    #[error("cannot write the result: {0}")]
    Write(#[from] io::Error),
}

pub(super) fn list(errors: &[SettingsError]) -> String {
    errors.iter().map(|error| format!("\n  {error}")).collect()
}

#[derive(Clone, Copy, Debug)]
pub enum Source<'a> {
    File(&'a Path),
    /// A file whose records arrive at the time of their first reading, and in that order.
    FileAtOwnTime(&'a Path),
    /// The input topic from this time on.
    TopicSince(WallTime),
    /// The newest records of the input topic.
    Topic {
        records_max: u32,
    },
}

impl Source<'_> {
    pub(super) fn read(
        self,
        settings: &Sections,
        target: Option<Target<'_>>,
        progress: &ProgressBar,
        mut each: impl FnMut(Entry) -> Result<(), TryError>,
    ) -> Result<Layout, TryError> {
        match self {
            Self::File(path) => {
                let file = sample_file::open(path)?.with_progress(progress);
                let time = WallTime(file.timestamp_ms);
                let mut layout = file.read(target, each)?;
                if !layout.has_metadata && target.is_some() {
                    let (path, name) = (path.display(), layout.name);
                    layout
                        .notes
                        .insert(0, format!("{path} was read as {name}. Each record has the time of the file, {time}"));
                    if target.is_some_and(|target| target.settings.alarms().has_silence_rule()) {
                        layout.notes.push("warning: all records arrive at once, so rules on silence find no gap. Repair: add --own-time".to_owned());
                    }
                }
                Ok(layout)
            }
            Self::FileAtOwnTime(path) => read_at_own_time(path, target, progress, each),
            Self::Topic { .. } | Self::TopicSince(_) if settings.kafka.servers().is_empty() => Err(TryError::NoKafka),
            Self::TopicSince(since) => {
                let topic = &settings.input.topic;
                let count = topic::since(settings, since, progress, each)
                    .map_err(|source| TryError::Kafka { topic: topic.clone(), source })??;
                let notes =
                    vec![format!("The sample is the {count} records that the topic \"{topic}\" has since {since}")];
                Ok(Layout { name: "the newest of the topic", has_metadata: true, notes })
            }
            Self::Topic { records_max } => {
                let topic = &settings.input.topic;
                let records = topic::newest(settings, records_max, progress)
                    .map_err(|source| TryError::Kafka { topic: topic.clone(), source })?;
                let notes =
                    vec![format!("The sample is the newest {} records of the topic \"{topic}\"", records.len())];
                records.into_iter().try_for_each(|((id, offset), record)| each(Entry::Record(id, offset, record)))?;
                Ok(Layout { name: "the newest of the topic", has_metadata: true, notes })
            }
        }
    }

    /// Returns the sample for `config init`, with its schemas if a registry is configured, and notes for the user.
    pub fn collect(self, settings: &Sections) -> Result<(Sample, Vec<String>), TryError> {
        let mut excerpt = Excerpt::default();
        let mut layout = self.read(settings, None, &ProgressBar::hidden(), |entry| {
            if let Entry::Record(partition, _, record) = entry {
                excerpt.offer((partition, record));
            }
            Ok(())
        })?;
        let (records, omission) = excerpt.finish();
        layout.notes.extend(omission.clone());
        let (partitions, records) = records.into_iter().unzip();
        let mut sample = Sample { records, partitions, omission, ..Sample::default() };
        (sample.how, sample.has_metadata) = (layout.name, layout.has_metadata);
        if !layout.has_metadata {
            sample.file_time_ms = sample.records.first().map_or(-1, |record| record.timestamp_ms);
            sample.records.iter_mut().for_each(|record| record.timestamp_ms = -1);
        }
        if !settings.schema_registry.url.is_empty() {
            let mut registry = SchemaSource::new(&settings.schema_registry, StoredSchemas::default());
            let pairs = sample.records.iter().map(|record| possible_schema_ids(&record.at(0)));
            for (id, ids) in
                BTreeMap::from_iter(pairs.flat_map(|ids| ids.into_iter().flatten().map(move |id| (id, ids))))
            {
                sample.schemas.extend(registry.get(id, &settings.input.topic, ids)?.map(|bundle| (id, bundle)));
            }
        }
        Ok((sample, layout.notes))
    }
}

/// Holds the whole file in memory, because exports are often sorted by device, or have the newest row first.
fn read_at_own_time(
    path: &Path,
    target: Option<Target<'_>>,
    progress: &ProgressBar,
    mut each: impl FnMut(Entry) -> Result<(), TryError>,
) -> Result<Layout, TryError> {
    let mut probe = Probe::default();
    let mut records = Vec::new();
    let mut arrival_ms = 0;
    let mut layout = sample_file::open(path)?.with_progress(progress).read(target, |entry| {
        let Entry::Record(partition, _, mut record) = entry else { return Err(TryError::NotOnlyRecords) };
        let own_ms = target.and_then(|target| probe.read(target.settings.input(), &record.at(0)).1);
        // A record whose time is absent or in the future arrives with its predecessor.
        if let Some(own_ms) = own_ms
            && (0..=record.timestamp_ms).contains(&own_ms)
        {
            arrival_ms = own_ms;
        }
        record.timestamp_ms = arrival_ms;
        records.push((partition, record));
        Ok(())
    })?;
    records.sort_by_key(|(_, record)| record.timestamp_ms);
    for (offset, (partition, record)) in (0..).zip(records) {
        each(Entry::Record(partition, Offset(offset), record))?;
    }
    layout
        .notes
        .insert(0, format!("{} was read as {}. Each record arrives at its own time", path.display(), layout.name));
    Ok(layout)
}
