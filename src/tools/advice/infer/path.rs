//! Finds the metric name in a path such as the MQTT topic `plant/mixer-1/temp`.

use std::collections::BTreeSet;

use super::device::{self, Device, Segment};
use super::names;
use super::writer::{TomlWriter, quoted};

/// The segment of the device's path that names the metric.
pub(super) struct MetricSegment {
    index: usize,
    examples: String,
}

/// If the paths name both device and metric, narrows the device to its own segment and returns that of the metric.
pub(super) fn split(device: &mut Device) -> Option<MetricSegment> {
    let separator = ['/', '.', ':'].into_iter().find(|it| device.paths.iter().all(|path| path.contains(*it)))?;
    let paths: Vec<Vec<_>> = device.paths.iter().map(|path| path.split(separator).collect()).collect();
    let length = paths.first().map(Vec::len).filter(|length| paths.iter().all(|path| path.len() == *length))?;
    let at = |index: usize| paths.iter().map(|path| path[index]).collect::<BTreeSet<_>>();
    let varying: Vec<_> = (0..length).filter(|index| at(*index).len() > 1).collect();
    let is_half =
        |index, holds: fn(&str) -> bool| at(index).iter().filter(|it| holds(it)).count() * 2 >= at(index).len();
    let mut words = varying.iter().copied().filter(|index| is_half(*index, |it| !it.contains(char::is_numeric)));
    let quantity = words.clone().rfind(|index| is_half(*index, names::is_quantity));
    let index = quantity.or_else(|| words.find(|index| varying.len() > 1 && *index == length - 1))?;
    let own = match Vec::from_iter(varying.iter().filter(|other| **other != index)).as_slice() {
        [] if index == 0 => Some(1),
        [] => Some(device::segment(&[&paths[0][..index].join("/")]).map_or(0, |segment| segment.index)),
        [only] => Some(**only),
        // No single segment tells the devices apart, so the whole path must.
        _ => None,
    };
    let examples = Vec::from_iter(at(index).into_iter().take(3)).join(", ");
    (device.segment, device.separator) = (own.map(|index| Segment { index, is_shared: false }), separator);
    Some(MetricSegment { index, examples })
}

impl MetricSegment {
    pub(super) fn write(&self, writer: &mut TomlWriter, device: &Device) {
        if device.from != "body" {
            writer.set("name_from", &quoted(&device.from), "");
        }
        if let Some(pointer) = device.pointers.first() {
            writer.set("name_pointer", &quoted(pointer), "");
        }
        writer.set("name_segment", &self.index.to_string(), &format!("UNSURE: metrics such as {}", self.examples));
        if device.separator != '/' {
            writer.set("name_separator", &quoted(&device.separator.to_string()), "");
        }
    }
}
