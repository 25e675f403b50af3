//! Decodes a record without aggregating it, to find the devices and the faults of a dead letter.

use crate::mapping::evidence::Evidence;
use crate::{Input, InputRecord, Reader};

/// What could be read of one value of a record.
#[derive(Clone, Debug)]
pub struct InspectedValue {
    /// The position in the record, or `None` if the whole record is invalid.
    pub body: Option<u32>,
    pub device: Option<String>,
    pub metric: Option<String>,
    /// The label of the outcome and its explanation, if the value is not a valid reading.
    pub fault: Option<(&'static str, String)>,
}

impl Reader {
    /// Lists the values of a record, valid or not, in order.
    pub fn inspect(&mut self, input: &Input, record: &InputRecord<'_>) -> Vec<InspectedValue> {
        let mut values = Vec::new();
        self.read(input, record, |candidate| {
            let device = if let Evidence::Body(body) = candidate.evidence { body.device.ok() } else { None };
            values.push(InspectedValue {
                body: candidate.body,
                device: device.map(str::to_owned),
                metric: candidate.metric.map(str::to_owned),
                fault: candidate.reading.err().map(|outcome| outcome.label()).zip(candidate.why_no_reading()),
            });
        });
        values
    }
}
