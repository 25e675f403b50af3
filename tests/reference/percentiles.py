"""Percentiles, to the class of doubles that share sign, exponent and the first 7 bits of the fraction."""

import struct
import sys
from math import ceil, copysign

LOWER_BITS = 52 - 7  # of the fraction: those that do not tell classes apart
MAX_CLASSES = 32_768


def percentile(values, percentage):
    number = max(1, ceil(percentage * len(values) / 100))
    middle = sorted(_bounded([_middle_of_class(value) for value in values]))[number - 1]
    return min(max(middle, min(values)), max(values))


def _bounded(middles: list[float]) -> list[float]:
    largest = _middle_of_class(sys.float_info.max)
    ranked = sorted(set(middles) - {0, largest, -largest}, key=lambda middle: (abs(_class_bits(middle) - _class_bits(1)), middle))
    moved = {middle: 0.0 if abs(middle) < 1 else copysign(largest, middle) for middle in ranked[MAX_CLASSES:]}
    return [moved.get(middle, middle) for middle in middles]


def _class_bits(value: float) -> int:
    return struct.unpack(">Q", struct.pack(">d", abs(value)))[0] >> LOWER_BITS


def _middle_of_class(value):
    class_bits = _class_bits(value)
    if class_bits == 0:
        return 0.0
    (middle,) = struct.unpack(">d", struct.pack(">Q", class_bits << LOWER_BITS | 1 << (LOWER_BITS - 1)))
    return middle if value > 0 else -middle
