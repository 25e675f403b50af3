"""The alarms of one partition (docs/reference/semantics.md, section 11), without resets and set-backs."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from hashlib import sha256
from typing import NamedTuple

import json_text
from alarm_config import AlarmRule
from conditions import Value, Variables
from decimals import shortest
from order import FOLLOWED, Labels, Seen, Unfollowed
from outages import wait_end

from config import Config

FORGET_MS = 30 * 86_400_000


class Open(NamedTuple):
    id: str
    since_ms: int
    raised_ms: int


@dataclass
class Subject:
    device: bytes
    metric: str | None  # None: the device itself
    active_ms: int
    labels: Labels
    followed: Seen | None = None
    unfollowed: Unfollowed = field(default_factory=Unfollowed)
    raised: int = 0  # how many alarms it has raised
    open: dict[str, Open] = field(default_factory=dict)  # by the name of the rule
    durations: dict[str, int] = field(default_factory=dict)  # S of each closed alarm whose duration is running

    def order(self) -> tuple[bytes, bool, bytes]:
        return self.device, self.metric is not None, (self.metric or "").encode()


class Alarms:
    def __init__(self, config: Config, partition: int) -> None:
        self.config = config
        self.partition = partition
        self.subjects: dict[tuple[bytes, str | None], Subject] = {}
        self.outages: list[tuple[int, int]] = []
        self.events: list[str] = []

    def see_reading(self, device: bytes, outcome: str, reading: Seen) -> None:
        """A reading that is not rejected, or only for its time."""
        for metric in [None] if reading.is_missing else [None, reading.metric]:
            has_room = outcome not in ("late", "rejected") or len(self.subjects) < 2 * self.config.input.max_series
            if self._rules(metric) and has_room and outcome != "duplicate" and not reading.is_missing:
                self.subjects.setdefault((device, metric), Subject(device, metric, reading.arrival_ms, reading.labels))
            if (subject := self.subjects.get((device, metric))) and outcome != "duplicate":
                self._hear(subject, reading)

    def _hear(self, subject: Subject, reading: Seen) -> None:
        rules, previous = self._rules(subject.metric), subject.followed
        order = subject.unfollowed.order(previous, reading, subject.metric is None)
        running = [rule.name for rule in rules if rule.kind() == "readings" and rule.name in subject.durations]
        has_labels = not reading.is_missing and (order in FOLLOWED or (previous and previous.time_ms == reading.time_ms))
        labels = reading.labels if has_labels else subject.labels
        if order != "repeated":
            subject.active_ms = reading.arrival_ms
        if previous and order == "step":
            step_ms = reading.time_ms - reading.elapsed(previous) - previous.time_ms
            for name in running:
                subject.durations[name] += step_ms
            previous = previous._replace(time_ms=previous.time_ms + step_ms) if reading.elapsed(previous) else None
        elif previous and order == "stuck" and running:
            reading = reading._replace(arrival_ms=previous.arrival_ms)
        for rule in rules:
            if rule.kind() == "silence" and order != "repeated":
                self._clear(subject, rule.name, "sign_of_life", reading.time_ms, reading.value, labels)
            elif rule.kind() == "readings" and order in FOLLOWED:
                self._judge_reading(subject, rule, reading, previous)
        subject.labels = labels
        if order in FOLLOWED:
            subject.followed, subject.unfollowed = reading, Unfollowed()

    def _judge_reading(self, subject: Subject, rule: AlarmRule, reading: Seen, previous: Seen | None) -> None:
        if rule.name in subject.durations and subject.durations[rule.name] + rule.for_ms <= reading.time_ms:
            self._complete_duration(subject, rule)
        variables: dict[str, Value] = {"value": reading.value, "time_ms": reading.time_ms}
        if previous:
            variables |= {"previous.value": previous.value, "previous.time_ms": previous.time_ms}
        raises, clears = _verdict(rule, subject, reading.labels, variables)
        if rule.name in subject.open:
            if clears:
                self._clear(subject, rule.name, "condition", reading.time_ms, reading.value, reading.labels)
        elif raises and not rule.for_ms:
            self._raise(subject, rule, reading.time_ms, reading.time_ms, reading.value, reading.labels)
        elif raises:
            subject.durations.setdefault(rule.name, reading.time_ms)
        elif raises is False:
            subject.durations.pop(rule.name, None)

    def _complete_duration(self, subject: Subject, rule: AlarmRule) -> None:
        assert subject.followed
        since_ms = subject.durations[rule.name]
        self._raise(subject, rule, since_ms, since_ms + rule.for_ms, subject.followed.value, subject.labels)

    def see_window(self, device: bytes, metric: str, definition: int, fields: dict[str, object], labels: Labels, closed_ms: int) -> None:
        """A final output."""
        numbers = {f"window.{name}": float(value) for name, value in fields.items() if isinstance(value, int | float)}
        start, end = int(numbers["window.window_start_ms"]), int(numbers["window.window_end_ms"])
        for rule in self._rules(metric):
            if rule.definition != definition:
                continue
            assert rule.raises
            subject = self.subjects.setdefault((device, metric), Subject(device, metric, closed_ms, labels))
            value = next((numbers.get(name) for name in rule.raises.names if name.startswith("window.")), None)
            raises, clears = _verdict(rule, subject, labels, numbers)
            if rule.name in subject.open:
                if clears:
                    self._clear(subject, rule.name, "condition", end, value, labels)
            elif raises:
                since_ms = subject.durations.setdefault(rule.name, start)
                if since_ms + rule.for_ms <= end:
                    self._raise(subject, rule, since_ms, end, value, labels)
            elif raises is False:
                subject.durations.pop(rule.name, None)

    def pass_deadlines(self, until_ms: int) -> None:
        """Those up to and including this time."""
        while due := [entry for subject in self.subjects.values() for entry in self._deadlines(subject) if entry[0] <= until_ms]:
            deadline_ms, subject, rule = min(due, key=lambda entry: (entry[0], entry[1].order()))  # of equals the first
            if rule is None:
                for each in sorted(self._rules(subject.metric), key=lambda it: it.name):
                    self._clear(subject, each.name, "forgotten", deadline_ms, None, subject.labels)
                del self.subjects[subject.device, subject.metric]
            elif rule.silent_ms:
                self._raise(subject, rule, subject.active_ms, deadline_ms, subject.followed and subject.followed.value, subject.labels)
            else:
                self._complete_duration(subject, rule)

    def _deadlines(self, subject: Subject) -> Iterator[tuple[int, Subject, AlarmRule | None]]:
        """Those of the rules in their order, then that of forgetting."""
        for rule in self._rules(subject.metric):
            if rule.kind() == "silence" and rule.name not in subject.open:
                yield wait_end(self.outages, subject.active_ms, rule.silent_ms), subject, rule
            elif rule.kind() == "readings" and rule.name in subject.durations and (last := subject.followed):
                yield wait_end(self.outages, last.arrival_ms, subject.durations[rule.name] + rule.for_ms - last.time_ms), subject, rule
        longest_ms = max(rule.silent_ms or rule.for_ms for rule in self.config.alarms)
        yield wait_end(self.outages, subject.active_ms, self.config.windows[0].retention_ms or FORGET_MS + longest_ms), subject, None

    def change(self, config: Config, log_time_ms: int) -> None:
        """Go on by other settings."""
        old = {(rule.name, rule.kind()) for rule in self.config.alarms}
        self.config = config
        values = config.input.values
        names_all = values and not any(value.members or value.name_pointer is not None for value in values)
        for subject in sorted(self.subjects.values(), key=Subject.order):
            is_gone = names_all and subject.metric not in (None, *(value.name for value in values))
            rules = [] if is_gone else self._rules(subject.metric)
            kept = {rule.name for rule in rules if (rule.name, rule.kind()) in old}
            for name in sorted(subject.open.keys() - kept):
                self._clear(subject, name, "rule_removed", max(log_time_ms, subject.active_ms), None, subject.labels)
            subject.durations = {name: since_ms for name, since_ms in subject.durations.items() if name in kept}
            if not rules:
                del self.subjects[subject.device, subject.metric]

    def _rules(self, metric: str | None) -> list[AlarmRule]:
        return [rule for rule in self.config.alarms if rule.watches(metric)]

    def _raise(self, subject: Subject, rule: AlarmRule, since_ms: int, time_ms: int, value: float | None, labels: Labels) -> None:
        subject.raised += 1
        subject.durations.pop(rule.name, None)
        identity = json_text.write([rule.name, subject.device.decode(), subject.metric, self.partition, time_ms, subject.raised])
        subject.open[rule.name] = Open(sha256(identity.encode()).hexdigest()[:32], since_ms, time_ms)
        self._publish(subject, rule.name, "raised", "silence" if rule.silent_ms else "condition", time_ms, value, labels)

    def _clear(self, subject: Subject, name: str, reason: str, time_ms: int, value: float | None, labels: Labels) -> None:
        """Does nothing to a closed alarm."""
        if name in subject.open:
            self._publish(subject, name, "cleared", reason, time_ms, value, labels)
            del subject.open[name]

    def _publish(self, subject: Subject, name: str, state: str, reason: str, time_ms: int, value: float | None, labels: Labels) -> None:
        alarm = subject.open[name]
        event = {
            "id": alarm.id,
            "alarm": name,
            "state": state,
            "reason": reason,
            "device": subject.device.decode(),
            "metric": subject.metric,
            "partition": self.partition,
            "time_ms": max(time_ms, alarm.raised_ms),
            "since_ms": alarm.since_ms,
            "raised_ms": alarm.raised_ms,
            "value": None if value is None or subject.metric is None else json_text.NumberText(shortest(value)),
            "labels": labels,
        }
        self.events.append(json_text.write(event))


def _verdict(rule: AlarmRule, subject: Subject, labels: Labels, numbers: Variables) -> tuple[bool | None, bool]:
    """What `raise` gives, and whether the verdict is to clear."""
    assert rule.raises and subject.metric is not None
    variables: dict[str, Value] = {"device": subject.device.decode(), "metric": subject.metric, **numbers}
    variables |= {f"labels.{name}": label for name, label in labels.items() if label is not None}
    raises = rule.raises.truth(variables)
    return raises, not raises and (rule.clears.truth(variables) is True if rule.clears else raises is False)
