"""TOML tables whose keys are all asked for, or the configuration is refused."""

import re
from math import isfinite
from zoneinfo import ZoneInfo

from json_text import pointer_tokens

DURATION_UNITS_MS = {"ms": 1, "s": 1000, "m": 60_000, "h": 3_600_000, "d": 86_400_000}
DURATION_TERM = "([0-9]+)(ms|s|m|h|d)"


class BadConfig(Exception):
    pass


class Table:
    """A TOML table that knows which of its keys were asked for."""

    def __init__(self, name, content):
        if not isinstance(content, dict):
            raise BadConfig(f"[{name}] is no table")
        self.name = name
        self.content = dict(content)

    def take(self, key, default=None, one_of=None):
        value = self.content.pop(key, default)
        if one_of is not None and value not in one_of:
            self.refuse(f"{key}: {value!r} is none of {', '.join(map(str, one_of))}")
        return value

    def required(self, key):
        if key not in self.content:
            self.refuse(f"{key} is required")
        return self.take(key)

    def table(self, key):
        return Table(f"{self.name}.{key}".lstrip("."), self.content.pop(key, {}))

    def tables(self, key):
        """The tables of [[key]]; none if there is none."""
        return [Table(f"{self.name}.{key}".lstrip("."), content) for content in self.content.pop(key, [])]

    def duration(self, key, default, may_be_off=False, may_be_zero=False):
        text = self.take(key, default)
        if text is None or (may_be_off and text == "off"):
            return None
        if re.fullmatch(f"(?:{DURATION_TERM})+", str(text)):
            total_ms = sum(int(number) * DURATION_UNITS_MS[unit] for number, unit in re.findall(DURATION_TERM, text))
            if may_be_zero or total_ms > 0:
                return total_ms
        return self.refuse(f"{key}: {text!r} is not a duration, or none above 0")

    def signed_duration(self, key: str) -> int:
        text = self.take(key, "0s")
        length_ms = Table("", {key: text.removeprefix("-")}).duration(key, None, may_be_zero=True)
        return -length_ms if text.startswith("-") else length_ms

    def number(self, key, default=None):
        """A finite double, or the default."""
        value = self.take(key, default)
        if value is not None and (isinstance(value, bool) or not isinstance(value, (int, float)) or not isfinite(value)):
            self.refuse(f"{key}: {value!r} is no number")
        return None if value is None else float(value)

    def pointer(self, key, default=None):
        pointer = self.take(key, default)
        if pointer is not None:
            checked_pointer(pointer)
        return pointer

    def zone(self, key, default=None):
        zone = self.take(key, default)
        if zone is not None:
            try:
                ZoneInfo(zone)
            except (KeyError, ValueError) as error:
                raise BadConfig(f"[{self.name}] {key}: unknown zone {zone!r}") from error
        return zone

    def refuse(self, why):
        raise BadConfig(f"[{self.name}] {why}")

    def finish(self):
        if self.content:
            self.refuse(f"unknown or out of place: {', '.join(self.content)}")


def checked_pointer(pointer):
    try:
        pointer_tokens(pointer)
    except ValueError as error:
        raise BadConfig(str(error)) from error
    return pointer


def is_unique(names):
    return len(set(names)) == len(names)
