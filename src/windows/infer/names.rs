//! What the names of places tell: which numbers are about the message or the radio link, and where measurements stand.

use super::field::{Field, has, plain, position, tokens};

/// Why the numbers at a place are no measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Aside {
    Radio,
    Message,
    Time,
    Position,
    /// Nothing speaks for a measurement, and others are better.
    Beside,
}

impl Aside {
    /// For people: what these numbers are.
    pub(super) fn what(self) -> &'static str {
        match self {
            Aside::Radio => "data of the radio link",
            Aside::Message => "ids, counters, versions and settings",
            Aside::Time => "times",
            Aside::Position => "positions that do not change",
            Aside::Beside => "UNSURE: numbers beside the object with the measurements",
        }
    }
}

/// Objects that hold what gateways heard.
const RADIO_OBJECTS: &str = "rxinfo txinfo rxmetadata txmetadata gateways gateway hotspots wifi lora radio";
/// Objects about the message, its schema, or what was and should be.
const MESSAGE_OBJECTS: &str = "\
    schema metadata meta settings config configuration context headers tags labels deviceinfo enddeviceids \
    networkids versionids correlationids systemproperties messageproperties enrichments update source transaction \
    desired delta previous before oldstate locations forecast metadataversion statuscode identifiers peercert";
/// Objects of another time or of nobody: no device is named there.
const FOREIGN_OBJECTS: &str = "previous before oldstate desired schema";
/// What has ids and is no device.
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
/// Objects that hold what a device measured, and nothing else.
const DECODED_OBJECTS: &str = "object objectjson decodedpayload payloadfields decoded telemetry reported after";
/// Objects that often do.
const PAYLOAD_OBJECTS: &str = "\
    payload data params body fields values value measurements measures measurement readings reading sensordata \
    sensors metrics attributes state properties message msg content d variables";
/// Parts of the names of what is measured.
const QUANTITIES: &str = "\
    temp hum press batt volt vbat batv current power energy watt lux illum light co2 voc pm25 pm10 pm1 speed level \
    flow rain wind moist weight dist vibr accel angle ppm dew gas smoke soc rpm torque celsius consumption volume co \
    ph uv tvoc";
/// Names of single values that do not say what was measured.
const VALUE_NAMES: &str = "\
    value v val reading result data measurement doublevalue integervalue floatvalue intvalue longvalue numericvalue \
    numbervalue valuenumber measuredvalue sensorvalue";
/// Names of texts that say what was measured.
const METRIC_NAMES: &str = "\
    metric metricname measurement measurementname measurementtype quantity parameter parametername param \
    observedproperty variable sensortype propertyname name displayname field tagname measure signal";
/// The same, if there are at least two of them.
const MAYBE_METRIC_NAMES: &str = "\
    type kind key code tag label event n property propertyid sensor sensorname sensorid channel channelname datapoint \
    resource id";
/// After the ranks of all names that are sure.
const MAYBE_RANK: usize = 100;
const MEGA: f64 = 1e6;

/// Whether that is a name of an id: `gatewayId`, `gateway_id`, `devEUI`; not `humid`.
pub(super) fn is_id(written: &str) -> bool {
    let name = plain(written);
    let ends = ["_id", "-id", ".id", "Id", "ID", "_ids", "Uuid", "_uuid", "UUID", "Guid"];
    ["id", "uid", "uuid", "guid"].contains(&name.as_str())
        || ends.iter().any(|end| written.ends_with(end))
        || ["eui", "addr", "address"].iter().any(|end| name.ends_with(end))
}

/// Whether an id is of something else than a device: `tenantId`.
pub(super) fn is_foreign_id(written: &str) -> bool {
    let name = plain(written);
    has(FOREIGN_IDS, name.trim_end_matches("id").trim_end_matches("uu").trim_end_matches("gu"))
}

/// What speaks against measurements there. The pointer leads from the document, through an array of bodies too.
pub(super) fn aside(pointer: &str, field: &Field) -> Option<Aside> {
    let tokens = tokens(pointer);
    let (last, objects) = tokens.split_last()?;
    let name = plain(last);
    let is_in = |names: &str| objects.iter().any(|object| has(names, &plain(object)));
    let is_radio_name = has(RADIO_NAMES, &name) || ["rssi", "wifi"].iter().any(|part| name.contains(part));
    if is_in(RADIO_OBJECTS) || is_radio_name || is_radio_frequency(&name, field) {
        return Some(Aside::Radio);
    }
    let is_message_name =
        has(MESSAGE_NAMES, &name) || ["version", "code", "type"].iter().any(|end| name.ends_with(end));
    let is_described = objects.iter().any(|object| plain(object).ends_with("metadata"));
    (is_in(MESSAGE_OBJECTS) || is_described || is_message_name || is_id(last)).then_some(Aside::Message)
}

/// Mains have 50 or 60 Hz, drives up to some hundred; radios say their frequency in Hz or MHz.
fn is_radio_frequency(name: &str, field: &Field) -> bool {
    let is_band = |number: f64| {
        number >= 100.0 * MEGA
            || [433.0..=435.0, 470.0..=510.0, 863.0..=928.0].iter().any(|band| band.contains(&number))
    };
    name.starts_with("freq") && !field.numbers.is_empty() && field.numbers.iter().all(|number| is_band(*number))
}

/// Whether a place is within the data of the radio link or about the message.
pub(super) fn is_about_message(pointer: &str) -> bool {
    let tokens = tokens(pointer);
    let mut objects = tokens.iter().rev().skip(1).map(|object| plain(object));
    objects.any(|object| has(RADIO_OBJECTS, &object) || has(MESSAGE_OBJECTS, &object))
}

/// Whether no device of this message is named there.
pub(super) fn is_foreign(pointer: &str) -> bool {
    let tokens = tokens(pointer);
    let mut objects = tokens.iter().rev().skip(1).map(|object| plain(object));
    objects.any(|object| has(RADIO_OBJECTS, &object) || has(FOREIGN_OBJECTS, &object))
}

/// How much the objects around a place speak for measurements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Within {
    Nothing,
    Payload,
    Decoded,
}

pub(super) fn within(pointer: &str) -> Within {
    let tokens = tokens(pointer);
    let objects = || tokens.iter().rev().skip(1).map(|object| plain(object));
    if objects().any(|object| has(DECODED_OBJECTS, &object) || object.contains("decoded")) {
        Within::Decoded
    } else if objects().any(|object| has(PAYLOAD_OBJECTS, &object) || object.contains("payload")) {
        Within::Payload
    } else {
        Within::Nothing
    }
}

pub(super) fn is_quantity(name: &str) -> bool {
    let name = plain(name);
    let is_part = |quantity: &str| if quantity.len() > 2 { name.contains(quantity) } else { name == quantity };
    QUANTITIES.split_whitespace().any(is_part)
}

/// Whether an object of that name says nothing about what is in it.
pub(super) fn is_container(name: &str) -> bool {
    let name = plain(name);
    has(PAYLOAD_OBJECTS, &name) || has(DECODED_OBJECTS, &name) || name.contains("payload")
}

/// Whether a value of that name needs another name.
pub(super) fn is_value_name(name: &str) -> bool {
    has(VALUE_NAMES, &plain(name))
}

/// Texts that devices and gateways write when there is no value.
pub(super) fn is_no_value(text: &str) -> bool {
    has("unavailable unknown nan null none na nodata error", &plain(text))
}

/// The place among the names of metrics, if texts there say what was measured. The less the better.
pub(super) fn metric_rank(name: &str, different: usize) -> Option<usize> {
    let name = plain(name);
    let maybe = || position(MAYBE_METRIC_NAMES, &name).filter(|_| different > 1);
    position(METRIC_NAMES, &name).or_else(|| maybe().map(|rank| rank + MAYBE_RANK))
}
