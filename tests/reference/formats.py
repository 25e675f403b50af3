"""An output as text: a JSON object, one with a schema for Kafka Connect, or a line for InfluxDB."""

import json
import re

import json_text
from decimals import shortest

TAGS = ("device", "metric", "window")
TIMESTAMP = {"type": "int64", "name": "org.apache.kafka.connect.data.Timestamp", "version": 1}


def write(format_name, fields, labels, flags, has_fill):
    """`labels` follow the other fields, `flags` follow the labels. A line of InfluxDB is written as a JSON string."""
    if format_name == "connect":
        return _connect(fields, labels, flags, has_fill)
    if format_name == "influx":
        return json_text.write(_influx(fields, labels, flags))
    if not flags["overflow"]:
        flags = {"final": flags["final"]}
    return _object({**fields, **labels, **flags})


def _object(fields):
    return json_text.write({name: _number(value) for name, value in fields.items()})


def _number(value):
    return json_text.NumberText(shortest(value)) if isinstance(value, float) else value


def _connect(fields, labels, flags, has_fill):
    described = [_described(name, has_fill) for name in fields]
    described += [{"field": name, "type": "string", "optional": True} for name in labels]
    described += [{"field": name, "type": "boolean", "optional": False} for name in flags]
    schema = {"type": "struct", "name": "hotspare.Window", "optional": False, "fields": described}
    text = json.dumps(schema, ensure_ascii=False, separators=(",", ":"))
    return f'{{"schema":{text},"payload":{_object({**fields, **labels, **flags})}}}'


def _described(name, has_fill):
    if name in TAGS:
        return {"field": name, "type": "string", "optional": False}
    if name == "partition":
        return {"field": name, "type": "int32", "optional": False}
    if name in ("count", "covered_ms", "restarts"):
        return {"field": name, "type": "int64", "optional": False}
    if name.endswith("_ms"):
        return {"field": name, **TIMESTAMP, "optional": has_fill and name in ("first_ms", "last_ms")}
    return {"field": name, "type": "double", "optional": True}


def _influx(fields, labels, flags):
    tags = {name: fields[name] for name in TAGS if name in fields}
    tags |= {name: label for name, label in labels.items() if label is not None}
    tags["partition"] = str(fields["partition"])
    others = {name: value for name, value in fields.items() if name not in (*tags, "window_start_ms")} | flags
    written_tags = "".join(f",{_tag(name)}={_tag(text)}" for name, text in tags.items())
    written_fields = ",".join(f"{name}={_field(value)}" for name, value in others.items() if value is not None)
    return f"window{written_tags} {written_fields} {fields['window_start_ms'] * 10**6}"


def _tag(text):
    """A name or text of a tag, without what not every parser of line protocol reads back."""
    text = re.sub(r'[\x00-\x1f\x7f]|\\(?="|\Z)', "_", text)
    return "".join("\\" + char if char in ",= " else char for char in text)


def _field(value):
    if isinstance(value, bool):
        return "true" if value else "false"
    return shortest(value) if isinstance(value, float) else f"{value}i"
