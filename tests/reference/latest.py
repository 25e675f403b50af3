"""The values that a device holds for the rules that read `latest` (docs/reference/semantics.md, section 11)."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from order import FOLLOWED, Seen, Unfollowed


@dataclass
class Latest:
    values: dict[str, Seen] = field(default_factory=dict)
    unfollowed: dict[str, Unfollowed] = field(default_factory=dict)
    raised: int = 0  # how many alarms its rules have raised

    def follow(self, reading: Seen, is_waiting: bool) -> tuple[int, dict[str, Seen]]:
        """Returns the step of the clock, and the values to be replaced."""
        last = self.values.get(reading.metric)
        order = self.unfollowed.setdefault(reading.metric, Unfollowed()).order(last, reading, is_device=False)
        if order not in FOLLOWED:
            return 0, {}
        del self.unfollowed[reading.metric]
        if last and order == "stuck" and is_waiting:
            reading = reading._replace(arrival_ms=last.arrival_ms)
        step_ms = reading.time_ms - reading.elapsed(last) - last.time_ms if last and order == "step" else 0
        replaced = {reading.metric: reading}
        for metric in self.values.keys() - {reading.metric} if step_ms else ():
            moved_ms = min(self.values[metric].time_ms + step_ms, reading.time_ms)
            self.values[metric] = self.values[metric]._replace(time_ms=moved_ms)
            earlier = self.unfollowed.pop(metric, Unfollowed())
            if earlier.anchor and moved_ms < earlier.anchor.time_ms == max(earlier.times) <= reading.time_ms:
                replaced[metric] = earlier.anchor
        return step_ms, replaced

    def newest(self, metrics: tuple[str, ...]) -> Seen | None:
        """None if a value is missing."""
        if not self.values.keys() >= set(metrics):
            return None
        return max((self.values[metric] for metric in metrics), key=lambda seen: (seen.time_ms, seen.arrival_ms))

    def drop(self, metric: str) -> None:
        del self.values[metric]
        self.unfollowed.pop(metric, None)


def steps(readings: list[Seen]) -> Iterator[list[Seen]]:
    """The readings of one device in one record, by step time."""
    by_time: dict[int, list[Seen]] = {}
    newest: dict[str, int] = {}
    for reading in sorted(readings, key=lambda seen: seen.metric.encode()):
        newest[reading.metric] = max(reading.time_ms, newest.get(reading.metric, reading.time_ms))
        by_time.setdefault(newest[reading.metric], []).append(reading)
    return (by_time[time_ms] for time_ms in sorted(by_time))
