"""Which readings a subject of alarms follows (docs/reference/semantics.md, section 11)."""

from dataclasses import dataclass, field
from typing import Literal, NamedTuple

Labels = dict[str, str | None]
Order = Literal["next", "step", "stuck", "old", "repeated"]
FOLLOWED = ("next", "step", "stuck")
STEP_MIN_MS = 10_000
METRICS_MAX = 32


class Seen(NamedTuple):
    """A reading, as alarms see it."""

    metric: str
    time_ms: int
    value: float
    labels: Labels
    arrival_ms: int
    plausible_until: float  # a later time is ahead
    is_missing: bool
    is_untimed: bool
    reordered_until: float = float("-inf")

    def elapsed(self, earlier: "Seen") -> int:
        return max(self.arrival_ms - earlier.arrival_ms, 0)


@dataclass
class Unfollowed:
    """The readings since the followed one."""

    times: list[int] = field(default_factory=list)  # of those behind it
    anchor: Seen | None = None
    by_metric: dict[str, Seen] = field(default_factory=dict)

    def order(self, last: Seen | None, reading: Seen, is_device: bool) -> Order:
        if last is None:
            return "next"
        if reading.is_untimed or last.is_untimed:
            return "step"
        if reading.time_ms > last.time_ms:
            expected = last.time_ms + reading.elapsed(last)
            has_jumped = reading.time_ms - expected > STEP_MIN_MS
            return "step" if has_jumped and expected <= reading.plausible_until < reading.time_ms else "next"
        has_new_value = is_device and reading.arrival_ms != last.arrival_ms and self._has_new_value(reading)
        order = self._order_of_older(last, reading, is_device)
        return "old" if order == "repeated" and has_new_value else order

    def after(self, order: Order, last: Seen | None, reading: Seen, is_device: bool) -> "Unfollowed":
        """What is left once the reading is followed."""
        if order != "next" or is_device or reading.reordered_until < reading.time_ms or not last or not self.anchor:
            return Unfollowed()
        return self if self.anchor.arrival_ms == reading.arrival_ms and self.anchor.time_ms < last.time_ms else Unfollowed()

    def _order_of_older(self, last: Seen, reading: Seen, is_device: bool) -> Order:
        if reading.time_ms == last.time_ms:
            self.anchor = self.anchor and reading
            return "repeated" if is_device or reading.value == last.value else "stuck"
        lead_ms = last.time_ms - reading.arrival_ms
        was_ahead = lead_ms > STEP_MIN_MS and reading.reordered_until <= last.time_ms
        if was_ahead and abs(reading.time_ms - reading.arrival_ms) < lead_ms // 2:
            return "step"
        if self.anchor is None or (not is_device and reading.reordered_until >= last.time_ms):
            self.anchor = reading
        if (elapsed_ms := reading.elapsed(self.anchor)) >= STEP_MIN_MS:
            advance_ms = reading.time_ms - self.anchor.time_ms
            if 0 < advance_ms <= 2 * elapsed_ms or (advance_ms == 0 and not is_device and reading.value != self.anchor.value):
                return "step"
            if advance_ms:
                self.anchor = reading
        is_known = bool(self.times) and min(self.times) <= reading.time_ms <= max(self.times)
        self.times.append(reading.time_ms)
        return "repeated" if is_known else "old"

    def _has_new_value(self, reading: Seen) -> bool:
        before = self.by_metric.get(reading.metric)
        if before or len(self.by_metric) < METRICS_MAX:
            self.by_metric[reading.metric] = reading
        return before is not None and before.time_ms == reading.time_ms and before.value != reading.value
