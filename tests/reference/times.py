"""When a reading was taken, and whether that can be."""

from decimals import BLANKS, is_number_text
from input_config import Input
from instants import BadTime, NoZone, from_iso, from_number, in_range
from json_text import ABSENT, NumberText
from records import Record, Refused, content_at, is_nothing


def time_of(rules, record, body, document):
    source = rules.time.source
    if source.place == "record":
        return record_time(record)
    content = content_at(source, record, body, document)
    try:
        if isinstance(content, bytes):
            content = content.decode()
        if is_nothing(content) or (isinstance(content, str) and not content.strip(BLANKS)):
            is_line_without = content is ABSENT and rules.format == "influx" and source.pointer == "/timestamp"
            takes_record_time = rules.time.absent_takes_record_time or is_line_without
            return record_time(record) if takes_record_time else Refused("no_time")
        return _time_from(content, rules, record)
    except NoZone:
        return Refused("no_zone")
    except (BadTime, UnicodeDecodeError):
        return Refused("bad_time")


def _time_from(content, rules, record):
    if isinstance(content, NumberText):
        return from_number(content, rules.time.unit)
    if not isinstance(content, str):
        raise BadTime()
    text = content.strip(BLANKS)
    if is_number_text(text):
        return from_number(text, rules.time.unit)
    earlier, later = (from_iso(text, rules.time.zone, fold) for fold in (0, 1))
    ahead_ms = later - record.timestamp
    is_ahead = 2 * ahead_ms > later - earlier or (rules.max_future_ms is not None and ahead_ms > rules.max_future_ms)
    return earlier if later <= earlier or record.timestamp < 0 or is_ahead or ahead_ms < -7 * 86_400_000 else later


def record_time(record):
    return Refused("no_time") if record.timestamp < 0 else checked_range(record.timestamp)


def checked_range(time_ms):
    try:
        return in_range(time_ms)
    except BadTime:
        return Refused("bad_time")


def plausible(rules, record, time_ms):
    """The time to count at, or why there is none."""
    time_ms = _unshifted(rules, record, time_ms)
    if isinstance(time_ms, Refused) or not rules.time.shift_ms:
        return time_ms
    time_ms = checked_range(time_ms + rules.time.shift_ms)
    return Refused("before_min_time") if isinstance(time_ms, int) and time_ms < rules.min_time_ms else time_ms


def is_replaced(rules: Input, record: Record, time_ms: int) -> bool:
    """Whether a time that is not refused counts at the record's timestamp."""
    return _implausibility(rules, record, time_ms) is not None


def _unshifted(rules: Input, record: Record, time_ms: int) -> int | Refused:
    refusal = _implausibility(rules, record, time_ms)
    if refusal is None:
        return time_ms
    if not rules.time.implausible_takes_record_time or record.timestamp < 0:
        return refusal
    time_ms = record_time(record)
    if isinstance(time_ms, Refused):
        return time_ms
    return _implausibility(rules, record, time_ms) or time_ms


def _implausibility(rules, record, time_ms):
    if time_ms < rules.min_time_ms:
        return Refused("before_min_time")
    if record.timestamp < 0 or record.timestamp < rules.min_time_ms:
        return None  # no time to compare with
    if rules.max_past_ms is not None and time_ms < record.timestamp - rules.max_past_ms:
        return Refused("before_min_time")
    if rules.max_future_ms is not None and time_ms > record.timestamp + rules.max_future_ms:
        return Refused("future")
    return None
