//! Proposes `[input]` settings for line protocol.

use hotspare_readings::Format;
use serde_json::Value;

use super::decoding::DecodedSample;
use super::discriminator::{self, ComparedBody};
use super::field::Fields;
use super::structure::Part;
use super::{device, labels, time};

pub(super) fn propose(topic: &str, bad: usize, decoded: &DecodedSample, lines: &[Value], by_series: bool) -> String {
    let fields = Fields::of(lines);
    let comment = format!("{} lines of line protocol, {bad} malformed", fields.bodies);
    let mut writer = decoded.writer(topic, Format::Influx, &comment);
    let tags = only(&fields, |pointer| pointer.starts_with("/tags/"));
    let mut device = device::of_tags(&decoded.sample, &tags);
    let numeric = |pointer: &&str| fields.by_pointer.get(*pointer).is_some_and(super::field::Field::is_numeric);
    let values: Vec<_> = fields.by_pointer.keys().map(String::as_str).filter(|it| it.starts_with("/fields/")).collect();
    let values: Vec<_> = values.into_iter().filter(numeric).collect();
    // Group lines by timestamp and measurement, because different measurements are different metrics.
    let same = |line: &Value| format!("{:?} {:?}", line.get("timestamp"), line.get("name"));
    let bodies: Vec<_> =
        lines.iter().map(|line| ComparedBody { holder: line, body: line, group: same(line) }).collect();
    if device.from == "body"
        && let Some(discriminator) = discriminator::find(&bodies, &tags, &device, &values)
    {
        device = discriminator.add_to(device);
    }
    if by_series {
        writer.table("[input.device]");
        writer.set(
            "from",
            "\"series\"",
            "UNSURE: the measurement with all its tags, because fewer tags would merge series",
        );
    } else {
        writer.device(&device);
    }
    writer.time(&time::of_lines(fields.by_pointer.get("/timestamp"), fields.bodies), Format::Influx);
    if device.from == "body" && !by_series {
        let identity =
            |line: &Value| format!("{:?}", Vec::from_iter(device.pointers.iter().map(|it| line.pointer(it))));
        labels::write(
            &mut writer,
            Part::Body,
            &tags,
            &device,
            &Vec::from_iter(lines.iter().map(|it| (identity(it), it))),
        );
    }
    writer.note("");
    writer.note("Without [[input.value]] every numeric field is read, as MEASUREMENT.FIELD. There are:");
    for (pointer, field) in fields.in_order() {
        let Some(name) = pointer.strip_prefix("/fields/").filter(|_| field.is_numeric()) else { continue };
        let sentinels = field.sentinels();
        let range = field.range(&sentinels).map_or(String::new(), |(min, max)| format!(", {min} to {max}"));
        let suspect = if sentinels.is_empty() {
            String::new()
        } else {
            format!("; UNSURE: {sentinels:?} is an outlier: add it to `missing` if it means nothing was measured")
        };
        writer.note(&format!("  {name}: in {} lines{range}{suspect}", field.numbers.len()));
    }
    writer.0
}

fn only(lines: &Fields, is_kept: impl Fn(&str) -> bool) -> Fields {
    let kept = lines.by_pointer.iter().filter(|(pointer, _)| is_kept(pointer));
    Fields { bodies: lines.bodies, by_pointer: kept.map(|(pointer, field)| (pointer.clone(), field.clone())).collect() }
}
