"""Aggregates for which the order of the readings in time matters."""

from bisect import bisect
from collections.abc import Callable
from copy import deepcopy
from fractions import Fraction
from itertools import zip_longest
from typing import NamedTuple

from counters import Counter, Point
from output_config import CounterRule


class Booking(NamedTuple):
    time_ms: int
    is_at_end: bool  # made by a window that ends at this time
    increase: Fraction
    restarts: int


class Points:
    """The points of one definition of one series. The value of a gap is None."""

    def __init__(self, rule: CounterRule | None, ends_left_out: Callable[[int, int], bool]) -> None:
        self.rule = rule
        self.ends_left_out = ends_left_out  # whether a window that holds the first time and gives no output ends at the second
        self.waiting: dict[int, float | None] = {}
        self.judged: dict[int, float | None] = {}
        self.counter: Counter | None = None
        self.bookings: list[Booking] = []
        self.breaks: list[int] = []

    def copy(self) -> "Points":
        other = Points(self.rule, self.ends_left_out)
        other.waiting, other.judged, other.bookings = dict(self.waiting), dict(self.judged), list(self.bookings)
        other.counter, other.breaks = deepcopy(self.counter), self.breaks
        return other

    def latest(self) -> float:
        return max([*self.judged, *self.waiting], default=float("-inf"))

    def booked_by_point(self) -> dict[int, tuple[Fraction, int]]:
        """What the waiting readings would book now."""
        judged = self.copy()
        judged.judge(self.latest(), includes_end=True)
        found = {booking.time_ms: (booking.increase, booking.restarts) for booking in judged.bookings[len(self.bookings):]}
        return {time_ms: found.get(time_ms, (Fraction(0), 0)) for time_ms, value in self.waiting.items() if value is not None}

    def judge(self, end_ms: float, includes_end: bool) -> None:
        """Judge the points up to the end of a window that closes."""
        times = sorted(self.waiting)
        for time_ms, next_ms in zip_longest(times, times[1:]):
            if time_ms > end_ms or (time_ms == end_ms and not includes_end):
                break
            last_ms = next(reversed(self.judged), None)
            before = None if self.judged.get(last_ms) is None else Point(last_ms, self.judged[last_ms])
            if any(max(self.judged, default=time_ms) < switch <= time_ms for switch in self.breaks):
                self.counter = None
            elif before and self.rule and self.counter is None:
                self.counter = Counter(self.rule, before)
            value = self.judged[time_ms] = self.waiting.pop(time_ms)
            if value is None or self.rule is None:
                continue
            if self.counter is None:
                self.counter = Counter(self.rule, Point(time_ms, value))
                continue
            next_value = self.waiting[next_ms] if next_ms is not None and next_ms < self._next_break(time_ms) else None
            booked = self.counter.read(Point(time_ms, value), None if next_value is None else Point(next_ms, next_value))
            is_at_end = time_ms == end_ms or bool(before and self.ends_left_out(before.time_ms, time_ms))
            self.bookings.append(Booking(time_ms, is_at_end, *booked))

    def _next_break(self, time_ms: int) -> float:
        return min((switch for switch in self.breaks if switch > time_ms), default=float("inf"))

    def booked(self, start_ms: int, end_ms: int) -> tuple[Fraction, int]:
        """The increase and the restarts of a window."""
        inside = [booking for booking in self.bookings if start_ms <= booking.time_ms - booking.is_at_end < end_ms]
        return sum((booking.increase for booking in inside), Fraction(0)), max(sum(booking.restarts for booking in inside), 0)

    def held(self, start_ms: int, end_ms: int, hold_ms: int) -> tuple[Fraction, int]:
        """The sum of value * time, and the sum of the times."""
        weighted, covered_ms = Fraction(0), 0
        times = sorted(self.judged)
        times = times[max(bisect(times, start_ms) - 1, 0):]
        for time_ms, next_ms in zip(times, times[1:] + [end_ms]):
            value, held_ms = self.judged[time_ms], min(next_ms, time_ms + hold_ms, end_ms, self._next_break(time_ms)) - max(time_ms, start_ms)
            if value is not None and held_ms > 0:
                weighted += Fraction(value) * held_ms
                covered_ms += held_ms
        return weighted, covered_ms


def by_time(reading):
    """Readings of the same time are in the order in which they were read."""
    return reading.time_ms, reading.number
