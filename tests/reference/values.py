"""What a reading measured."""

import struct
from fractions import Fraction

from aggregate import OVERFLOW, nearest
from decimals import BLANKS, is_non_finite_text, is_number_text, shortest, to_double
from json_text import ABSENT, NumberText
from records import Refused

LARGEST_SINGLE = float.fromhex("0x1.fffffep+127")  # 3.4028235e38


def value_from(content, rule, base=0.0):
    """The value that a JSON node gives; `base` is added to numbers (senml)."""
    value = _unscaled(content, rule, base)
    if isinstance(value, Refused) or (rule.scale, rule.offset) == (1.0, 0.0):
        return value
    return _finite(nearest(_decimal(value) * _decimal(rule.scale) + _decimal(rule.offset)))


def _decimal(value):
    return Fraction(shortest(value))


def _finite(value):
    return Refused("not_finite") if value is OVERFLOW or abs(value) == float("inf") else value


def _unscaled(content, rule, base):
    if content is ABSENT:
        return Refused("no_value")
    if content is None:
        return Refused("missing")
    if isinstance(content, bool):
        return _unless_missing(float(content), rule) if rule.booleans else Refused("not_numeric")
    if not isinstance(content, str):
        return Refused("not_numeric")
    text = content if isinstance(content, NumberText) else content.strip(BLANKS)
    if not text or (text in rule.missing_text and not isinstance(content, NumberText)):
        return Refused("missing", is_listed=bool(text))
    if isinstance(content, NumberText) or (rule.numeric_strings and is_number_text(text)):
        return _number(text, rule, base)
    return Refused("not_finite" if is_non_finite_text(text) else "not_numeric")


def _number(text, rule, base):
    value = _finite(to_double(text))
    if not isinstance(value, Refused):
        value = _unless_missing(value, rule)
    return value if isinstance(value, Refused) else _finite(value + base + 0.0)


def _unless_missing(value, rule):
    is_listed = any(value == float(sentinel) for sentinel in rule.missing)
    return Refused("missing", is_listed) if is_listed or _nearest_single(abs(value)) == LARGEST_SINGLE else value


def _nearest_single(value):
    """The nearest 32-bit float; infinite when it is beyond them."""
    try:
        return struct.unpack("<f", struct.pack("<f", value))[0]
    except OverflowError:
        return float("inf")
