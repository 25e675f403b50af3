"""[input] and its tables."""

from dataclasses import dataclass

from instants import from_iso
from tables import checked_pointer, is_unique

DEFAULT_POINTERS = {"json": ("/device_id", "/ts"), "influx": ("/tags/device_id", "/timestamp"), "senml": (None, None)}
DEFAULT_UNITS = {"json": "auto", "influx": "ns"}


@dataclass
class Source:
    """A place in a record."""
    place: str  # body, document, key, header, record
    pointer: str | None
    header: str | None


@dataclass
class DeviceRule:
    source: Source
    pointers: list | None  # in place of the source's pointer
    encoding: str
    segment: int | None


@dataclass
class TimeRule:
    source: Source
    unit: str | None
    zone: str | None
    implausible_takes_record_time: bool
    absent_takes_record_time: bool
    shift_ms: int


@dataclass
class ValueRule:
    missing: list
    missing_text: list
    booleans: bool
    numeric_strings: bool
    name: str | None = None
    pointer: str | None = None
    name_pointer: str | None = None
    members: bool = False
    senml_metric: str | None = None
    scale: float = 1.0
    offset: float = 0.0
    since: float = float("-inf")  # only windows that begin later count it


@dataclass
class Choice:
    """[[input.keep]] or [[input.drop]]."""
    source: Source
    equals: list


@dataclass
class Label:
    name: str
    source: Source | None
    column: str | None


@dataclass
class Input:
    format: str
    documents: str
    decode: str | None
    decode_base64: bool
    records: str | None
    records_object: bool
    device: DeviceRule
    time: TimeRule
    values: list
    other_values: ValueRule  # for readings that no [[input.value]] names
    keep: list
    drop: list
    labels: list
    senml_split: str
    max_future_ms: int | None
    max_past_ms: int | None
    min_time_ms: int
    max_name_bytes: int
    max_readings: int
    max_series: int
    alarm_retention_ms: int | None
    dedup_by: str  # none, id, header, reading
    dedup_source: str | None
    dedup_keep_ms: int


def read(table):
    if not table.take("topic"):
        table.refuse("topic is required")
    table.duration("max_outage", "off", may_be_off=True)  # it only decides which facts the active records
    format_name = table.take("format", "json", ["json", "senml", "influx"])
    defaults = {
        "missing": table.take("missing", []),
        "missing_text": table.take("missing_text", []),
        "booleans": table.take("booleans", False),
        "numeric_strings": table.take("numeric_strings", True),
    }
    settings = {
        "format": format_name,
        **_documents(table, is_json=format_name == "json"),
        "device": _device(table.table("device"), format_name),
        "time": _time(table.table("time"), format_name),
        "values": _values(table, format_name, defaults),
        "other_values": ValueRule(**defaults),
        "keep": [_choice(choice, format_name) for choice in table.tables("keep")],
        "drop": [_choice(choice, format_name) for choice in table.tables("drop")],
        "labels": _labels(table, format_name),
        "senml_split": _senml_split(table.table("senml")) if format_name == "senml" else "base",
        **_limits(table.table("limits")),
        "alarm_retention_ms": table.duration("alarm_retention", None),
        **_dedup(table.table("dedup")),
    }
    table.finish()
    return Input(**settings)


def _documents(table, is_json):
    if not is_json:
        return {"documents": "one", "decode": None, "decode_base64": False, "records": None, "records_object": False}
    return {
        "documents": table.take("documents", "one", ["one", "many"]),
        "decode": table.pointer("decode"),
        "decode_base64": table.take("decode_base64", False),
        "records": table.pointer("records"),
        "records_object": table.take("records_object", False),
    }


def _source(table, format_name, default_pointer=None, may_be_record=False):
    """The pointer, if the place needs one, is `default_pointer` or must be there."""
    place, _, header = table.take("from", "body").partition(":")
    places = ["body", "key", "header"] + ["document"] * (format_name == "json") + ["record"] * may_be_record
    if place not in places or (place == "header") != bool(header):
        table.refuse(f"from: unknown place {place!r}")
    pointer = None
    if place in ("body", "document"):
        pointer = table.pointer("pointer", default_pointer)
        if pointer is None:
            table.refuse("pointer is required")
    return Source(place, pointer, header or None)


def _device_or_time_source(table, format_name, default_pointer, may_be_record):
    if format_name == "senml" and table.content.get("from", "body") == "body":
        table.take("from")
        return Source("body", None, None)  # where SenML has it
    return _source(table, format_name, default_pointer, may_be_record)


def _device(table, format_name):
    pointers = None
    if "pointers" in table.content and "pointer" not in table.content and format_name != "senml":
        pointers = [checked_pointer(pointer) for pointer in table.take("pointers")]
    source = _device_or_time_source(table, format_name, DEFAULT_POINTERS[format_name][0], may_be_record=False)
    is_text = source.place in ("key", "header")
    if pointers is not None and (is_text or not pointers):
        table.refuse("pointers: at least one, for body and document")
    device = DeviceRule(
        source=source,
        pointers=pointers,
        encoding=table.take("encoding", "text", ["text", "json", "amqp"]) if is_text else "text",
        segment=table.take("segment"),
    )
    table.finish()
    return device


def _time(table, format_name):
    is_senml = format_name == "senml"
    time = TimeRule(
        source=_device_or_time_source(table, format_name, DEFAULT_POINTERS[format_name][1], may_be_record=True),
        unit=None if is_senml else table.take("unit", DEFAULT_UNITS[format_name], ["s", "ms", "us", "ns", "auto"]),
        zone=None if is_senml else table.zone("zone"),
        implausible_takes_record_time=table.take("on_implausible", "reject", ["reject", "record_time"]) != "reject",
        absent_takes_record_time=table.take("on_absent", "reject", ["reject", "record_time"]) != "reject",
        shift_ms=table.signed_duration("shift"),
    )
    if is_senml and time.source.place not in ("body", "record"):
        table.refuse("from: senml has its times in the body")
    table.finish()
    return time


def _values(table, format_name, defaults):
    rules = [_value(value, format_name, defaults) for value in table.tables("value")]
    if not is_unique([rule.name for rule in rules if not rule.members]):
        table.refuse("[[input.value]] names must be unique")
    if format_name == "json" and not rules:
        rules = [ValueRule(**defaults, name="value", pointer="/value")]
    return rules


def _value(table, format_name, defaults):
    rule = ValueRule(**{key: table.take(key, default) for key, default in defaults.items()})
    rule.scale, rule.offset = table.number("scale", 1.0), table.number("offset", 0.0)
    if format_name == "json":
        rule.members = table.take("members", False)
    if not rule.members:
        rule.name = table.take("name") or table.refuse("name is required")
    if format_name == "json" and not rule.members:
        rule.name_pointer = table.pointer("name_pointer")
    if format_name == "senml":
        rule.senml_metric = table.take("metric", rule.name)
    else:
        rule.pointer = table.pointer("pointer")
        if rule.pointer is None:
            table.refuse("pointer is required")
    table.finish()
    return rule


def _choice(table, format_name):
    choice = Choice(_source(table, format_name), table.required("equals"))
    table.finish()
    return choice


def _labels(table, format_name):
    labels = []
    for label in table.tables("label"):
        column = label.take("column")
        labels.append(Label(label.take("name") or label.refuse("name is required"), None if column else _source(label, format_name), column))
        label.finish()
    if not is_unique([label.name for label in labels]):
        table.refuse("[[input.label]] names must be unique")
    return labels


def _senml_split(table):
    split = table.take("split", "base")
    table.finish()
    return split


def _limits(table):
    settings = {
        "max_future_ms": table.duration("max_future", "5m", may_be_off=True, may_be_zero=True),
        "max_past_ms": table.duration("max_past", "3650d", may_be_off=True),
        "min_time_ms": from_iso(table.take("min_time", "2000-01-01T00:00:00Z"), None),
        "max_name_bytes": table.take("max_device_id", 256),
        "max_readings": table.take("max_readings_per_record", 10_000),
        "max_series": table.take("max_series", 2**32),
    }
    table.finish()
    return settings


def _dedup(table):
    by, _, source = table.take("by", "none").partition(":")
    if by not in ("none", "id", "header", "reading") or (by in ("id", "header")) != bool(source):
        table.refuse(f"by: {by!r}")
    if by == "id":
        checked_pointer(source)
    settings = {"dedup_by": by, "dedup_source": source or None, "dedup_keep_ms": table.duration("keep", "1h")}
    table.finish()
    return settings
