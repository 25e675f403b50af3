//! Accounts for a sample, and looks for signs that a mapping loses or merges data, for `hotspare try` and `config init`.

mod fields;
mod series;
mod times;

use std::collections::{BTreeMap, BTreeSet};

use hotspare_readings::checks::Advice;
use hotspare_readings::expression::{Kind, Type, Value};
use hotspare_readings::inspect::Pointer;
use hotspare_readings::inspect::Root;
use hotspare_readings::inspect::{BodyEvidence, Evidence};
use hotspare_readings::inspect::{Extent, Selector, Source, TimeSource};
use hotspare_readings::timestamp::TIME_MAX_MS;
use hotspare_readings::type_check::SampledTypes;
use hotspare_readings::{Candidate, FAILED_LABEL, Format, Input, InputRecord, Reader, Reason};
use hotspare_types::PartitionId;

use self::fields::FieldTable;
use self::series::{Origin, SampledSeries};
use self::times::TimeOffsets;

const METRICS_MAX: usize = 10_000;

/// One line of the account.
pub(crate) struct Row {
    /// Such as `field` or `label`.
    pub(crate) kind: &'static str,
    pub(crate) name: String,
    pub(crate) result: String,
}

pub(crate) struct Review {
    input: Input,
    /// The mapping without `input.time.zone`, until a time needs that zone.
    without_zone: Option<Input>,
    /// The mapping that lists the fields. For SenML it lacks `[[input.value]]`, so that it finds all metrics.
    documented: Input,
    fields: FieldTable,
    offsets: TimeOffsets,
    tally: Tally,
}

/// What the candidates have shown.
struct Tally {
    records: u64,
    bodies: u64,
    readings: u64,
    /// The matching bodies of each filter.
    filters: Vec<u64>,
    labels: Vec<Label>,
    metrics: BTreeMap<String, Metric>,
    types: SampledTypes,
    series: SampledSeries,
    failures: u64,
    first_failure: Option<String>,
}

struct Label {
    /// The column of the device table, if the label does not come from the sample.
    column: Option<String>,
    name: String,
    readings: u64,
    values: Type,
    failures: u64,
    first_failure: Option<String>,
}

#[derive(Default)]
struct Metric {
    candidates: u64,
    readings: u64,
    range: Option<(f64, f64)>,
}

fn field_table(input: &Input) -> FieldTable {
    let settings = &input.settings;
    let mut read = Vec::new();
    for (root, pointer, extent) in settings.fields() {
        read.extend(input.paths(root, &pointer).into_iter().map(|path| (path, extent)));
    }
    let mut add = |name: &str, extent| read.push((vec![name.to_owned()], extent));
    for value in &settings.values {
        if let Selector::Metric(name) = &value.selector {
            add(name, Extent::Scalar);
        }
    }
    if settings.sources().any(|source| *source == Source::Series) {
        add("name", Extent::Scalar);
        add("tags", Extent::Everything);
    }
    match input.format() {
        Format::Influx if settings.values.is_empty() => {
            add("name", Extent::Scalar);
            add("fields", Extent::Numbers { booleans: settings.other_values.booleans, strings: false });
        }
        Format::Senml if settings.values.is_empty() => read.push((Vec::new(), Extent::Everything)),
        _ => {}
    }
    FieldTable::new(input.paths(Root::Body, &Pointer::of_path(&[])).into_iter().next().unwrap_or_default(), read)
}

impl Review {
    /// `labels` are the names of the `[[input.label]]` tables.
    pub(crate) fn new(input: &Input, labels: impl Iterator<Item = String>) -> Self {
        let mut without_zone = input.clone();
        let has_zone = without_zone.settings.time.zone.take().is_some()
            && !matches!(input.settings.time.source, TimeSource::Record);
        let mut documented = input.clone();
        if input.format() == Format::Senml {
            documented.settings.values.clear();
        }
        let tally = Tally {
            records: 0,
            bodies: 0,
            readings: 0,
            filters: vec![0; input.settings.filters.len()],
            labels: labels
                .zip(&input.settings.labels)
                .map(|(name, source)| Label {
                    name,
                    column: source.column().map(str::to_owned),
                    readings: 0,
                    values: Kind::Text.into(),
                    failures: 0,
                    first_failure: None,
                })
                .collect(),
            metrics: BTreeMap::new(),
            types: SampledTypes::new(&input.settings),
            series: SampledSeries::default(),
            failures: 0,
            first_failure: None,
        };
        let without_zone = has_zone.then_some(without_zone);
        Self {
            input: input.clone(),
            without_zone,
            documented,
            fields: field_table(input),
            offsets: TimeOffsets::default(),
            tally,
        }
    }

    /// The reader must have the schemas of the record.
    pub(crate) fn add(&mut self, reader: &mut Reader, partition: PartitionId, record: &InputRecord<'_>) {
        let Self { input, tally, fields, .. } = self;
        tally.records += 1;
        let mut newest_ms = None;
        let mut last_body = None;
        let mut is_kept = false;
        reader.read_remapped(&[], input, record, &mut |candidate| {
            let Evidence::Body(body) = &candidate.evidence else { return is_kept = true };
            is_kept |= body.excluded_by.is_none();
            if std::mem::replace(&mut last_body, candidate.body) != candidate.body {
                tally.add_body(body, candidate.body.unwrap_or(0));
            }
            newest_ms = newest_ms.max(body.sources.raw_time().ok());
            tally.add_candidate(&candidate);
            if let Ok(reading) = &candidate.reading {
                tally.series.add(
                    reading,
                    &Origin { partition, record: tally.records, sources: body.sources },
                    &fields.id_fields,
                );
            }
        });
        if let Some(newest_ms) =
            newest_ms.filter(|_| (input.settings.time_min_ms.max(0)..=TIME_MAX_MS).contains(&record.timestamp_ms))
        {
            self.offsets.add(record.timestamp_ms, newest_ms);
        }
        self.without_zone.take_if(|input| {
            let mut needs_zone = false;
            reader.read_remapped(&[], input, record, &mut |candidate| {
                needs_zone |= matches!(candidate.evidence, Evidence::Body(body) if body.time_ms == Err(Reason::NoZone));
            });
            needs_zone
        });
        for document in reader.documents(&self.documented, record).unwrap_or_default() {
            self.fields.add(&document, is_kept);
        }
    }

    /// One row for each field, filter, label and metric.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let Tally { bodies, readings, .. } = self.tally;
        let mut rows = Vec::new();
        let mut add = |kind, name: &str, result| rows.push(Row { kind, name: name.to_owned(), result });
        for (path, field) in self.fields.iter() {
            let counts = [("read", field.read), ("unread", field.unread)].into_iter().filter(|(_, count)| *count > 0);
            let counts = Vec::from_iter(counts.map(|(state, count)| format!("{count} {state}"))).join(", ");
            let kinds = Vec::from_iter(field.kinds.iter().copied()).join(" or ");
            add("field", if path.is_empty() { "(the whole value)" } else { &path }, format!("{counts}; {kinds}"));
        }
        if self.fields.unlisted() > 0 {
            add("field", "(further fields)", format!("{} values", self.fields.unlisted()));
        }
        for (name, matches) in self.input.settings.filter_names().zip(&self.tally.filters) {
            add("filter", &name, format!("matches {matches} of {bodies}"));
        }
        for label in &self.tally.labels {
            if let Some(column) = &label.column {
                add("label", &label.name, format!("the column {column} of the device table"));
                continue;
            }
            let example = label.values.example().map_or(String::new(), |text| format!(", such as {text:?}"));
            add("label", &label.name, format!("set in {} of {readings} readings{example}", label.readings));
        }
        for (name, Metric { candidates, readings, range }) in &self.tally.metrics {
            let range = range
                .map_or(String::new(), |(min, max)| format!(", from {} to {}", Value::Double(min), Value::Double(max)));
            add("metric", name, format!("{readings} of {candidates} valid{range}"));
        }
        self.absent_values().for_each(|(name, _)| add("metric", name, "in no record".to_owned()));
        rows
    }

    /// The `[[input.value]]` tables with a fixed name that have given no candidate.
    fn absent_values(&self) -> impl Iterator<Item = (&str, &Selector)> {
        let fixed = self.input.settings.values.iter().filter(|value_settings| {
            !matches!(value_settings.selector, Selector::Members(_) | Selector::NamedField { .. })
                && value_settings.computation.as_ref().is_none_or(|it| it.name.is_none())
        });
        fixed
            .filter(|value_settings| !self.tally.metrics.contains_key(&value_settings.name))
            .map(|value_settings| (value_settings.name.as_str(), &value_settings.selector))
    }

    pub(crate) fn types(&self) -> &SampledTypes {
        &self.tally.types
    }

    pub(crate) fn advise(&self, advice: &mut Advice) {
        let mut values = Vec::new();
        for value_settings in &self.input.settings.values {
            for mut path in
                value_settings.selector.fields().iter().flat_map(|pointer| self.input.paths(Root::Body, pointer))
            {
                path.extend(matches!(value_settings.selector, Selector::Members(_)).then(|| "*".to_owned()));
                values.push(path);
            }
        }
        let Tally { series, failures, first_failure, .. } = &self.tally;
        series.advise(advice);
        let Advice { warnings, notes } = advice;
        notes.extend(self.fields.unread(&values));
        notes.extend(self.offsets.note());
        notes.extend(times::interval_end(&self.input.settings.time));
        warnings.extend(self.fields.misspelt());
        warnings.extend(
            first_failure
                .iter()
                .map(|first| format!("an expression has rejected {failures} of the readings. The first: {first}")),
        );
        for Label { name, failures, first_failure, .. } in &self.tally.labels {
            if let Some(first) = first_failure {
                warnings.push(format!("input.label {name:?} is null or stale in {failures} readings, because its expression fails. The first is from {first}"));
            }
        }
        let repeats = self.tally.series.all_repeats;
        if repeats > 0 && self.input.settings.dedup.is_none() {
            notes.push(format!(
                "{repeats} readings repeat the time and the value of an earlier one, and count again. Repair: set by = \"reading\" in \
                 [input.dedup]"
            ));
        }
        self.find_unused_settings(advice);
    }

    fn find_unused_settings(&self, Advice { warnings, notes }: &mut Advice) {
        let Tally { bodies, readings, filters, labels, .. } = &self.tally;
        let settings = &self.input.settings;
        for ((name, filter), matches) in settings.filter_names().zip(&settings.filters).zip(filters) {
            if *bodies > 0 && *matches == if filter.keeps { 0 } else { *bodies } {
                warnings.push(format!(
                    "input.{name} leaves out every reading. Repair: check the name and the type of its field"
                ));
            }
        }
        if *readings == 0 {
            return;
        }
        if self.without_zone.is_some() {
            notes.push(
                "input.time.zone has no effect, because all times are numbers or have an offset. Repair: set input.time.local if \
                 they are local times, or remove the zone"
                    .to_owned(),
            );
        }
        for (name, _) in self.absent_values().filter(|(_, selector)| matches!(selector, Selector::Computed { .. })) {
            notes.push(format!("no record has the fields of input.value {name:?}. Repair: check their names"));
        }
        for Label { name, .. } in
            labels.iter().filter(|label| label.readings == 0 && label.failures == 0 && label.column.is_none())
        {
            notes.push(format!("input.label {name:?} is null in every reading. Repair: check the name of its field"));
        }
    }

    /// `None` if the sample has no metric, or too many to keep.
    pub(crate) fn metrics(&self) -> Option<BTreeSet<String>> {
        (1..METRICS_MAX).contains(&self.tally.metrics.len()).then(|| self.tally.metrics.keys().cloned().collect())
    }

    /// Whether the sample lacks this metric only because `booleans` is not set.
    pub(crate) fn needs_booleans(&self, metric: &str) -> bool {
        !self.tally.metrics.contains_key(metric) && self.fields.needs_booleans(metric)
    }

    /// Whether the records are sorted by these metrics, or have the newest first.
    pub(crate) fn is_out_of_order(&self, metrics: &[String]) -> bool {
        self.tally.series.is_out_of_order(metrics)
    }

    /// Call this if the sample is a table. Its local times have been converted for JSON, so they no longer show that they need the zone.
    pub(crate) fn allow_for_table(&mut self) {
        if self.input.format() == Format::Json {
            self.without_zone = None;
        }
    }

    pub(crate) fn label_types(&self) -> Vec<Type> {
        self.tally.labels.iter().map(|label| label.values.clone()).collect()
    }

    /// The device, the metric, and the times and values of each series, in this order.
    pub(crate) fn series(&self) -> impl Iterator<Item = (&str, &str, Vec<(i64, f64)>)> {
        self.tally.series.iter()
    }

    /// The number of readings in [`Self::series`], if the sample has more.
    pub(crate) fn series_cutoff(&self) -> Option<usize> {
        self.tally.series.cutoff()
    }

    /// The readings that repeat the time and the value of one in an earlier record.
    pub(crate) fn repeats(&self) -> usize {
        self.tally.series.repeats
    }

    /// The number of duplicate readings, if duplicates are frequent and `input.dedup` is not set.
    pub(crate) fn frequent_repeats(&self) -> Option<usize> {
        self.tally.series.frequent_repeats().filter(|_| self.input.settings.dedup.is_none())
    }

    /// Whether lines with different tags give one series several values at one time.
    pub(crate) fn needs_all_tags(&self) -> bool {
        self.tally.series.needs_all_tags()
    }

    /// The metrics that grow like the total of a meter.
    pub(crate) fn totals(&self) -> Vec<String> {
        self.tally.series.totals()
    }
}

impl Tally {
    fn add_body(&mut self, body: &BodyEvidence<'_>, index: u32) {
        self.bodies += 1;
        self.types.observe(body, index);
        for (filter, matches) in body.sources.settings().filters.iter().zip(&mut self.filters) {
            *matches += u64::from(body.sources.matches(filter));
        }
    }

    fn add_candidate(&mut self, candidate: &Candidate<'_>) {
        if candidate.reading == Err(Reason::BadExpression.into()) {
            self.failures += 1;
            self.first_failure = self.first_failure.take().or_else(|| candidate.why_no_reading());
        }
        if let Some(name) =
            candidate.metric.filter(|it| self.metrics.len() < METRICS_MAX || self.metrics.contains_key(*it))
        {
            let metric = self.metrics.entry(name.to_owned()).or_default();
            metric.candidates += 1;
            if let Ok(reading) = &candidate.reading {
                let (min, max) = metric.range.unwrap_or((reading.value, reading.value));
                metric.range = Some((min.min(reading.value), max.max(reading.value)));
                metric.readings += 1;
            }
        }
        let Ok(reading) = &candidate.reading else { return };
        self.readings += 1;
        if let Some(index) = candidate.failed_label() {
            let label = &mut self.labels[index];
            label.failures += 1;
            label
                .first_failure
                .get_or_insert_with(|| format!("device {:?}: {}", reading.device, candidate.why_label_failed()));
        }
        for (label, text) in self.labels.iter_mut().zip(reading.labels.split(|byte| *byte == 0xFF)) {
            if !text.is_empty() && text != [FAILED_LABEL] {
                label.readings += 1;
                label.values.observe(&Value::text(String::from_utf8_lossy(text)));
            }
        }
    }
}
