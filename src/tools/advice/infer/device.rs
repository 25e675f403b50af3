//! Infers the device field from field names and the number of distinct values.

use std::collections::BTreeSet;

use hotspare_readings::Encoding;

use super::field::{
    Field, Fields, TEXTS_MAX, are_distinct_numbers, has_word, last_token, normalized, parent, position, text_of, tokens,
};
use super::sample::{Sample, SampleRecord};
use super::structure::{Body, Part, View};
use super::{elements, names, time};

/// Field names that identify a device, most reliable first.
const DEVICES: &str = "\
    deviceid device deveui devid deviceuid devicename devname sensorid sensor sensorname coreid datasetwriterid \
    datasetwritername entityid meterid meter stationid station stationname machineid machine machinename assetid \
    asset assetname equipmentid equipment thingid thing thingname vehicleid vehicle vin trackerid unitid \
    serialnumber serialno serial sn imei ieeeaddr ieeeaddress mac macaddress friendlyname connectiondeviceid \
    iothubconnectiondeviceid deviceserial";
/// Field names that identify either a device or a gateway.
const GATEWAYS: &str = "src clientid nodeid node host hostname gatewayid gateway publisherid tag";
/// Field names that identify either a device or a message.
const MESSAGES: &str = "topic name source subject uid id";
/// The rank of the first name in `GATEWAYS`. The higher its rank, the less likely a field identifies the device.
const GATEWAYS_FROM: usize = 100;
const OTHER_ID: usize = 199;
const UNSURE_FROM: usize = 200;
/// Objects whose `id` or `name` member identifies a device.
const DEVICE_OBJECTS: &str =
    "device deviceinfo sensor station thing machine asset meter enddeviceids enddevice vehicle equipment";
/// Segments of topic-like paths that are the same for all devices.
const PATH_WORDS: &str = "\
    tele stat cmnd sensor sensors state status zigbee2mqtt homeassistant device devices thing things aws application \
    applications event events up uplink telemetry messages message shadow update documents data json v1 v2 v3 dt";
/// Path segments that usually precede the device name.
const BEFORE_DEVICE: &str = "device devices thing things tele stat zigbee2mqtt sensor sensors";
/// A field with at least this many values, all distinct, identifies messages instead of devices.
const UNIQUE_MIN: usize = 10;

/// A segment of a path such as an MQTT topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) index: usize,
    /// Whether different paths share this segment, which means that other segments carry information too.
    pub(super) is_shared: bool,
}

/// The inferred `[input.device]` settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Device {
    /// As in `input.device.from`.
    pub(super) from: String,
    /// The values at these pointers are joined to form the name.
    pub(super) pointers: Vec<String>,
    pub(super) encoding: Encoding,
    pub(super) segment: Option<Segment>,
    pub(super) separator: char,
    /// The distinct texts, if they may be paths such as MQTT topics.
    pub(super) paths: Vec<String>,
    /// The evidence and confidence, printed as a TOML comment.
    pub(super) comment: String,
    pub(super) is_found: bool,
    /// The number of distinct device names in the sample.
    pub(super) distinct: usize,
}

impl Device {
    fn at(from: &str, pointer: Option<&str>, comment: String) -> Self {
        let pointers = pointer.into_iter().map(str::to_owned).collect();
        Self {
            from: from.to_owned(),
            pointers,
            encoding: Encoding::Text,
            segment: None,
            separator: '/',
            paths: Vec::new(),
            comment,
            is_found: true,
            distinct: 0,
        }
    }

    /// Adds a part to the device name.
    pub(super) fn with_pointer(self, pointer: &str, comment: String) -> Self {
        Self { pointers: self.pointers.into_iter().chain([pointer.to_owned()]).collect(), comment, ..self }
    }

    /// Uses the whole path, such as an MQTT topic, as the device name if several paths share the selected segment.
    pub(super) fn without_shared_segment(self) -> Self {
        let Some(segment) = self.segment.filter(|segment| segment.is_shared) else { return self };
        let comment = format!("{}; several paths share segment {}", self.comment, segment.index);
        Self { segment: None, comment, ..self }
    }

    /// A text that is the same for all bodies of one device.
    pub(super) fn identity(&self, body: &Body<'_>) -> String {
        let part = if self.from == "document" { Part::Document } else { Part::Body };
        match self.from.strip_prefix("header:") {
            Some(name) => header(body.record, name).unwrap_or_default(),
            None if self.from == "key" => format!("{:?}", body.record.key),
            None => {
                self.pointers.iter().filter_map(|pointer| body.at(part, pointer)).map(|it| format!("{it}/")).collect()
            }
        }
    }

    /// Whether the device name is read from this field of the reading.
    pub(super) fn is_at(&self, pointer: &str) -> bool {
        self.from == "body" && self.pointers.iter().any(|it| it == pointer)
    }
}

/// A field whose name suggests a device.
struct DeviceCandidate<'f> {
    from: Part,
    pointer: &'f str,
    field: &'f Field,
    rank: usize,
    fields: &'f Fields,
}

pub(super) fn of_json(view: &View<'_>) -> Device {
    let mut all = candidates(Part::Body, &view.body);
    all.extend(view.document.iter().flat_map(|document| candidates(Part::Document, document)));
    let (counters, all): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| view.is_counter(it.from, it.pointer));
    let mut device = best(view, &without_element_names(view, all));
    // The placeholder must not be a key or a field that was turned down.
    if !device.is_found
        && view.sample.records.iter().any(|record| record.key.as_ref().is_some_and(|key| !key.is_empty()))
    {
        let is_taken = counters.iter().any(|it| it.pointer == "/device_id");
        let placeholder = if is_taken { "/your_device_field" } else { "/device_id" };
        (device.from, device.pointers) = ("body".to_owned(), vec![placeholder.to_owned()]);
        device.comment += ", or from = \"key\" if the keys are device numbers";
    }
    if let Some(DeviceCandidate { pointer, .. }) = counters.iter().find(|it| it.rank < OTHER_ID || !device.is_found) {
        device.comment += &format!(
            "; UNSURE: {pointer:?} is a number that differs in every record, like a counter; if it is the device, make it the pointer"
        );
    }
    device
}

/// Leaves out the fields that name the parts of one device, such as its metrics or channels.
fn without_element_names<'f>(view: &View<'_>, mut all: Vec<DeviceCandidate<'f>>) -> Vec<DeviceCandidate<'f>> {
    let is_gateway =
        |it: &DeviceCandidate<'_>| (GATEWAYS_FROM..OTHER_ID).contains(&it.rank) || it.pointer.contains("gateway");
    let owner = all.iter().find(|it| it.from == Part::Document && !is_gateway(it)).map(|it| it.pointer);
    for (pointer, field) in elements::names(view) {
        let pair = |body: &Body<'_>| text_of(body.document.pointer(owner?)?).zip(text_of(body.value.pointer(pointer)?));
        let is_in_several_devices =
            BTreeSet::from_iter(view.bodies.iter().filter_map(pair)).len() * 2 >= field.texts.len() * 3;
        // Several receivers can hear a device, whose address is unique nevertheless.
        let is_address = has_word("deviceid deveui mac macaddress imei serial", &normalized(&last_token(pointer)));
        if !is_address && (is_in_several_devices || elements::holds_quantities(field)) {
            all.retain(|it| it.from != Part::Body || it.pointer != pointer);
        }
    }
    all
}

/// Whether the name of a field suggests that it tells sensors apart. Several gateways may forward for one sensor.
pub(crate) fn names_a_sensor(pointer: &str) -> bool {
    let name = normalized(&last_token(pointer));
    let is_named = has_word(DEVICES, &name) || has_word("id uid model probe probeid phase channel address addr", &name);
    let is_radio = name == "channel" && names::is_about_message(pointer);
    is_named && !is_radio && !names::is_foreign(pointer) && !normalized(pointer).contains("gateway")
}

/// The field of structured keys that is most likely to name the device.
pub(super) fn key_field(keys: &Fields) -> Option<String> {
    let own = keys
        .in_order()
        .into_iter()
        .filter(|(pointer, field)| !names::is_foreign(pointer) && !time::is_other_time(pointer, field));
    let most_varied = || Some(own.max_by_key(|(_, field)| field.texts.len())?.0);
    candidates(Part::Body, keys).first().map(|named| named.pointer).or_else(most_varied).map(str::to_owned)
}

/// Whether the name of the field suggests a device.
pub(super) fn has_device_name(pointer: &str) -> bool {
    has_word("device serialnumber serialno serial sn imei node", &normalized(&last_token(pointer)))
}

fn best(view: &View<'_>, all: &[DeviceCandidate<'_>]) -> Device {
    let first = |ranks: std::ops::Range<usize>| all.iter().find(|named| ranks.contains(&named.rank));
    if let Some(found) = first(0..GATEWAYS_FROM) {
        return with_model(view, with_name(all, found));
    }
    let gateway = first(GATEWAYS_FROM..UNSURE_FROM).map(of_candidate);
    let topic = first(UNSURE_FROM..UNSURE_FROM + 1);
    let others = || of_header(view.sample).or_else(|| of_key(view.sample));
    // A constant gateway id may cover many devices, so prefer a header, key or topic that varies.
    let varies = |device: &Device| device.distinct > 1;
    match (gateway, others()) {
        (Some(gateway), Some(other)) if !varies(&gateway) && varies(&other) => other,
        (Some(gateway), _) if !varies(&gateway) && topic.is_some_and(|topic| topic.field.texts.len() > 1) => {
            topic.map_or(gateway, of_candidate)
        }
        (Some(found), _) | (None, Some(found)) if varies(&found) => found,
        (Some(constant), _) | (None, Some(constant)) => {
            let is_id =
                |it: &&DeviceCandidate<'_>| (it.rank == OTHER_ID || names_a_sensor(it.pointer)) && alternates(view, it);
            match (all.iter().find(is_id), of_any_text(view)) {
                (Some(id), _) => with_model(view, of_candidate(id)),
                (None, None) => constant,
                (None, Some(Device { pointers, .. })) => {
                    let comment =
                        format!("{}; UNSURE: if {:?} tells devices apart, use that", constant.comment, pointers[0]);
                    Device { comment, ..constant }
                }
            }
        }
        (None, None) => {
            let unsure = first(UNSURE_FROM..usize::MAX).map(of_candidate).map(|device| with_model(view, device));
            unsure.or_else(|| of_any_text(view)).unwrap_or_else(unknown)
        }
    }
}

/// Whether the values of a field come back, which the ids of messages do not.
fn alternates(view: &View<'_>, candidate: &DeviceCandidate<'_>) -> bool {
    let mut texts: Vec<_> = view.bodies.iter().filter_map(|body| body.at(candidate.from, candidate.pointer)).collect();
    texts.dedup();
    texts.len() > candidate.field.texts.len() && candidate.field.texts.len() < TEXTS_MAX
}

fn of_any_text(view: &View<'_>) -> Option<Device> {
    let outer = view.document.as_ref().and_then(|fields| of_repeating_text(Part::Document, fields));
    outer.or_else(|| of_repeating_text(Part::Body, &view.body))
}

/// The fallback: a string field whose values repeat, as device names do.
fn of_repeating_text(from: Part, fields: &Fields) -> Option<Device> {
    let repeats = |(pointer, field): &(&str, &Field)| {
        let is_other = has_word("unit quality status state type level message text", &normalized(&last_token(pointer)));
        let is_text = field.numbers.is_empty() && field.booleans == 0 && field.present == fields.bodies;
        let is_between = field.texts.len() > 1 && field.texts.len() * 2 <= fields.bodies;
        let is_here = !field.is_in_array && !names::is_foreign(pointer) && !time::is_other_time(pointer, field);
        !is_other && !elements::holds_quantities(field) && !pointer.is_empty() && is_text && is_between && is_here
    };
    let found = fields.in_order().into_iter().filter(repeats);
    let (pointer, field) = found.max_by_key(|(_, field)| field.texts.len())?;
    let comment = format!("UNSURE: the field name does not suggest a device, but {}", describe_distinct(field));
    Some(Device { distinct: field.texts.len(), ..Device::at(from.name(), Some(pointer), comment) })
}

/// Infers the device from line protocol tags.
pub(super) fn of_tags(sample: &Sample, tags: &Fields) -> Device {
    let mut all = candidates(Part::Body, tags);
    all.retain(|DeviceCandidate { field, .. }| {
        let is_counter = field.texts.values().all(|count| *count == 1)
            && are_distinct_numbers(field.texts.keys().map(String::as_str));
        !is_counter || sample.records.len() == 1
    });
    let sure = all.iter().find(|named| named.rank < UNSURE_FROM).map(of_candidate);
    let other = || of_header(sample).or_else(|| of_key(sample));
    sure.or_else(other).or_else(|| all.first().map(of_candidate)).unwrap_or_else(unknown)
}

fn unknown() -> Device {
    let comment = "UNSURE: nothing in the sample looks like a device; set its location".to_owned();
    Device { is_found: false, ..Device::at("key", None, comment) }
}

/// The fields whose names suggest a device, most reliable first.
fn candidates(from: Part, fields: &Fields) -> Vec<DeviceCandidate<'_>> {
    let mut all: Vec<_> = fields.in_order().into_iter().filter_map(|it| candidate_at(from, fields, it)).collect();
    let is_measured = |(pointer, field): &(&String, &Field)| {
        field.is_numeric() && !time::is_other_time(pointer, field) && names::exclusion(pointer, field).is_none()
    };
    let measured: Vec<_> = fields.by_pointer.iter().filter(is_measured).map(|(pointer, _)| pointer.as_str()).collect();
    all.retain(|named| named.rank < UNSURE_FROM || !is_of_part(&measured, parent(named.pointer)));
    all.sort_by_key(|named| (named.rank, tokens(named.pointer).len()));
    all
}

fn candidate_at<'f>(
    from: Part,
    fields: &'f Fields,
    (pointer, field): (&'f str, &'f Field),
) -> Option<DeviceCandidate<'f>> {
    let last = last_token(pointer);
    let name = normalized(&last);
    let parent_name = normalized(&last_token(parent(pointer)));
    let is_of_device = has_word(DEVICE_OBJECTS, &parent_name);
    let rank = match name.as_str() {
        "id" | "uid" | "uuid" | "eui" | "serial" | "identifier" if is_of_device => 0,
        "name" | "displayname" if is_of_device => 1,
        _ => {
            let is_id =
                names::is_id(&last) || name.ends_with("id") && (field.numbers.is_empty() || is_serial(&name, field));
            rank_of(&name).or_else(|| (is_id && !names::is_foreign_id(&last)).then_some(OTHER_ID))?
        }
    };
    let texts: usize = field.texts.values().sum();
    let is_unique = field.texts.len() == texts && texts >= UNIQUE_MIN && rank >= OTHER_ID;
    let is_present = texts > 0 && field.present * 2 > fields.bodies && field.booleans == 0 && !field.is_in_array;
    // A device id may be an integer, but never a fraction.
    let is_measured = field.numbers.iter().any(|number| number.fract() != 0.0);
    let is_name = is_present && !is_unique && !is_measured && !names::is_foreign(pointer);
    is_name.then_some(DeviceCandidate { from, pointer, field, rank, fields })
}

/// Whether the numbers of a field such as `chipid` are ids. Those of `humid` and `grid` are not.
fn is_serial(name: &str, field: &Field) -> bool {
    let is_word =
        ["humid", "grid", "valid", "fluid", "liquid", "solid", "acid"].iter().any(|word| name.ends_with(word));
    !is_word && name.len() > 3 && field.texts.keys().all(|text| text.len() >= 5)
}

/// Whether the object holds only some of the measurements, whose pointers are sorted. Its id then identifies a probe, not the
/// device.
fn is_of_part(measured: &[&str], object: &str) -> bool {
    let prefix = format!("{object}/");
    let rest = &measured[measured.partition_point(|pointer| **pointer < *prefix)..];
    (1..measured.len()).contains(&rest.partition_point(|pointer| pointer.starts_with(&prefix)))
}

/// Ranks a field name as a device id. A lower rank means higher confidence.
fn rank_of(name: &str) -> Option<usize> {
    let gateway = || position(GATEWAYS, name).map(|rank| rank + GATEWAYS_FROM);
    let message = || position(MESSAGES, name).map(|rank| rank + UNSURE_FROM);
    position(DEVICES, name).or_else(gateway).or_else(message)
}

fn of_candidate(named: &DeviceCandidate<'_>) -> Device {
    let DeviceCandidate { from, pointer, field, rank, fields } = named;
    let unsure = if *rank < UNSURE_FROM { "" } else { "UNSURE: " };
    let parts = if *from == Part::Body { "bodies" } else { "documents" };
    let comment = format!("{unsure}in {} of {} {parts}; {}", field.present, fields.bodies, describe_distinct(field));
    let texts: Vec<_> = field.texts.keys().map(String::as_str).collect();
    let is_path = ["topic", "subject"].contains(&normalized(&last_token(pointer)).as_str());
    let segment = segment(&texts).filter(|_| is_path);
    let paths = field.texts.keys().filter(|_| is_path).cloned().collect();
    Device { segment, paths, distinct: field.texts.len(), ..Device::at(from.name(), Some(pointer), comment) }
}

fn describe_distinct(field: &Field) -> String {
    let examples: Vec<_> = field.texts.keys().take(2).map(|text| format!("{text:?}")).collect();
    let more = if field.texts.len() < TEXTS_MAX { "" } else { " or more" };
    match field.texts.len() {
        1 => format!("all {}", examples.join("")),
        count => format!("{count}{more} different, such as {}", examples.join(", ")),
    }
}

/// Prefers the readable `deviceName` to `devEUI` if the names are unique in the sample.
fn with_name(all: &[DeviceCandidate<'_>], found: &DeviceCandidate<'_>) -> Device {
    let device = of_candidate(found);
    let is_eui = normalized(&last_token(found.pointer)) == "deveui";
    let is_name = |other: &&DeviceCandidate<'_>| {
        normalized(&last_token(other.pointer)) == "devicename"
            && parent(other.pointer) == parent(found.pointer)
            && other.field.texts.len() == found.field.texts.len()
            && other.field.present == found.field.present
    };
    match all.iter().find(is_name).filter(|_| is_eui) {
        None => device,
        Some(name) => {
            let named = of_candidate(name);
            let comment = format!("{}; {:?} never changes, names may", named.comment, found.pointer);
            Device { comment, ..named }
        }
    }
}

/// Adds the model to the device name, because the short ids of radio sensors are unique only per model.
fn with_model(view: &View<'_>, device: Device) -> Device {
    let [pointer] = device.pointers.as_slice() else { return device };
    let from = if device.from == "body" { Part::Body } else { Part::Document };
    let model = format!("{}/model", parent(pointer));
    let texts = |pointer: &str| {
        let at = |body: &Body<'_>| body.at(from, pointer).and_then(text_of).filter(|text| !text.is_empty());
        view.bodies.iter().map(at).collect::<Vec<_>>()
    };
    let (ids, models) = (texts(pointer), texts(&model));
    let pairs: BTreeSet<_> = ids.iter().zip(&models).filter(|(id, _)| id.is_some()).collect();
    let distinct: BTreeSet<_> = ids.iter().flatten().collect();
    let is_in_all = ids.iter().zip(&models).all(|(id, model)| id.is_none() || model.is_some());
    let is_short = normalized(&last_token(pointer)) == "id" && distinct.iter().all(|id| id.parse::<u32>().is_ok());
    if !is_in_all || pairs.is_empty() || (pairs.len() == distinct.len() && !is_short) {
        return device;
    }
    let comment =
        format!("{} ids, {} with their models: an id is unique only with its model", distinct.len(), pairs.len());
    Device { pointers: vec![model, pointer.clone()], comment, ..device }
}

fn of_header(sample: &Sample) -> Option<Device> {
    let named = |name: &str| rank_of(&normalized(name)).is_some_and(|rank| rank < UNSURE_FROM);
    let names = sample.records.iter().flat_map(|record| &record.headers);
    let name = names.map(|(name, _)| name).find(|name| named(name))?;
    let texts: Vec<_> = sample.records.iter().filter_map(|record| header(record, name)).collect();
    if are_distinct_numbers(texts.iter().map(String::as_str)) {
        return None;
    }
    let distinct = texts.iter().collect::<BTreeSet<_>>().len();
    let comment = format!("in {} of {} records, {distinct} different", texts.len(), sample.records.len());
    // In a sample file, the AMQP type byte appears as U+FFFD or as its Latin-1 character.
    let is_amqp = texts.iter().any(|text| text.starts_with(['\u{a1}', '\u{fffd}', '\u{b1}']));
    let encoding = if is_amqp { Encoding::Amqp } else { encoding(texts.iter().map(|text| text.as_bytes())) };
    Some(Device { encoding, distinct, ..Device::at(&format!("header:{name}"), None, comment) })
}

fn header(record: &SampleRecord, name: &str) -> Option<String> {
    Some(String::from_utf8_lossy(record.at(0).header(name)?).into_owned())
}

/// Uses the record key if most records have one. If the key is a path, selects the most informative segment.
fn of_key(sample: &Sample) -> Option<Device> {
    let keys = || sample.records.iter().filter_map(|record| record.key.as_deref().filter(|key| !key.is_empty()));
    let encoding = encoding(keys());
    let keys: Vec<_> = keys().filter_map(|key| decoded(encoding, key)).collect();
    let distinct: BTreeSet<_> = keys.iter().collect();
    let is_unique = distinct.len() == keys.len() && keys.len() >= UNIQUE_MIN;
    if keys.len() * 2 <= sample.records.len()
        || keys.iter().any(|key| key.starts_with('{'))
        || are_distinct_numbers(keys.iter().map(String::as_str))
    {
        return None;
    }
    let texts: Vec<_> = keys.iter().map(String::as_str).collect();
    let mut segment = segment(&texts);
    let at = |index| texts.iter().filter_map(move |text| text.split('/').nth(index));
    if let Some(counter) = segment.filter(|segment| are_distinct_numbers(at(segment.index))) {
        let before: Vec<_> =
            texts.iter().map(|text| Vec::from_iter(text.split('/').take(counter.index)).join("/") + "/").collect();
        let found = self::segment(&Vec::from_iter(before.iter().map(String::as_str)));
        segment =
            Some(found.filter(|found| found.index < counter.index && at(found.index).min() != at(found.index).max())?);
    }
    let unsure = if is_unique { "UNSURE: no two are the same; " } else { "" };
    let (first, count) = (keys.first()?, distinct.len());
    let kinds = if count == 1 { format!("all {first:?}") } else { format!("{count} different, such as {first:?}") };
    let comment = format!("{unsure}{} of {} records have a key; {kinds}", keys.len(), sample.records.len());
    let paths = distinct.into_iter().cloned().collect();
    Some(Device { encoding, segment, paths, distinct: count, ..Device::at("key", None, comment) })
}

/// Detects the key encoding. JSON serializers quote strings, and Azure writes AMQP strings.
fn encoding<'k>(mut keys: impl Iterator<Item = &'k [u8]> + Clone) -> Encoding {
    if keys.clone().any(|key| matches!(key, [0xA1 | 0xB1, ..])) {
        Encoding::Amqp
    } else if keys.any(|key| matches!(key, [b'"', .., b'"'])) {
        Encoding::Json
    } else {
        Encoding::Text
    }
}

fn decoded(encoding: Encoding, key: &[u8]) -> Option<String> {
    let text = |bytes: &[u8]| std::str::from_utf8(bytes).ok().map(str::to_owned);
    match (encoding, key) {
        (Encoding::Json, [b'"', ..]) => serde_json::from_slice(key).ok(),
        (Encoding::Amqp, [0xA1, _, rest @ ..] | [0xB1, _, _, _, _, rest @ ..]) => text(rest),
        _ => text(key),
    }
}

/// Selects the path segment with the most distinct values, ignoring `PATH_WORDS`. Ties go to a segment after
/// `BEFORE_DEVICE`, then to the last segment with a digit.
pub(super) fn segment(texts: &[&str]) -> Option<Segment> {
    let count = |text: &str| text.split('/').count();
    let highest = texts.iter().map(|text| count(text)).max().unwrap_or(1);
    let is_usual = |segments: &usize| texts.iter().filter(|text| count(text) >= *segments).count() * 2 >= texts.len();
    let segments = (1..=highest).rev().find(is_usual).unwrap_or(1);
    let at = |index: usize| {
        let texts = texts.iter().filter_map(move |text| text.split('/').nth(index));
        texts.filter(|text| !text.is_empty()).collect::<BTreeSet<_>>()
    };
    let is_word = |texts: &BTreeSet<&str>| texts.iter().all(|text| has_word(PATH_WORDS, &normalized(text)));
    let follows =
        |index: usize| index > 0 && at(index - 1).iter().all(|text| has_word(BEFORE_DEVICE, &normalized(text)));
    let number =
        |index: usize| at(index).iter().any(|text| text.contains(|it: char| it.is_ascii_digit())).then_some(index);
    let rank = |index: &usize| (!is_word(&at(*index)), at(*index).len(), follows(*index), number(*index));
    let index = (0..segments).rev().max_by_key(rank).filter(|_| segments > 1)?;
    let with: BTreeSet<_> = texts.iter().filter(|text| count(text) > index).collect();
    let alike: BTreeSet<_> = with.iter().map(|text| (count(text), text.split('/').nth(index))).collect();
    Some(Segment { index, is_shared: alike.len() < with.len() })
}
