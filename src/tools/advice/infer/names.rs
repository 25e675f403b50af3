//! Name heuristics that separate measurements from message and radio metadata.

use super::field::{Field, has_word, normalized, position, tokens};

/// Why a numeric field is not treated as a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Exclusion {
    Radio,
    Message,
    Time,
    Position,
    /// The field is outside the object that holds the likely measurements.
    OutsidePayload,
}

impl Exclusion {
    pub(super) fn description(self) -> &'static str {
        match self {
            Exclusion::Radio => "radio link data",
            Exclusion::Message => "ids, counters, versions and settings",
            Exclusion::Time => "times",
            Exclusion::Position => "positions that do not change",
            Exclusion::OutsidePayload => "UNSURE: numbers outside the object with the measurements",
        }
    }
}

/// Objects with reception data from gateways.
const RADIO_OBJECTS: &str = "rxinfo txinfo rxmetadata txmetadata gateways gateway hotspots wifi lora radio";
/// Objects with message metadata, schemas, or previous and desired state.
const MESSAGE_OBJECTS: &str = "\
    schema metadata meta settings config configuration context headers tags labels deviceinfo enddeviceids \
    networkids versionids correlationids systemproperties messageproperties enrichments update source transaction \
    desired delta previous before oldstate locations forecast metadataversion statuscode identifiers peercert";
/// Names of JSON objects whose fields never identify the device of the current reading.
const FOREIGN_OBJECTS: &str = "previous before oldstate desired schema";
/// Entities other than devices that have ids.
const FOREIGN_IDS: &str = "\
    application app tenant organization org customer account user owner operator message msg session correlation \
    request trace event rule template profile schema model manufacturer product brand network net cluster transaction \
    tx parent subscription batch order job uplink downlink frame log page group location site plant zone deduplication \
    join dev property metric context ss bss";
const RADIO_NAMES: &str = "\
    snr lorasnr lsnr esp lqi linkquality linkqualityindicator signalstrength signalquality spreadingfactor sf \
    bandwidth bw bitrate datarate dr coderate codingrate consumedairtime airtime frequencyoffset freqoffset rfchain \
    tmst freq1 freq2 rsrp rsrq sinr cellid lac mcc mnc tac earfcn csq txpower wifisignal wifistrength channelindex";
const MESSAGE_NAMES: &str = "\
    qos retain dup mid seq seqno seqnr seqnum seqnumber sequence sequenceno sequencenumber packetno packetcounter \
    msgcount msgcounter messagecount messagecounter fcnt fcntup fcntdown framecount framecounter fport port schema \
    firmware fw hw protocol revision offset partition broker crc checksum ttl channel index idx errorcode errcode \
    err code type flags priority class status statuscode mqttcount linkcount heap loadavg sleep uptimesec interval \
    timezone tz tzoffset utcoffset offsetinnanos supportedfeatures bytes quality q qc lsn txid";
/// Names of JSON objects that hold only measurements.
const DECODED_OBJECTS: &str = "object objectjson decodedpayload payloadfields decoded telemetry reported after";
/// Names of JSON objects that often hold measurements.
const PAYLOAD_OBJECTS: &str = "\
    payload data params body fields values value measurements measures measurement readings reading sensordata \
    sensors metrics attributes state properties message msg content d variables";
/// Substrings of the names of physical quantities.
const QUANTITIES: &str = "\
    temp hum press batt volt vbat batv current power energy watt lux illum light co2 voc pm25 pm10 pm1 speed level \
    flow rain wind moist weight dist vibr accel angle ppm dew gas smoke soc rpm torque celsius consumption volume co \
    ph uv tvoc";
/// Generic value names that do not identify the metric.
const VALUE_NAMES: &str = "\
    value v val reading result data measurement doublevalue integervalue floatvalue intvalue longvalue numericvalue \
    numbervalue valuenumber measuredvalue sensorvalue values samples payload";
/// Names of fields whose value is a metric name.
const METRIC_NAMES: &str = "\
    metric metricname valuetype valuename measurement measurementname measurementtype quantity parameter parametername param \
    observedproperty variable sensortype propertyname name displayname field tagname measure signal";
/// Names of fields whose value is a metric name only if the field has at least two distinct values.
const MAYBE_METRIC_NAMES: &str = "\
    type kind key code tag label event n property propertyid sensor sensorname sensorid channel channelname datapoint \
    resource id";
/// Ranks `MAYBE_METRIC_NAMES` after all `METRIC_NAMES`.
const MAYBE_RANK: usize = 100;
const MEGA: f64 = 1e6;

/// Whether the field name denotes an id: `gatewayId`, `gateway_id` or `devEUI`, but not `humid`.
pub(super) fn is_id(written: &str) -> bool {
    let name = normalized(written);
    let ends = ["_id", "-id", ".id", "Id", "ID", "_ids", "Uuid", "_uuid", "UUID", "Guid"];
    ["id", "uid", "uuid", "guid"].contains(&name.as_str())
        || ends.iter().any(|end| written.ends_with(end))
        || ["eui", "addr", "address"].iter().any(|end| name.ends_with(end))
}

/// Whether the id belongs to something other than a device, such as `tenantId`.
pub(super) fn is_foreign_id(written: &str) -> bool {
    let name = normalized(written);
    has_word(FOREIGN_IDS, name.trim_end_matches("id").trim_end_matches("uu").trim_end_matches("gu"))
}

/// Why the field is probably not a measurement. The pointer is relative to the document.
pub(super) fn exclusion(pointer: &str, field: &Field) -> Option<Exclusion> {
    let tokens = tokens(pointer);
    let (last, objects) = tokens.split_last()?;
    let name = normalized(last);
    let is_in = |names: &str| objects.iter().any(|object| has_word(names, &normalized(object)));
    let is_radio_name = has_word(RADIO_NAMES, &name) || ["rssi", "wifi"].iter().any(|part| name.contains(part));
    if is_in(RADIO_OBJECTS) || is_radio_name || is_radio_frequency(&name, field) {
        return Some(Exclusion::Radio);
    }
    let is_message_name =
        has_word(MESSAGE_NAMES, &name) || ["version", "code", "type"].iter().any(|end| name.ends_with(end));
    let is_described = objects.iter().any(|object| normalized(object).ends_with("metadata"));
    (is_in(MESSAGE_OBJECTS) || is_described || is_message_name || is_id(last)).then_some(Exclusion::Message)
}

/// Detects radio bands in Hz or MHz. Mains and drive frequencies, up to a few hundred Hz, are measurements.
fn is_radio_frequency(name: &str, field: &Field) -> bool {
    let is_band = |number: f64| {
        number >= 100.0 * MEGA
            || [433.0..=435.0, 470.0..=510.0, 863.0..=928.0].iter().any(|band| band.contains(&number))
    };
    name.starts_with("freq") && !field.numbers.is_empty() && field.numbers.iter().all(|number| is_band(*number))
}

/// Whether the field is inside radio or message metadata.
pub(super) fn is_about_message(pointer: &str) -> bool {
    let tokens = tokens(pointer);
    let mut objects = tokens.iter().rev().skip(1).map(|object| normalized(object));
    objects.any(|object| has_word(RADIO_OBJECTS, &object) || has_word(MESSAGE_OBJECTS, &object))
}

/// Whether the field is inside an object that cannot identify the device.
pub(super) fn is_foreign(pointer: &str) -> bool {
    let tokens = tokens(pointer);
    let mut objects = tokens.iter().rev().skip(1).map(|object| normalized(object));
    objects.any(|object| has_word(RADIO_OBJECTS, &object) || has_word(FOREIGN_OBJECTS, &object))
}

/// The kind of object around a field, ordered by how strongly it suggests a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Container {
    Nothing,
    Payload,
    Decoded,
}

pub(super) fn container(pointer: &str) -> Container {
    let tokens = tokens(pointer);
    let objects = || tokens.iter().rev().skip(1).map(|object| normalized(object));
    if objects().any(|object| has_word(DECODED_OBJECTS, &object) || object.contains("decoded")) {
        Container::Decoded
    } else if objects().any(|object| has_word(PAYLOAD_OBJECTS, &object) || object.contains("payload")) {
        Container::Payload
    } else {
        Container::Nothing
    }
}

pub(super) fn is_quantity(name: &str) -> bool {
    let name = normalized(name);
    let is_part = |quantity: &str| if quantity.len() > 2 { name.contains(quantity) } else { name == quantity };
    QUANTITIES.split_whitespace().any(is_part)
}

/// Whether the name is a generic wrapper such as `payload`.
pub(super) fn is_container(name: &str) -> bool {
    let name = normalized(name);
    has_word(PAYLOAD_OBJECTS, &name) || has_word(DECODED_OBJECTS, &name) || name.contains("payload")
}

/// Whether the name is too generic for a metric, such as `value`.
pub(super) fn is_value_name(name: &str) -> bool {
    has_word(VALUE_NAMES, &normalized(name))
}

/// Whether devices use this string to mean "no value".
pub(super) fn is_missing_marker(text: &str) -> bool {
    has_word("unavailable unknown nan null none na nodata error", &normalized(text))
}

/// Ranks a field as the source of metric names. A lower rank means higher confidence.
pub(super) fn metric_rank(name: &str, distinct: usize) -> Option<usize> {
    let name = normalized(name);
    let maybe = || position(MAYBE_METRIC_NAMES, &name).filter(|_| distinct > 1);
    position(METRIC_NAMES, &name).or_else(|| maybe().map(|rank| rank + MAYBE_RANK))
}
