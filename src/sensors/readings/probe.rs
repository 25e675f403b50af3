//! Finds the device and the event time of a record, for tools that replay records.

use crate::mapping::evidence::Evidence;
use crate::{Input, InputRecord, Reader};

#[derive(Debug, Default)]
pub struct Probe(Reader);

impl Probe {
    /// The first device and the first event time in milliseconds, even if their readings are rejected.
    pub fn read(&mut self, input: &Input, record: &InputRecord<'_>) -> (Option<String>, Option<i64>) {
        let (mut device, mut time_ms) = (None, None);
        self.0.read(input, record, |candidate| {
            if let Evidence::Body(body) = candidate.evidence {
                device = device.take().or_else(|| body.device.ok().map(str::to_owned));
                time_ms = time_ms.or_else(|| body.time_ms.or_else(|_| body.sources.raw_time()).ok());
            }
        });
        (device, time_ms)
    }
}
