"""Percentiles, to the narrowest classes of doubles that keep a budget."""

import struct
import sys
from math import ceil, copysign

LOWER_BITS = 52 - 7  # of the fraction: the most that do not tell classes apart
BUDGET = 256
MAX_CLASSES = 32_768


def percentile(values, percentage):
    number = max(1, ceil(percentage * len(values) / 100))
    fitting = (bits for bits in range(LOWER_BITS) if len({(value < 0, _class_bits(value, bits)) for value in values}) <= BUDGET)
    lower_bits = next(fitting, LOWER_BITS)
    middle = sorted(_bounded([_middle_of_class(value, lower_bits) for value in values]))[number - 1]
    return min(max(middle, min(values)), max(values))


def _bounded(middles: list[float]) -> list[float]:
    largest = _middle_of_class(sys.float_info.max)
    ranked = sorted(set(middles) - {0, largest, -largest}, key=lambda middle: (abs(_class_bits(middle) - _class_bits(1)), middle))
    moved = {middle: 0.0 if abs(middle) < 1 else copysign(largest, middle) for middle in ranked[MAX_CLASSES:]}
    return [moved.get(middle, middle) for middle in middles]


def _class_bits(value: float, lower_bits: int = LOWER_BITS) -> int:
    return struct.unpack(">Q", struct.pack(">d", abs(value)))[0] >> lower_bits


def _middle_of_class(value, lower_bits=LOWER_BITS):
    class_bits = _class_bits(value, lower_bits)
    if class_bits == 0:
        return 0.0
    (middle,) = struct.unpack(">d", struct.pack(">Q", class_bits << lower_bits | (1 << lower_bits) // 2))
    return middle if value > 0 else -middle
