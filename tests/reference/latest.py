"""The values that a device holds for the rules that read `latest` (docs/reference/semantics.md, section 11)."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import accumulate

from order import FOLLOWED, STEP_MIN_MS, Labels, Seen, Unfollowed


@dataclass
class Latest:
    values: dict[str, Seen] = field(default_factory=dict)
    unfollowed: dict[str, Unfollowed] = field(default_factory=dict)
    passed_over: dict[str, Seen] = field(default_factory=dict)
    labels: dict[str, Labels] = field(default_factory=dict)  # by the name of the rule
    raised: int = 0  # how many alarms its rules have raised

    def follow(self, reading: Seen, is_waiting: bool) -> tuple[int | None, dict[str, Seen]]:
        """Returns the step of the clock, if any, and the values to be replaced."""
        last = self.values.get(reading.metric)
        order = self.unfollowed.setdefault(reading.metric, Unfollowed()).order(last, reading, is_device=False)
        if order not in FOLLOWED:
            if last and reading.time_ms < last.time_ms:
                self.passed_over[reading.metric] = reading
            return None, {}
        earlier = self.unfollowed[reading.metric].times
        self.unfollowed[reading.metric] = self.unfollowed[reading.metric].after(order, last, reading, is_device=False)
        self.passed_over.pop(reading.metric, None)
        if last and order == "stuck" and is_waiting:
            reading = reading._replace(arrival_ms=last.arrival_ms)
        step_ms = reading.time_ms - reading.elapsed(last) - last.time_ms if last and order == "step" else 0
        replaced = {reading.metric: reading}
        for metric in self.values.keys() - {reading.metric} if step_ms else ():
            moved_ms = min(self.values[metric].time_ms + step_ms, reading.time_ms)
            is_untimed = reading.is_untimed or self.values[metric].is_untimed
            self.values[metric] = self.values[metric]._replace(time_ms=moved_ms, is_untimed=is_untimed)
            self.unfollowed.pop(metric, None)
            other = self.passed_over.pop(metric, None)
            if not last or not other:
                continue
            is_in_batch = step_ms < 0 and not reading.is_untimed and other.arrival_ms == last.arrival_ms
            since_ms = min([moved_ms + 1, *(earlier if is_in_batch else ())])
            if since_ms <= other.time_ms <= reading.time_ms - max(reading.elapsed(other) - STEP_MIN_MS, 0):
                replaced[metric] = other._replace(is_untimed=is_untimed)
        return step_ms if order == "step" else None, replaced

    def newest(self, metrics: Iterable[str]) -> Seen | None:
        values = [self.values[metric] for metric in metrics if metric in self.values]
        return max(values, key=lambda seen: (seen.time_ms, seen.arrival_ms), default=None)

    def drop(self, metric: str) -> None:
        del self.values[metric]
        self.unfollowed.pop(metric, None)
        self.passed_over.pop(metric, None)


def steps(readings: list[Seen]) -> Iterator[list[Seen]]:
    """The readings of one device in one record, by step time."""
    by_time: dict[int, list[Seen]] = {}
    for metric in sorted({reading.metric for reading in readings}, key=str.encode):
        series = [reading for reading in readings if reading.metric == metric]
        times = [reading.time_ms for reading in series]
        for index, reading in reversed(list(enumerate(series[:-1]))):
            if reading.is_untimed or reading.time_ms > reading.arrival_ms + STEP_MIN_MS:
                times[index] = min(times[index : index + 2])
        for reading, time_ms in zip(series, accumulate(times, max), strict=True):
            by_time.setdefault(time_ms, []).append(reading)
    return (by_time[time_ms] for time_ms in sorted(by_time))
