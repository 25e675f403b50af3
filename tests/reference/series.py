"""A series, and the windows that each [[window]] gives it."""

from typing import NamedTuple

from changes import breaks, closes_at, grace
from config import Config
from in_order import Points, by_time
from output_config import counter_rule
from shapes import window_after, windows_of

NEVER = float("-inf")
FOLLOWED_POINTS = 32  # how far emit = "on_time" follows the effect of a new point


class Reading(NamedTuple):
    number: int  # in the order in which they were read
    time_ms: int
    value: float
    labels: list
    since: float  # only windows that begin later count it


class Window:
    def __init__(self, start, end, merged=()):
        self.start = start
        self.end = end
        self.has_news = True  # for emit = "on_time"
        self.merged = merged  # open sessions that this one replaces
        self.readings = [reading for session in merged for reading in session.readings]


class Definition:
    """What one [[window]] has made of one series."""

    def __init__(self, rule):
        self.rule = rule
        self.points = None
        self.is_new = True  # whether the points have yet to be taken over from another definition
        self.is_on_time = False
        self.unordered_until = NEVER  # windows that start by then have no time-ordered aggregate
        self.last_closed = None  # the last reading of the latest closed window that had one
        self.to_fill = None  # the window after the latest closed one, if fill reaches it
        self.windows = {}  # open windows by start
        self.closed_end = NEVER

    def keep_points(self, config: Config, metric: str) -> None:
        """An added aggregate starts from the last reading of the newest open window."""
        if self.points is None:
            self.points = Points(counter_rule(config.output, metric), self.ends_left_out)
            self.is_new = not self.windows
            for window in self.ordered()[-1:]:
                last = max(window.readings, key=by_time)
                self.points.waiting[last.time_ms] = last.value
                self.points.judge(last.time_ms, includes_end=True)
        self.points.rule, self.points.breaks = counter_rule(config.output, metric), breaks(config, metric)
        self.is_on_time = config.output.emit == "on_time"
        self.unordered_until = max((newest for newest, it in config.outputs if not it.is_in_order_of_time(metric)), default=NEVER)

    def take_over(self, definitions: list["Definition"]) -> None:
        """Points that know no reading start from those of the definition with the latest point."""
        if self.points and self.is_new:
            self.is_new = False
            self.points = max((each.points for each in definitions), key=Points.latest).copy()
            self.points.judge(self.points.latest(), includes_end=False)
            self.points.ends_left_out, self.points.bookings = self.ends_left_out, []

    def ends_left_out(self, before_ms: int, time_ms: int) -> bool:
        if self.rule.kind == "session" or time_ms <= self.closed_end:
            return False
        return any(end == time_ms for _, end in windows_of(self.rule, before_ms))

    def leads_in(self, time_ms: int, since: float, watermark: float, oldest_end: float) -> bool:
        """Whether a reading of this time is a point before the first window."""
        if not self.points or self.has_begun(time_ms, since):
            return False
        start, end = windows_of(self.rule, time_ms)[-1]
        return end > oldest_end and time_ms >= max(watermark - grace(self.rule, start), self._judged_ms())

    def _judged_ms(self) -> float:
        return next(reversed(self.points.judged), NEVER)

    def has_begun(self, time_ms, since):
        """Whether any window that holds the time began after both the definition and the reading's metric came."""
        starts = [time_ms] if self.rule.kind == "session" else [start for start, _ in windows_of(self.rule, time_ms)]
        return any(start > max(since, self.rule.since) for start in starts)

    def taking(self, time_ms, since, watermark, oldest_end):
        """The windows in which a reading of this time counts."""
        if self.points:
            newest_start = time_ms if self.rule.kind == "session" else windows_of(self.rule, time_ms)[-1][0]
            if newest_start > self.unordered_until and time_ms < max(watermark - grace(self.rule, newest_start), self._judged_ms()):
                return []
        if self.rule.kind == "session":
            return self._session_taking(time_ms, watermark, oldest_end)
        return [
            self.windows.get(start) or Window(start, end)
            for start, end in windows_of(self.rule, time_ms)
            if start > max(since, self.rule.since)
            and watermark < closes_at(self.rule, start, end) and end > self.closed_end and (end > oldest_end or self._has_had(start))
        ]

    def _has_had(self, start: int) -> bool:
        """Whether this window or an earlier one has existed."""
        return self.closed_end > NEVER or any(other <= start for other in self.windows)

    def _session_taking(self, time_ms, watermark, oldest):
        end = time_ms + self.rule.gap_ms
        overlapping = [window for window in self.ordered() if window.start < end and time_ms < window.end]
        is_expired = time_ms < oldest and not self._has_had(time_ms)
        if time_ms < self.closed_end or is_expired or (not overlapping and watermark >= end + self.rule.grace_ms):
            return []
        first = min([time_ms] + [window.start for window in overlapping])
        return [Window(first, max([end] + [window.end for window in overlapping]), overlapping)]

    def count(self, reading, windows):
        for window in windows:
            for session in window.merged:
                self.windows.pop(session.start, None)
            self.windows[window.start] = window
            window.readings.append(reading)
            window.has_news = True

    def add_point(self, time_ms: int, value: float | None) -> None:
        if not self.points or time_ms < self._judged_ms():
            return
        is_compared = self.is_on_time and self.points.rule
        before = self.points.booked_by_point() if is_compared else {}
        self.points.waiting[time_ms] = value
        now = self.points.booked_by_point() if is_compared else {}
        later = sorted(other for other in self.points.waiting if other > time_ms)[:FOLLOWED_POINTS]
        changed = [other for other in now if now[other] != before.get(other) and (other < time_ms or other in later)]
        times = [time_ms, *later[:1], *[other for other in later if other in now][:1], *changed]
        for window in self.windows.values():
            window.has_news |= window.end >= min(times) and window.start <= max(times)

    def ordered(self):
        return [self.windows[start] for start in sorted(self.windows)]

    def next_to_close(self) -> Window | None:
        if self.to_fill and self.to_fill.start not in self.windows:
            return self.to_fill
        return self.windows[min(self.windows)] if self.windows else None

    def close(self, window):
        self.windows.pop(window.start, None)
        if self.points:
            self.points.judge(window.end, includes_end=self.rule.kind != "session")
        if self.rule.fill_ms:
            self.last_closed = max(window.readings, key=by_time, default=self.last_closed)
            after = Window(*window_after(self.rule, window.start, window.end))
            self.to_fill = after if after.start <= self.last_closed.time_ms + self.rule.fill_ms else None
        self.closed_end = max(self.closed_end, window.end)

    def newest_end(self):
        return max([self.closed_end] + [window.end for window in self.windows.values()])


class Series:
    def __init__(self, config, device, metric):
        self.device = device
        self.metric = metric
        self.definitions = []
        self.follow(config)
        self.watermark = NEVER
        self.leap = NEVER  # the time of the last reading, if it has leapt
        self.active_ms = 0
        self.identities = {}  # identity -> log time at which it was counted

    def follow(self, config):
        """Go on by other settings, which may have more definitions."""
        for definition, rule in zip(self.definitions, config.windows):
            definition.rule = rule
        added = config.windows[len(self.definitions):]
        self.definitions += [Definition(rule) for rule in added]
        if config.output.is_in_order_of_time(self.metric):
            for definition in self.definitions:
                definition.keep_points(config, self.metric)

    def key(self):
        return self.device, self.metric.encode()

    def count(self, reading: Reading, oldest_end: float, arrival_ms: float, reached: float) -> tuple[bool, bool]:
        """Whether any window takes the reading, and whether the reading changes the series."""
        taking = [
            definition.taking(reading.time_ms, reading.since, self.watermark, oldest_end) for definition in self.definitions
        ]
        if not self._add_point(reading.time_ms, reading.value, reading.since, oldest_end, reached):
            return False, False
        for definition, windows in zip(self.definitions, taking):
            definition.count(reading, windows)
        self.active_ms = arrival_ms
        return any(taking), True

    def add_gap(self, time_ms: int, since: float, oldest_end: float, reached: float) -> None:
        self._add_point(time_ms, None, since, oldest_end, reached)

    def _add_point(self, time_ms: int, value: float | None, since: float, oldest_end: float, reached: float) -> bool:
        offered = time_ms, since, self.watermark, oldest_end
        taking = [each for each in self.definitions if each.taking(*offered) or each.leads_in(*offered)]
        if not taking:
            return False
        for definition in self.definitions:
            definition.take_over(self.definitions)
        for definition in taking:
            definition.add_point(time_ms, value)
        self.watermark, self.leap = max(self.watermark, reached), NEVER
        return True

    def newest_time(self) -> float:
        windows = [window for definition in self.definitions for window in definition.windows.values()]
        return max([self.own_time()] + [reading.time_ms for window in windows for reading in window.readings])

    def own_time(self) -> float:
        """At the time when the series was last active."""
        return max(self.watermark, self.leap)

    def newest_end(self):
        return max(definition.newest_end() for definition in self.definitions)
