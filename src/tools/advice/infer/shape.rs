//! Infers `input.unnest` and the period: arrays of samples, parallel arrays, and times as member names.

use serde_json::{Value, json};

use super::field::{Fields, has_word, is_within, last_token, normalized, text_of};
use super::structure::{self, Document, View};
use super::time::{self, Time, is_time};
use super::writer::{TomlWriter, quoted};

/// The number of items of each array that the other heuristics see.
const ROWS_MAX: usize = 8;
/// An array of a fixed length up to this one may be a tuple, such as three phases.
const TUPLE_MAX: usize = 8;

/// Arrays or objects whose items are readings at different times.
pub(super) struct Shape {
    pub(super) pointers: Vec<String>,
    pub(super) comment: &'static str,
    /// The time, if it is in the member names.
    pub(super) time: Option<Time>,
    pub(super) period: Option<Period>,
    /// A pointer to the times, if they are in the arrays.
    pub(super) times: Option<String>,
}

impl Shape {
    pub(super) fn of(view: &View<'_>) -> Option<Self> {
        let bodies = || view.bodies.iter().map(|body| body.value);
        let find = |matches: &dyn Fn(&Value) -> bool| -> Vec<String> {
            structure::find_all(bodies(), matches).into_iter().map(|found| found.pointer).collect()
        };
        let arrays = |holds: &dyn Fn(&Value) -> bool| {
            find(&|value| {
                value
                    .as_array()
                    .is_some_and(|all| all.iter().any(holds) && all.iter().all(|it| holds(it) || it.is_null()))
            })
        };
        let lengths =
            |pointer: &String| Vec::from_iter(bodies().map(|body| body.pointer(pointer)?.as_array().map(Vec::len)));
        let is_time_value = |value: &Value| text_of(value).is_some_and(|text| is_time(&text));
        let shape = |pointers, comment| Self { pointers, comment, time: None, period: None, times: None };

        let objects =
            find(&|value| value.as_object().is_some_and(|it| !it.is_empty() && it.keys().all(|name| is_time(name))));
        if let Some(first) = objects.first() {
            let time = Some(time_of_names(view, first));
            return Some(Self { time, ..shape(objects, "the member names are times") });
        }
        if let Some(rows) = arrays(&|row| row.as_array().is_some_and(|row| row.iter().any(is_time_value))).first() {
            let shape = shape(vec![rows.clone()], "UNSURE: each element is an array with a time");
            return Some(Self { times: Some(rows.clone()), ..shape });
        }
        let scalars = arrays(&|value| text_of(value).is_some());
        let parallel_to = |first: &String| {
            let fits = |(one, other): (Option<usize>, Option<usize>)| one.is_none() || one == other;
            let is_parallel = |it: &&String| {
                lengths(it).into_iter().zip(lengths(first)).filter(|it| fits(*it)).count() * 10 >= view.bodies.len() * 9
            };
            Vec::from_iter(scalars.iter().filter(is_parallel).cloned())
        };
        if let Some(times) = arrays(&is_time_value).first() {
            let shape = shape(parallel_to(times), "UNSURE: arrays of equal length; each position is read as one time");
            return Some(Self { times: Some(times.clone()), ..shape });
        }
        let longest = arrays(&Value::is_number).into_iter().max_by_key(|pointer| lengths(pointer).into_iter().max())?;
        if let period @ Some(_) = Period::of(&view.body).or_else(|| Period::of(view.document.as_ref()?)) {
            let comment = "UNSURE: the positions are read as samples of one metric, one period apart";
            return Some(Self { period, ..shape(parallel_to(&longest), comment) });
        }
        let lengths: Vec<_> = lengths(&longest).into_iter().flatten().collect();
        let is_tuple = lengths.iter().all(|length| *length == lengths[0] && *length <= TUPLE_MAX);
        let comment =
            "UNSURE: the positions are merged into one metric at one time; for samples, set period in [input.time]";
        (!is_tuple).then(|| shape(parallel_to(&longest), comment))
    }

    pub(super) fn contains(&self, pointer: &str) -> bool {
        self.pointers.iter().any(|outer| is_within(pointer, outer))
    }

    /// The documents as `input.unnest` shows them: each body is replaced by its first rows.
    pub(super) fn unnested(&self, documents: &[Document], records: Option<&str>) -> Vec<Document> {
        let mut unnested = Vec::new();
        for Document { record, mut value } in documents.iter().cloned() {
            let Some(records) = records else {
                unnested.extend(self.rows(&mut value).into_iter().map(|value| Document { record, value }));
                continue;
            };
            if let Some(Value::Array(bodies)) = value.pointer_mut(records) {
                *bodies = bodies.iter_mut().flat_map(|body| self.rows(body)).collect();
            }
            unnested.push(Document { record, value });
        }
        unnested
    }

    fn rows(&self, body: &mut Value) -> Vec<Value> {
        let mut take = |pointer: &String| match body.pointer_mut(pointer).map(Value::take) {
            Some(Value::Array(elements)) => elements,
            Some(Value::Object(members)) => members.into_iter().map(|(_, member)| member).collect(),
            _ => Vec::new(),
        };
        // Clear the period, which is not a measurement.
        if let Some(period) = &self.period {
            take(&period.pointer);
        }
        let columns: Vec<_> = self.pointers.iter().map(take).collect();
        let mut rows = vec![body.clone(); columns.iter().map(Vec::len).max().unwrap_or(0).min(ROWS_MAX)];
        for (pointer, column) in self.pointers.iter().zip(columns) {
            let cells = rows.iter_mut().filter_map(|row| row.pointer_mut(pointer));
            cells.zip(column).for_each(|(cell, item)| *cell = item);
        }
        rows
    }
}

/// Infers unit and zone from the last member name of the object in each body.
fn time_of_names(view: &View<'_>, object: &str) -> Time {
    let names = view.bodies.iter().filter_map(|body| {
        let name = body.value.pointer(object)?.as_object()?.keys().max()?;
        Some(Document { record: body.record_index, value: json!({ "ts": name }) })
    });
    let names = Vec::from_iter(names);
    let named = View::of(view.sample, &names, None);
    let device = super::device::of_json(&named);
    let time = time::of_json(&named, "", &|body| device.identity(body));
    Time { from: "member".to_owned(), pointer: None, ..time }
}

/// A field whose name suggests a period or a sample rate.
#[derive(Clone)]
pub(super) struct Period {
    pointer: String,
    /// `None` if the name does not tell.
    unit: Option<&'static str>,
}

impl Period {
    pub(super) fn of(fields: &Fields) -> Option<Self> {
        const UNITS: [(&str, &str); 4] = [
            ("s", "s sec secs seconds"),
            ("ms", "ms msec millis milliseconds"),
            ("us", "us usec micros microseconds"),
            ("ns", "ns nanos nanoseconds"),
        ];
        let mut numbers = fields.in_order().into_iter().filter(|(_, field)| field.is_numeric() && !field.is_in_array);
        numbers.find_map(|(pointer, _)| {
            let whole = normalized(&last_token(pointer));
            let name = ["sample", "sampling", "time"].iter().find_map(|it| whole.strip_prefix(it)).unwrap_or(&whole);
            let is_frequency = name != whole && name.starts_with("freq");
            let unit = if is_frequency || has_word("rate ratehz hz fs fshz odr", name) {
                Some("hz")
            } else {
                let suffix =
                    ["period", "interval", "step", "dt", "delta"].iter().find_map(|it| name.strip_prefix(it))?;
                if suffix.is_empty() { None } else { Some(UNITS.iter().find(|(_, words)| has_word(words, suffix))?.0) }
            };
            Some(Self { pointer: pointer.to_owned(), unit })
        })
    }

    pub(super) fn write(&self, writer: &mut TomlWriter) {
        writer.set(
            "period_pointer",
            &quoted(&self.pointer),
            "UNSURE: the time above is taken as that of the first sample",
        );
        let comment = if self.unit.is_some() { "from the name of the field" } else { "UNSURE: s, ms, us, ns or hz" };
        writer.set("period_unit", &quoted(self.unit.unwrap_or("s")), comment);
    }
}
