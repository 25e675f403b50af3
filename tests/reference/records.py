"""A record, the places in it, and why it may give no reading."""

from dataclasses import dataclass, field

from json_text import ABSENT, NumberText, resolve


@dataclass
class Record:
    partition: int
    offset: int
    timestamp: int
    key: bytes | None
    value: bytes | None
    headers: list  # of (name, bytes or None)

    def header(self, name):
        return next((value for header, value in reversed(self.headers) if header == name), None)


@dataclass(frozen=True)
class Refused:
    """In place of a device, metric, time or value: why there is none. The reason "missing" is an outcome of its own."""
    reason: str
    is_listed: bool = field(default=False, compare=False)  # whether `missing` or `missing_text` has the value


class UnreadableRecord(Exception):
    """The whole record is one rejection."""

    def __init__(self, reason):
        super().__init__(reason)
        self.reason = reason


def content_at(source, record, body, document):
    """What stands at the place: bytes of a key or header, or a node of JSON; None or ABSENT if nothing does."""
    if source.place == "key":
        return record.key
    if source.place == "header":
        return record.header(source.header)
    return resolve(document if source.place == "document" else body, source.pointer)


def text_of(content):
    """The text of a string, or a number as it is written; None for anything else."""
    if isinstance(content, NumberText):
        return str(content)
    return content if isinstance(content, str) else None


def is_nothing(content):
    return content is ABSENT or content is None
