//! The JSON text that all rows of a table share, with slots for what differs.

use serde_json::Value;

use crate::shape::Shape;

#[derive(Clone, Copy)]
pub(super) enum Slot {
    Device,
    Time,
    /// Holds the index of the column.
    Cell(usize),
}

/// How a string that stands for a slot begins in JSON text.
const MARK: &str = "\"\\u0001slot ";

impl Slot {
    /// Stands for the slot in the document from which a template is made.
    pub(super) fn marker(self) -> Value {
        match self {
            Self::Device => "\u{1}slot device".into(),
            Self::Time => "\u{1}slot time".into(),
            Self::Cell(index) => format!("\u{1}slot {index}").into(),
        }
    }

    fn parse(name: &str) -> Option<Self> {
        match name {
            "device" => Some(Self::Device),
            "time" => Some(Self::Time),
            _ => name.parse().ok().map(Self::Cell),
        }
    }
}

pub(super) struct Template {
    /// Each slot with the text before it.
    slots: Vec<(String, Slot)>,
    end: String,
}

impl Template {
    /// A record of this shape, with markers for the device and the time, and with null values.
    pub(super) fn document(shape: &Shape) -> Value {
        let [device, time] = [Slot::Device, Slot::Time].map(|slot| slot.marker().to_string());
        let mut text = Vec::new();
        shape.write(&mut text, &device, &time, |_, text| text.extend(b"null"));
        serde_json::from_slice(&text).unwrap_or_default()
    }

    pub(super) fn of(document: &Value) -> Self {
        let text = document.to_string();
        let (mut slots, mut rest) = (Vec::new(), text.as_str());
        while let Some((before, marked)) = rest.split_once(MARK)
            && let Some((name, after)) = marked.split_once('"')
            && let Some(slot) = Slot::parse(name)
        {
            slots.push((before.to_owned(), slot));
            rest = after;
        }
        Self { slots, end: rest.to_owned() }
    }

    pub(super) fn fill<E>(&self, value: impl Fn(Slot) -> Result<Value, E>) -> Result<Vec<u8>, E> {
        let mut text = Vec::with_capacity(128);
        for (before, slot) in &self.slots {
            text.extend_from_slice(before.as_bytes());
            serde_json::to_writer(&mut text, &value(*slot)?).expect("a vector takes any value");
        }
        text.extend_from_slice(self.end.as_bytes());
        Ok(text)
    }
}
