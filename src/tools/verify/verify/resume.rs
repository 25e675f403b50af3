//! Finds where the outputs and alarm events of a resumed run begin.

use hotspare_kafka::Message;
use hotspare_machine::changelog::Receipt;
use hotspare_replica::receipt_hash;
use hotspare_types::Offset;

use super::VerifyError;
use super::reader::RangeReader;

/// The offset after the records that the commit with the receipt `start` had published. `None` if the topic no longer has them.
/// Timestamps have to serve then.
pub(super) fn first_offset(
    reader: &RangeReader<'_>,
    start: Option<&Receipt>,
    newest: Option<&Receipt>,
) -> Result<Option<Offset>, VerifyError> {
    let Some((start, newest)) = start.zip(newest) else { return Ok(None) };
    let (first, end) = reader.bounds()?;
    let is_replaced = !start.topic_id.is_empty() && start.topic_id != newest.topic_id;
    if is_replaced || !(first..=end.min(newest.from)).contains(&start.from) {
        return Ok(None);
    }
    if start.records == 0 {
        return Ok(Some(start.from));
    }
    let mut count = 0;
    let mut found = None;
    // The empty error ends the read.
    let result = reader.try_read::<Option<VerifyError>>(start.from, end, |record| {
        count += 1;
        if count < start.records {
            return Ok(());
        }
        let message = Message { topic: reader.topic, key: record.key, value: record.value, headers: &[] };
        found = (receipt_hash(&message) == start.last_hash).then_some(Offset(record.offset.0 + 1));
        Err(None)
    });
    result.err().flatten().map_or(Ok(found), Err)
}
