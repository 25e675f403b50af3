"""What each reading of a counter books (docs/reference/semantics.md, section 6, "Counters")."""

import sys
from dataclasses import dataclass, replace
from fractions import Fraction
from typing import NamedTuple

from output_config import CounterRule

TOLERANCE_MS = 300_000


class Point(NamedTuple):
    time_ms: int
    value: float


def between(one: Point, other: Point) -> float:
    return float(max(other.time_ms - one.time_ms, 1))


def is_implausible(point: Point, took_ms: float, following: Point | None, expected: float) -> bool:
    factor = 100 if expected > 0 and following and following.value > point.value else 1000
    if following:
        expected = max(expected, (following.value - point.value) * max(took_ms / between(point, following), 1))
    return expected > 0 and point.value > factor * expected


@dataclass(frozen=True)
class Level:
    at: Point
    pace: float = 0.0
    interval_ms: float = 1.0
    skipped: int = 0

    def expected(self, point: Point) -> float:
        return self.pace * max(between(self.at, point) / self.interval_ms, 1)

    def is_unused(self) -> bool:
        return self.at.value == 0 and self.pace == 0

    def is_high(self, value: float) -> bool:
        return self.at.value - value <= max(0.1 * abs(self.at.value), min(self.pace, abs(self.at.value) / 4))

    def is_spike(self, point: Point) -> bool:
        distance, size, expected = abs(point.value - self.at.value), abs(self.at.value), self.expected(point)
        if expected == 0:
            return distance > 100 * size > 0
        return distance >= size > 50 * expected or (distance > 1000 * expected and distance > 0.01 * size)

    def is_reachable(self, point: Point, low: float) -> bool:
        steps = min(max(between(self.at, point) / self.interval_ms - 1, 1), 10)
        return point.value <= self.pace * (steps + (low > 0))

    def leaps_back(self, point: Point, away: Point) -> bool:
        return abs(point.value - away.value) > 4 * max(abs(point.value - self.at.value), self.pace)

    def returns(self, point: Point, away: Point) -> bool:
        level = self.at.value
        is_no_restart = away.value < level or self.is_spike(away) or (level > 2 * self.pace and point.value <= 2 * level)
        return self.leaps_back(point, away) and self.is_high(point.value) and is_no_restart

    def resumes(self, point: Point, away: Point) -> bool:
        level = self.at.value
        return away.value < level <= point.value <= 2 * level + 4 * self.expected(point) and not self.is_reachable(point, away.value)


@dataclass
class Jump:
    """The counter as it was before an unusual step."""

    verdict: str
    level: Level
    total: Fraction
    restarts: int
    moves: int = 0


@dataclass
class Fall:
    """The counter as it was before its level fell."""

    level: Level
    top_rate: float
    total: Fraction
    restarts: int
    readings: int = 0
    has_leapt: bool = False

    def reach(self, one: Point, other: Point) -> float:
        return 20 * max(self.level.pace, max(self.top_rate, self.level.pace / self.level.interval_ms) * between(one, other))

    def is_leap(self, one: Point, other: Point) -> bool:
        return self.level.pace > 0 and other.value - one.value > max(self.reach(one, other), 0.01 * self.level.at.value)

    def is_over(self, last: float, point: Point, has_leapt: bool) -> bool:
        old = self.level.at
        if self.level.pace == 0:
            return old.value <= last < point.value and point.value - old.value <= 0.01 * old.value
        return has_leapt and self.lands(last, point, min(self.reach(old, point) / 4, 0.1 * old.value))

    def lands_exactly(self, last: float, point: Point) -> bool:
        old, pace = self.level.at.value, self.level.pace
        return old > 20_000 * pace > 0 and self.lands(last, point, min(20 * pace, 0.0001 * old))

    def lands(self, last: float, point: Point, tolerance: float) -> bool:
        return point.value - last > 20 * self.level.pace and 0 <= point.value - self.level.at.value <= tolerance


class Counter:
    def __init__(self, rule: CounterRule, first: Point) -> None:
        self.rule = rule
        self.has_limit = rule.max_step is not None or rule.max_rate is not None
        self.level = Level(first)
        self.last = first.value
        self.jump: Jump | None = None
        self.total = Fraction(0)
        self.restarts = 0
        self.restarted_ms: int | None = None
        self.top_rate = 0.0
        self.fall: Fall | None = None
        self.rejected: list[tuple[Level, Fraction, Point]] = []  # the level and the total before each, and its point
        self.booked = self.total, self.restarts  # without what a fall withholds

    def read(self, point: Point, following: Point | None) -> tuple[Fraction, int]:
        """The increase and the restarts that the point books."""
        total, restarts = self.booked
        if self.rule.kind != "never_restarts":
            self.rejected = []
        if self.rule.kind == "restarts_on_fall":
            point = Point(point.time_ms, max(point.value, 0.0))
            self._judge_restarting(point, following)
        elif self.rule.kind == "never_restarts":
            self._judge_lifetime(point, following)
        elif self._restart_on_schedule(point, following):
            self.fall = None
        elif self.rule.both_ways:
            self.fall = None
            self._judge(point, following)
        else:
            is_doubtful = self.fall and self.fall.lands_exactly(self.last, point)
            self._end_fall(point)
            self._judge_with_fall(point, following)
            if is_doubtful and self.fall:
                self.fall, self.top_rate = None, 0.0
        self.last = point.value
        if not (self.fall and self.fall.has_leapt):
            self.booked = self.total, self.restarts
        return self.booked[0] - total, self.booked[1] - restarts

    def _judge_restarting(self, point: Point, following: Point | None) -> None:
        level = max(self.level.at.value, 0.0)
        self.level = replace(self.level, at=Point(self.level.at.time_ms, level))
        if not self._restart_on_schedule(point, None):
            if point.value < level:
                self._book("drop" if self._is_too_large(point.value, point) else "restart", point)
            elif self._is_too_large(point.value - level, point):
                self._book("skip" if following and following.value < point.value else "drop", point)
            else:
                self._book("step", point)
        self.jump = self.fall = None

    def _judge_lifetime(self, point: Point, following: Point | None) -> None:
        if self.fall:
            self._take_back(self.fall)
        self.fall = None
        self._correct(point)
        if self._resume(point, following):
            return
        verdict = "skip" if point.value < self.level.at.value else self._rise(point, following)
        if verdict == "drop" and self.has_limit:
            self.rejected = [*self.rejected[-15:], (self.level, self.total, point)]
        self._book(verdict, point)

    def _resume(self, point: Point, following: Point | None) -> bool:
        level = self.level.at.value
        self.rejected = [(replace(old, skipped=old.skipped + 1), total, high) for old, total, high in self.rejected if high.value <= level]
        if following and following.value >= level:
            return False
        for index, (old, total, high) in reversed(list(enumerate(self.rejected))):
            rise, unbooked, hidden_ms = point.value - old.at.value, point.value - level, between(self.level.at, point)
            for other, _, other_high in self.rejected[index:]:
                unbooked += other_high.value - other.at.value
                hidden_ms += between(other.at, other_high)
            by_step = (self.rule.max_step or 0) * (self.level.skipped + 1 + len(self.rejected[index:]))
            by_rate = (self.rule.max_rate or 0) * hidden_ms / self.rule.max_rate_per_ms
            fits = level <= high.value or (rise > 0 and (not self.has_limit or unbooked <= max(by_step, by_rate)))
            if fits and 0 <= rise < high.value - point.value and not self._is_too_large(rise, point, old):
                if unbooked >= 0:
                    self.total = total + Fraction(point.value) - Fraction(old.at.value)
                for earlier, (other, other_total, other_high) in enumerate(self.rejected[:index]):
                    ignored = self.total - (total + Fraction(point.value) - Fraction(old.at.value))
                    self.rejected[earlier] = other, other_total + ignored, other_high
                self.level, self.jump, self.rejected = replace(self.level, at=point, skipped=0), None, self.rejected[:index]
                return True
        return False

    def _take_back(self, fall: Fall) -> None:
        self.level = replace(fall.level, skipped=fall.level.skipped + fall.readings)
        self.last, self.jump, self.total, self.restarts = fall.level.at.value, None, fall.total, fall.restarts
        self.top_rate = fall.top_rate

    def _end_fall(self, point: Point) -> None:
        if not (fall := self.fall):
            return
        old = fall.level.at.value
        has_leapt = fall.has_leapt or fall.is_leap(self.level.at, point)
        if fall.is_over(self.last, point, has_leapt):
            self._take_back(fall)
        elif fall.readings < 12 and point.value - old <= 0.01 * old:
            return
        elif self.restarts > fall.restarts:
            self.top_rate = max(self.top_rate, old / fall.level.interval_ms)
        self.fall, self.booked = None, (self.total, self.restarts)

    def _judge_with_fall(self, point: Point, following: Point | None) -> None:
        level, last = self.level, self.last
        before = Fall(level, self.top_rate, self.total, self.restarts)
        verdict, is_corrected = self._judge(point, following)
        now = self.level.at
        if not self.fall and verdict in ("restart", "wrap", "drop") and level.at.value > 0 and not level.is_high(point.value):
            self.fall = before
        if fall := self.fall:
            fall.readings += fall.level.pace > 0 or point.value != last
            start = Point(level.at.time_ms, 0.0) if verdict == "restart" else level.at
            leaps_next = following is not None and following.value <= fall.level.at.value and fall.is_leap(now, following)
            fall.has_leapt |= fall.is_leap(start, now) or leaps_next
        if verdict == "step" and not is_corrected and not (self.jump and self.jump.moves == 0):
            self.top_rate = min(max(self.top_rate, (now.value - level.at.value) / between(level.at, point)), sys.float_info.max)

    def _restart_on_schedule(self, point: Point, following: Point | None) -> bool:
        last_restart, level = self.rule.last_restart, self.level.at
        if last_restart is None:
            return False
        if self.restarted_ms is None:
            self.restarted_ms = last_restart(level.time_ms - TOLERANCE_MS)
        due_ms = last_restart(point.time_ms + (TOLERANCE_MS if point.value < level.value else -TOLERANCE_MS * (level.value > 0)))
        if due_ms <= self.restarted_ms:
            return False
        falls_again = following and following.value < point.value and last_restart(following.time_ms + TOLERANCE_MS) <= due_ms
        if point.value < 0 or (falls_again and point.value > level.value):
            self._book("skip", point)
        else:
            self._book("drop" if self._is_too_large(point.value, point) else "restart", point)
            self.jump, self.restarted_ms = None, due_ms
        return True

    def _falls_back(self, point: Point) -> bool:
        return self.rule.falls_back and point.value > 0

    def _judge(self, point: Point, following: Point | None) -> tuple[str, bool]:
        """The verdict, and whether a correction came before it."""
        level = self.level
        self._correct(point)
        is_corrected = self.level is not level
        if self.rule.wrap_at and point.value > self.rule.wrap_at:
            verdict = "skip"
        elif self.rule.both_ways:
            verdict = self._both_ways(point, following)
        elif point.value < self.level.at.value:
            verdict = self._fall(point, following)
        elif self.last <= 0 < self.level.at.value and self.level.is_reachable(point, self.last):
            verdict = self._from_zero(point, following)
        else:
            verdict = self._rise(point, following)
        self._book(verdict, point)
        return verdict, is_corrected

    def _correct(self, point: Point) -> None:
        jump, level = self.jump, self.level
        if jump:
            jump.level = replace(jump.level, skipped=jump.level.skipped + 1)
            old = replace(jump.level, pace=level.pace) if jump.moves else jump.level
            may_resume = not (jump.moves or jump.verdict == "wrap" or self.rule.both_ways or self._falls_back(level.at))
            if old.returns(point, level.at) or (may_resume and old.resumes(point, level.at)):
                self.level, self.total, self.restarts, self.jump = jump.level, jump.total, jump.restarts, None
                self.last = self.level.at.value
                return
            was_first = jump.verdict == "step" and not jump.moves and old.is_unused()
            if was_first and is_implausible(level.at, level.interval_ms, point, 0):
                self.level, self.total, self.jump = replace(level, pace=0.0), jump.total, None
                return
        is_far_below = level.is_high(self.last) and level.at.value - point.value > 20 * level.pace
        if not self.rule.both_ways and not self.rule.kind and is_far_below and 0 < point.value - self.last <= 4 * level.pace:
            self.jump = Jump("drop", level, self.total, self.restarts)
            self.level = replace(level, at=Point(level.at.time_ms, self.last))

    def _is_too_large(self, amount: float, point: Point, level: Level | None = None) -> bool:
        level = level or self.level
        by_step = (self.rule.max_step or 0) * (level.skipped + 1)
        by_rate = (self.rule.max_rate or 0) * between(level.at, point) / self.rule.max_rate_per_ms
        return self.has_limit and amount > max(by_step, by_rate)

    def _is_implausible(self, point: Point, following: Point | None) -> bool:
        return is_implausible(point, between(self.level.at, point), following, self.level.expected(point))

    def _is_confirmed(self, point: Point, following: Point | None) -> bool:
        if self.level.skipped >= 3:
            return True
        if following:
            return following.value > point.value
        return self.level.skipped > 0 and self.last < point.value <= 4 * self.last

    def _rise(self, point: Point, following: Point | None) -> str:
        level = self.level
        is_too_large, is_spike = self._is_too_large(point.value - level.at.value, point), level.is_spike(point)
        if following and (level.returns(following, point) or (following.value < point.value and (is_too_large or is_spike))):
            return "skip"
        if is_too_large or (level.is_unused() and self._is_implausible(point, following)):
            return "drop"
        return "skip" if is_spike and not self._is_confirmed(point, following) else "step"

    def _fall(self, point: Point, following: Point | None) -> str:
        level, size = self.level, self.rule.wrap_at or 0
        fall, expected = level.at.value - point.value, level.expected(point)
        can_wrap = point.value >= 0 and 0.01 * size < fall <= size and not self._is_too_large(size - fall, point)
        is_due = can_wrap and size - fall <= 2 * expected
        if following and level.returns(following, point):
            return "skip"
        if not is_due and self._falls_back(point):
            if point.value > 2 * expected:
                return "drop"
        elif not is_due and (level.is_high(point.value) or (following and level.resumes(following, point))):
            return "skip"
        if is_due and (point.value > 0 or level.skipped == 0):
            return "wrap"
        is_spike_next = following and following.value > level.at.value and level.is_spike(following)
        if point.value <= 0 and (not following or following.value <= point.value or is_spike_next):
            return "skip"
        is_plausible = self.has_limit or expected == 0 or size - fall <= 1000 * expected
        if can_wrap and is_plausible and (fall >= size / 2 or point.value > 2 * expected):
            return "wrap"
        return self._from_zero(point, following)

    def _from_zero(self, point: Point, following: Point | None) -> str:
        if self._is_too_large(point.value, point) or self._is_implausible(point, following):
            return "drop"
        return "skip" if point.value > 20 * self.level.expected(point) and not self._is_confirmed(point, following) else "restart"

    def _both_ways(self, point: Point, following: Point | None) -> str:
        level, size = self.level, self.rule.wrap_at or 0
        distance = abs(point.value - level.at.value)
        wraps = 0 <= size - distance < distance
        is_too_large = self._is_too_large(size - distance if wraps else distance, point)
        is_spike = not wraps and level.is_spike(point)
        if following and level.leaps_back(following, point) and (is_too_large or is_spike or point.value == 0):
            return "skip"
        if is_too_large:
            return "drop"
        stays = following.value == point.value if following else level.skipped == 0 or point.value == self.last
        if is_spike and stays and level.skipped < 3:
            return "skip"
        return "wrap" if wraps else "step"

    def _book(self, verdict: str, point: Point) -> None:
        old = self.level
        if verdict == "skip":
            self.level = replace(old, skipped=old.skipped + 1)
            return
        jump = Jump(verdict, old, self.total, self.restarts)
        difference = Fraction(point.value) - Fraction(old.at.value)
        self.level = replace(old, at=point, skipped=0)
        if verdict != "step":
            self.jump = None if verdict == "wrap" and self.rule.both_ways else jump
        if verdict == "restart":
            self.total += Fraction(max(point.value, 0))
            self.restarts += 1
        elif verdict == "wrap":
            self.total += difference + Fraction(self.rule.wrap_at or 0) * (1 if difference < 0 else -1)
        elif verdict == "step" and difference:
            self.total += difference
            self._move(jump, point)

    def _move(self, jump: Jump, point: Point) -> None:
        old = jump.level
        distance = abs(point.value - old.at.value)
        if self.jump:
            self.jump.moves += 1
        if not self.jump or self.jump.moves == 5 or (old.is_spike(point) and old.at.value < self.jump.level.at.value):
            is_unusual = not self.rule.both_ways and distance > max(4 * old.pace, (0.001 if old.pace else 0.1) * abs(old.at.value))
            self.jump = jump if is_unusual else None
        pace = min(max(distance, old.pace / 2), old.pace * 2) if old.pace else distance
        self.level = Level(point, min(pace, sys.float_info.max), between(old.at, point))
