//! The entries of the series and devices that alarms watch.

use std::sync::Arc;

use hotspare_machine::changelog::COUNTER_MAX;
use hotspare_readings::scan::short_text;
use hotspare_types::bytes::{Reader, write_bytes, write_f64, write_signed, write_varint};

use super::{ChangelogError, EXTENDED_VERSION, VERSION, kind, strip_version};
use crate::aggregates::Point;
use crate::alarms::{
    Alarm, Behind, Disorder, Exclusion, Expired, Followed, Gap, Held, Kind, Latest, Mark, Pace, Raised, Selection,
    Signs, Subject, SubjectKey,
};

/// Event times are far closer to 1970, so sums with durations cannot overflow.
const TIME_MAX_MS: u64 = 1 << 60;

/// From format level 7 on, these tags announce further fields. They precede an option, whose own tags are 0 and 1.
const HEARD: u8 = 2;
const RAISED_LABELS: u8 = 3;
const CLEARING: u8 = 4;
/// From format level 8 on.
const DEAD: u8 = 5;
const SIGNS: u8 = 6;
const SETTINGS_CHANGES: u8 = 7;
const ROW: u8 = 8;
/// From format level 9 on.
const RAISED_CELLS: u8 = 9;
const CLEARING_CHANGE: u8 = 10;
const LATEST: u8 = 11;
const PACE: u8 = 12;
const RAISED_LATEST: u8 = 13;
/// From format level 10 on.
const EXPIRED: u8 = 14;
const WINDOW_RAISES: u8 = 15;

/// Writes the kind, the device and, for a series, the metric.
pub(super) fn write_key(out: &mut Vec<u8>, SubjectKey { device, metric }: SubjectKey<'_>) {
    out.push(kind::SUBJECT);
    [device].into_iter().chain(metric).for_each(|name| write_bytes(out, name.as_bytes()));
}

pub(super) fn read_key(rest: &[u8]) -> Option<SubjectKey<'_>> {
    let mut reader = Reader::new(rest);
    let device = short_text(reader.bytes()?)?;
    let metric = if reader.is_at_end() { None } else { Some(short_text(reader.bytes()?)?) };
    reader.is_at_end().then_some(SubjectKey { device, metric })
}

fn write_option<T>(out: &mut Vec<u8>, content: Option<T>, write: impl FnOnce(&mut Vec<u8>, T)) {
    out.push(content.is_some().into());
    if let Some(content) = content {
        write(out, content);
    }
}

fn read_option<'a, T>(reader: &mut Reader<'a>, read: impl FnOnce(&mut Reader<'a>) -> Option<T>) -> Option<Option<T>> {
    match reader.byte()? {
        0 => Some(None),
        1 => read(reader).map(Some),
        _ => None,
    }
}

fn write_tagged<T>(out: &mut Vec<u8>, tag: u8, content: Option<T>, write: impl FnOnce(&mut Vec<u8>, T)) {
    if let Some(content) = content {
        out.push(tag);
        write(out, content);
    }
}

fn read_tagged<'a, T>(
    reader: &mut Reader<'a>,
    tag: u8,
    read: impl FnOnce(&mut Reader<'a>) -> Option<T>,
) -> Option<Option<T>> {
    if reader.clone().byte()? != tag {
        return Some(None);
    }
    reader.byte()?;
    read(reader).map(Some)
}

/// Times are written relative to `base_ms`.
fn write_reading(out: &mut Vec<u8>, Followed { time_ms, value, arrival_ms }: Followed, base_ms: i64) {
    write_signed(out, time_ms.wrapping_sub(base_ms));
    write_f64(out, value);
    write_signed(out, arrival_ms.wrapping_sub(base_ms));
}

fn read_reading(reader: &mut Reader<'_>, base_ms: i64) -> Option<Followed> {
    let time_ms = base_ms.wrapping_add(reader.signed()?);
    Some(Followed { time_ms, value: reader.double()?, arrival_ms: base_ms.wrapping_add(reader.signed()?) })
}

fn write_disorder(out: &mut Vec<u8>, disorder: &Disorder) {
    out.push(disorder.is_untimed.into());
    write_option(out, disorder.behind, |out, Behind { oldest_ms, newest_ms, anchor }| {
        write_signed(out, oldest_ms);
        write_signed(out, newest_ms);
        write_reading(out, anchor, newest_ms);
    });
    write_varint(out, disorder.repeats.len() as u64);
    for (metric, Point { time_ms, value }) in &disorder.repeats {
        write_bytes(out, metric.as_bytes());
        write_signed(out, *time_ms);
        write_f64(out, *value);
    }
}

fn read_disorder(reader: &mut Reader<'_>) -> Option<Box<Disorder>> {
    let is_untimed = reader.byte().filter(|flag| *flag <= 1)? == 1;
    let behind = read_option(reader, |reader| {
        let oldest_ms = reader.signed()?;
        let newest_ms = reader.signed()?;
        Some(Behind { oldest_ms, newest_ms, anchor: read_reading(reader, newest_ms)? })
    })?;
    let repeats = (0..reader.varint()?).map(|_| {
        Some((short_text(reader.bytes()?)?.into(), Point { time_ms: reader.signed()?, value: reader.double()? }))
    });
    Some(Box::new(Disorder { is_untimed, behind, repeats: repeats.collect::<Option<_>>()? }))
}

fn write_row(out: &mut Vec<u8>, subject: &Subject) {
    out.extend_from_slice(&subject.row_hash.to_be_bytes());
    write_varint(out, subject.exclusions().len() as u64);
    for Exclusion { rule, ended_ms } in subject.exclusions() {
        write_bytes(out, rule.as_bytes());
        write_option(out, *ended_ms, write_signed);
    }
}

fn read_row(reader: &mut Reader<'_>) -> Option<(u64, Option<Arc<[Exclusion]>>)> {
    let hash = reader.i64()?.cast_unsigned();
    let count = reader.varint()?;
    if count == 0 {
        return (hash != 0).then_some((hash, None));
    }
    let exclusions = (0..count).map(|_| {
        Some(Exclusion { rule: short_text(reader.bytes()?)?.into(), ended_ms: read_option(reader, Reader::signed)? })
    });
    let exclusions: Arc<[_]> = exclusions.collect::<Option<_>>()?;
    exclusions.is_sorted_by(|one, other| one.rule < other.rule).then_some((hash, Some(exclusions)))
}

/// Times are written relative to `base_ms`.
fn write_latest(out: &mut Vec<u8>, latest: &Latest, base_ms: i64) {
    write_varint(out, latest.values.len() as u64);
    for Held { metric, followed, disorder, passed_over } in &latest.values {
        write_bytes(out, metric.as_bytes());
        write_reading(out, *followed, base_ms);
        write_option(out, disorder.as_deref(), write_disorder);
        write_option(out, passed_over.as_deref(), |out, reading| write_reading(out, *reading, base_ms));
    }
    write_varint(out, latest.raises);
    write_varint(out, latest.gaps.len() as u64);
    for Gap { rule, metric } in &latest.gaps {
        write_bytes(out, rule.as_bytes());
        write_bytes(out, metric.as_bytes());
    }
    write_varint(out, latest.labels.len() as u64);
    for (rule, labels) in &latest.labels {
        write_bytes(out, rule.as_bytes());
        write_bytes(out, labels);
    }
}

fn read_latest(reader: &mut Reader<'_>, base_ms: i64) -> Option<Box<Latest>> {
    let values = (0..reader.varint()?).map(|_| {
        let metric = short_text(reader.bytes()?)?.into();
        Some(Held {
            metric,
            followed: read_reading(reader, base_ms)?,
            disorder: read_option(reader, read_disorder)?,
            passed_over: read_option(reader, |reader| read_reading(reader, base_ms))?.map(Box::new),
        })
    });
    let values = values.collect::<Option<_>>()?;
    let raises = reader.varint().filter(|raises| *raises <= COUNTER_MAX)?;
    let gaps = (0..reader.varint()?)
        .map(|_| Some(Gap { rule: short_text(reader.bytes()?)?.into(), metric: short_text(reader.bytes()?)?.into() }));
    let gaps = gaps.collect::<Option<_>>()?;
    let labels = (0..reader.varint()?).map(|_| Some((short_text(reader.bytes()?)?.into(), reader.bytes()?.into())));
    let latest = Latest { values, raises, gaps, labels: labels.collect::<Option<_>>()? };
    latest.values.is_sorted_by(|one, other| one.metric < other.metric).then(|| Box::new(latest))
}

fn write_expired(out: &mut Vec<u8>, Expired(all): &Expired) {
    write_varint(out, all.len() as u64);
    for Mark { rule, metric, withdrawn_ms } in all {
        write_bytes(out, rule.as_bytes());
        write_bytes(out, metric.as_bytes());
        write_signed(out, *withdrawn_ms);
    }
}

fn read_expired(reader: &mut Reader<'_>) -> Option<Box<Expired>> {
    let all = (0..reader.varint()?).map(|_| {
        let rule = short_text(reader.bytes()?)?.into();
        Some(Mark { rule, metric: short_text(reader.bytes()?)?.into(), withdrawn_ms: reader.signed()? })
    });
    let expired = Expired(all.collect::<Option<_>>()?);
    (!expired.0.is_empty() && expired.0.is_sorted_by(|one, other| one.key() < other.key())).then(|| Box::new(expired))
}

/// Version 2 begins with the subject's [`Disorder`].
pub(crate) fn write_subject(out: &mut Vec<u8>, subject: &Subject) {
    match &subject.disorder {
        None => out.push(VERSION),
        Some(disorder) => {
            out.push(EXTENDED_VERSION);
            write_disorder(out, disorder);
        }
    }
    write_signed(out, subject.active_ms);
    write_tagged(out, HEARD, subject.heard_ms, write_signed);
    if subject.is_dead {
        out.push(DEAD);
    }
    write_tagged(out, SIGNS, subject.signs.as_deref(), |out, signs| {
        write_signed(out, signs.record_ms);
        write_signed(out, signs.counted_ms);
    });
    if subject.settings_changes > 0 {
        out.push(SETTINGS_CHANGES);
        write_varint(out, subject.settings_changes.into());
    }
    if subject.row_hash != 0 || subject.exclusions.is_some() {
        out.push(ROW);
        write_row(out, subject);
    }
    write_tagged(out, LATEST, subject.latest.as_deref(), |out, latest| write_latest(out, latest, subject.active_ms));
    write_tagged(out, EXPIRED, subject.expired.as_deref(), write_expired);
    write_tagged(out, WINDOW_RAISES, Some(subject.window_raises).filter(|count| *count > 0), write_varint);
    write_option(out, subject.followed, |out, followed| write_reading(out, followed, subject.active_ms));
    write_bytes(out, &subject.labels);
    write_varint(out, subject.raises);
    for Alarm { rule, kind, since_ms, raised, pace } in &subject.alarms {
        write_bytes(out, rule.as_bytes());
        out.push(kind.code());
        write_signed(out, *since_ms);
        write_tagged(out, PACE, *pace, |out, Pace { time_ms, arrival_ms }| {
            write_signed(out, time_ms);
            write_signed(out, arrival_ms);
        });
        write_option(out, raised.as_ref(), |out, raised| {
            let Raised { time_ms, number, value, labels, cells, latest, clearing_ms, clearing_change_ms } = raised;
            write_signed(out, *time_ms);
            write_varint(out, *number);
            write_tagged(out, RAISED_LABELS, labels.as_deref().map(str::as_bytes), write_bytes);
            write_tagged(out, CLEARING, *clearing_ms, write_signed);
            write_tagged(out, RAISED_CELLS, cells.as_deref().map(str::as_bytes), write_bytes);
            write_tagged(out, CLEARING_CHANGE, *clearing_change_ms, write_signed);
            write_tagged(out, RAISED_LATEST, latest.as_deref().map(str::as_bytes), write_bytes);
            write_option(out, *value, write_f64);
        });
    }
}

fn read_text(reader: &mut Reader<'_>) -> Option<Arc<str>> {
    str::from_utf8(reader.bytes()?).ok().map(Into::into)
}

fn read_subject(reader: &mut Reader<'_>, has_disorder: bool) -> Option<Subject> {
    let disorder = if has_disorder { Some(read_disorder(reader)?) } else { None };
    let active_ms = reader.signed()?;
    let heard_ms = read_tagged(reader, HEARD, Reader::signed)?;
    let is_dead = read_tagged(reader, DEAD, |_| Some(()))?.is_some();
    let signs = read_tagged(reader, SIGNS, |reader| {
        Some(Box::new(Signs { record_ms: reader.signed()?, counted_ms: reader.signed()? }))
    })?;
    let settings_changes = read_tagged(reader, SETTINGS_CHANGES, |reader| {
        u32::try_from(reader.varint()?).ok().filter(|count| *count > 0)
    })?;
    let (row_hash, exclusions) = read_tagged(reader, ROW, read_row)?.unwrap_or_default();
    let latest = read_tagged(reader, LATEST, |reader| read_latest(reader, active_ms))?;
    let expired = read_tagged(reader, EXPIRED, read_expired)?;
    let window_raises =
        read_tagged(reader, WINDOW_RAISES, |reader| reader.varint().filter(|count| (1..=COUNTER_MAX).contains(count)))?;
    let followed = read_option(reader, |reader| read_reading(reader, active_ms))?;
    let (labels, raises) = (reader.bytes()?.into(), reader.varint().filter(|raises| *raises <= COUNTER_MAX)?);
    let mut alarms = Vec::new();
    while !reader.is_at_end() {
        let (rule, kind) = (short_text(reader.bytes()?)?.into(), Kind::from_code(reader.byte()?));
        let since_ms = reader.signed().filter(|ms| kind == Kind::Silence || ms.unsigned_abs() <= TIME_MAX_MS)?;
        let pace =
            read_tagged(reader, PACE, |reader| Some(Pace { time_ms: reader.signed()?, arrival_ms: reader.signed()? }))?;
        let raised = read_option(reader, |reader| {
            Some(Raised {
                time_ms: reader.signed()?,
                number: reader.varint()?,
                labels: read_tagged(reader, RAISED_LABELS, read_text)?,
                clearing_ms: read_tagged(reader, CLEARING, Reader::signed)?,
                cells: read_tagged(reader, RAISED_CELLS, read_text)?,
                clearing_change_ms: read_tagged(reader, CLEARING_CHANGE, Reader::signed)?,
                latest: read_tagged(reader, RAISED_LATEST, read_text)?,
                value: read_option(reader, Reader::double)?,
            })
        })?;
        alarms.reserve_exact(1);
        alarms.push(Alarm { rule, kind, since_ms, raised, pace });
    }
    alarms.is_sorted_by(|a, b| a.rule < b.rule).then_some(Subject {
        active_ms,
        heard_ms,
        is_dead,
        settings_changes: settings_changes.unwrap_or(0),
        signs,
        row_hash,
        exclusions,
        followed,
        disorder,
        latest,
        expired,
        labels,
        selection: Selection::default(),
        raises,
        window_raises: window_raises.unwrap_or(0),
        alarms,
    })
}

pub(crate) fn decode_subject(key: &[u8], value: &[u8]) -> Result<Subject, ChangelogError> {
    let subject = read_subject(&mut Reader::new(strip_version(key, value)?), value[0] == EXTENDED_VERSION);
    subject.ok_or_else(|| ChangelogError::corrupt(key, Some(value), "invalid value for the subject of an alarm"))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(subject: &Subject) -> Vec<u8> {
        let mut bytes = Vec::new();
        write_subject(&mut bytes, subject);
        bytes
    }

    fn sample() -> Subject {
        let raised = Some(Raised { time_ms: 3, number: 1, ..Raised::default() });
        Subject {
            active_ms: 10,
            heard_ms: None,
            is_dead: false,
            row_hash: 0,
            exclusions: None,
            settings_changes: 0,
            signs: None,
            followed: Some(Followed { time_ms: 9, value: 2.0, arrival_ms: 10 }),
            disorder: None,
            latest: None,
            expired: None,
            labels: b"n".as_slice().into(),
            selection: Selection::default(),
            raises: 1,
            window_raises: 0,
            alarms: vec![Alarm { rule: "a".into(), kind: Kind::Windows(1), since_ms: 2, raised, pace: None }],
        }
    }

    #[test]
    fn the_bytes_of_a_subject_stay() {
        let bytes = [1, 20, 1, 1, 0x40, 0, 0, 0, 0, 0, 0, 0, 0, 1, b'n', 1, 1, b'a', 3, 4, 1, 6, 1, 0];
        assert_eq!(encoded(&sample()), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(sample()));
        for (metric, bytes) in [(None, &[20, 1, b'd'][..]), (Some(""), &[20, 1, b'd', 0])] {
            let (key, mut written) = (SubjectKey { device: "d", metric }, Vec::new());
            write_key(&mut written, key);
            assert_eq!((&written[..], read_key(&bytes[1..])), (bytes, Some(key)));
        }
    }

    fn disordered() -> Subject {
        let anchor = Followed { time_ms: 2, value: 0.0, arrival_ms: 4 };
        let behind = Some(Behind { oldest_ms: 1, newest_ms: 3, anchor });
        let repeats = vec![("m".into(), Point { time_ms: 9, value: 0.0 })];
        Subject { disorder: Some(Box::new(Disorder { is_untimed: true, behind, repeats })), ..sample() }
    }

    #[test]
    fn the_bytes_of_version_2_stay() {
        let bytes =
            [&[2, 1, 1, 2, 6, 1][..], &[0; 8], &[2, 1, 1, b'm', 18], &[0; 8], &encoded(&sample())[1..]].concat();
        assert_eq!(encoded(&disordered()), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(disordered()));
    }

    fn tagged() -> Subject {
        let mut subject = Subject { heard_ms: Some(5), followed: None, ..sample() };
        let labels = Some("{}".into());
        subject.alarms[0].raised =
            Some(Raised { time_ms: 3, number: 1, labels, clearing_ms: Some(7), ..Raised::default() });
        subject
    }

    #[test]
    fn the_bytes_of_tagged_fields_stay() {
        let bytes = [1, 20, 2, 10, 0, 1, b'n', 1, 1, b'a', 3, 4, 1, 6, 1, 3, 2, b'{', b'}', 4, 14, 0];
        assert_eq!(encoded(&tagged()), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(tagged()));
    }

    #[test]
    fn the_bytes_of_format_level_8_stay() {
        let subject =
            Subject { is_dead: true, signs: Some(Box::new(Signs { record_ms: 11, counted_ms: 4 })), ..sample() };
        let bytes = [&[1, 20, 5, 6, 22, 8], &encoded(&sample())[2..]].concat();
        assert_eq!(encoded(&subject), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(subject));
    }

    #[test]
    fn the_bytes_of_format_level_9_stay() {
        let mut subject = sample();
        let raised = subject.alarms[0].raised.as_mut().unwrap();
        (raised.cells, raised.clearing_ms, raised.clearing_change_ms) = (Some("{}".into()), Some(7), Some(8));
        let bytes = [&encoded(&sample())[..23], &[4, 14, 9, 2, b'{', b'}', 10, 16, 0]].concat();
        assert_eq!(encoded(&subject), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(subject));
    }

    #[test]
    fn the_bytes_of_the_count_of_alarms_on_windows_stay() {
        let subject = Subject { window_raises: 3, ..sample() };
        let bytes = [&[1, 20, 15, 3], &encoded(&sample())[2..]].concat();
        assert_eq!(encoded(&subject), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(subject));
    }

    fn listed() -> Subject {
        Subject {
            row_hash: 7,
            exclusions: Some([Exclusion { rule: "off".into(), ended_ms: Some(5) }].into()),
            ..sample()
        }
    }

    #[test]
    fn the_bytes_of_a_row_and_its_exclusions_stay() {
        let bytes =
            [&[1, 20, 8, 0, 0, 0, 0, 0, 0, 0, 7, 1, 3, b'o', b'f', b'f', 1, 10], &encoded(&sample())[2..]].concat();
        assert_eq!(encoded(&listed()), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(listed()));
    }

    fn with_latest() -> Subject {
        let followed = Followed { time_ms: 9, value: 0.0, arrival_ms: 10 };
        let held = Held { metric: "v".into(), followed, disorder: None, passed_over: Some(Box::new(followed)) };
        let labels = vec![("a".into(), b"s".as_slice().into())];
        let gaps = vec![Gap { rule: "b".into(), metric: "f".into() }];
        let raised = Some(Raised { time_ms: 3, number: 1, latest: Some("{}".into()), ..Raised::default() });
        let pace = Some(Pace { time_ms: 4, arrival_ms: 5 });
        Subject {
            latest: Some(Box::new(Latest { values: [held].into_iter().collect(), raises: 1, gaps, labels })),
            followed: None,
            alarms: vec![Alarm { rule: "a".into(), kind: Kind::Latest, since_ms: 2, raised, pace }],
            ..sample()
        }
    }

    #[test]
    fn the_bytes_of_latest_values_stay() {
        let reading = [1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
        let latest =
            [&[11, 1, 1, b'v'][..], &reading, &[0, 1], &reading, &[1, 1, 1, b'b', 1, b'f', 1, 1, b'a', 1, b's']]
                .concat();
        let alarm = [1, b'a', 255, 4, 12, 8, 10, 1, 6, 1, 13, 2, b'{', b'}', 0];
        let bytes = [&[1, 20][..], &latest, &[0, 1, b'n', 1], &alarm].concat();
        assert_eq!(encoded(&with_latest()), bytes);
        assert_eq!(decode_subject(&[kind::SUBJECT], &bytes), Ok(with_latest()));
    }

    proptest! {
        #![proptest_config(hotspare_types::testing::cases(256))]
        #[test]
        fn a_changed_byte_round_trips_or_is_refused(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
            for mut bytes in [sample(), disordered(), tagged(), listed(), with_latest()].iter().map(encoded) {
                *at.get_mut(&mut bytes) = byte;
                if let Ok(subject) = decode_subject(&[kind::SUBJECT], &bytes) {
                    prop_assert_eq!(encoded(&subject), bytes);
                }
            }
        }
    }
}
