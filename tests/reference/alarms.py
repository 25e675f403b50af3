"""The alarms of one partition (docs/reference/semantics.md, sections 11 and 12), without history, resets, releases and set-backs."""

from collections.abc import Container, Iterator
from dataclasses import dataclass, field
from hashlib import sha256
from typing import NamedTuple

import json_text
from alarm_config import AlarmRule
from conditions import Condition, Value, Variables
from config import Config
from decimals import shortest
from device_table import Rows
from latest import Latest, steps
from order import FOLLOWED, Labels, Seen, Unfollowed
from outages import wait_end


class Ageing(NamedTuple):
    metric: str
    end_ms: int
    valid_until_ms: int  # by the device's time
    due_ms: int  # by log time


class Open(NamedTuple):
    id: str
    since_ms: int
    raised_ms: int
    labels: Labels


@dataclass
class Subject:
    device: bytes
    metric: str | None  # None: the device itself
    active_ms: int
    labels: Labels
    followed: Seen | None = None
    unfollowed: Unfollowed = field(default_factory=Unfollowed)
    raised: int = 0  # how many alarms it has raised, except on windows
    raised_on_windows: int = 0
    open: dict[str, Open] = field(default_factory=dict)  # by the name of the rule
    durations: dict[str, int] = field(default_factory=dict)  # the start of each running `for`, or `clear_for` if the alarm is open
    clearing_changes: dict[str, int] = field(default_factory=dict)  # the first change of the table within each running `clear_for`
    heard_ms: int | None = None
    is_dead: bool = False
    signs: dict[str, int] = field(default_factory=dict)  # the arrival of the last "any_record" and "counted_reading"
    excluded: set[str] = field(default_factory=set)  # the rules that the device table keeps away
    admitted: dict[str, int] = field(default_factory=dict)  # since when a rule on silence applies again, until the next sign of life
    latest: Latest | None = None
    paces: dict[str, tuple[int, int]] = field(default_factory=dict)  # the time and the arrival, for each duration on latest values
    expired: dict[tuple[str, str], float] = field(default_factory=dict)  # when it was withdrawn, by rule and metric ("" for a series)

    def newest(self, rule: AlarmRule) -> Seen | None:
        if self.lacks_grounds(rule) or not all(map(self.value, rule.awaited)):
            return None
        if rule.latest:
            return self.latest.newest(rule.latest) if self.latest else None
        return self.followed

    def value(self, metric: str) -> Seen | None:
        if not metric:
            return self.followed
        return self.latest.values.get(metric) if self.latest else None

    def newest_value(self, rule: AlarmRule) -> Seen | None:
        return self.latest.newest(rule.latest) if self.latest else None

    def lacks_grounds(self, rule: AlarmRule) -> bool:
        return any((rule.name, metric) in self.expired for metric in ("", *rule.awaited))

    def renew(self, metrics: Container[str], time_ms: float = float("inf")) -> None:
        self.expired = {mark: ms for mark, ms in self.expired.items() if mark[1] not in metrics or ms > time_ms}

    def labels_of(self, rule_name: str) -> Labels:
        return self.latest.labels.get(rule_name, self.labels) if self.latest else self.labels

    def held(self, rule: AlarmRule) -> dict[str, float]:
        return {name: seen.value for name in rule.latest if (seen := self.value(name)) and (rule.name, name) not in self.expired}

    def last_sign(self, kind: str = "any_record") -> int:
        return self.signs.get(kind, self.active_ms)

    def order(self) -> tuple[bytes, bool, bytes]:
        return self.device, self.metric is not None, (self.metric or "").encode()


class Alarms:
    def __init__(self, config: Config, partition: int) -> None:
        self.config = config
        self.partition = partition
        self.subjects: dict[tuple[bytes, str | None], Subject] = {}
        self.outages: list[tuple[int, int]] = []
        self.unreadable: list[tuple[int, int]] = []  # the outages that also stop durations
        self.held_ms = float("inf")
        self.events: list[str] = []
        self.rows: Rows = {}
        self.noted: dict[bytes, list[Seen]] = {}  # the readings of this record for the rules on latest values

    def see_record(self, device: bytes, metric: str | None, arrival_ms: int, is_counted: bool) -> None:
        """Any candidate with a device."""
        kinds = ["any_record", "counted_reading"] if is_counted else ["any_record"]
        for name in dict.fromkeys([None, metric]):
            if (subject := self.subjects.get((device, name))) and self._needs_signs(name):
                for rule in self._rules(name):
                    if rule.sign_of_life in kinds and rule.name in subject.open:
                        if arrival_ms - subject.last_sign(rule.sign_of_life) >= rule.silent_ms:
                            subject.durations.pop(rule.name, None)
                        if max(arrival_ms - subject.durations.setdefault(rule.name, arrival_ms), 0) >= rule.clear_for_ms:
                            self._clear(subject, rule.name, "sign_of_life", arrival_ms, None, subject.labels)
                subject.signs = {"counted_reading": subject.last_sign("counted_reading")} | dict.fromkeys(kinds, arrival_ms)
                subject.is_dead = False
                self._drop_admissions(subject)

    def _needs_signs(self, metric: str | None) -> bool:
        return any(rule.sign_of_life != "new_reading" for rule in self._rules(metric))

    def see_reading(self, device: bytes, outcome: str, reading: Seen) -> None:
        """A reading that is not rejected, or only for its time."""
        is_read = any(reading.metric in rule.latest for rule in self.config.alarms)
        if is_read and outcome != "duplicate" and not reading.is_missing:
            self.noted.setdefault(device, []).append(reading)
        for metric in [None] if reading.is_missing else [None, reading.metric]:
            is_wanted = any(is_read or not rule.latest for rule in self._rules(metric))
            is_new = is_wanted and (device, metric) not in self.subjects and outcome != "duplicate" and not reading.is_missing
            if is_new and (outcome not in ("late", "rejected") or self._make_room(reading.arrival_ms)):
                self._add(Subject(device, metric, reading.arrival_ms, reading.labels))
            if (subject := self.subjects.get((device, metric))) and outcome != "duplicate":
                self._hear(subject, reading)

    def see_withdrawal(self, device: bytes, reading: Seen) -> None:
        """A value that is listed as missing."""
        if self._lets_expire(reading.metric):
            self.noted.setdefault(device, []).append(reading)
        if subject := self.subjects.get((device, reading.metric)):
            self._withdraw(subject, "", reading)

    def _lets_expire(self, metric: str) -> bool:
        return any(metric in rule.ages for rule in self.config.alarms)

    def _withdraw(self, subject: Subject, metric: str, reading: Seen) -> set[str]:
        """Returns the rules that have lost a value."""
        changed = set()
        if (value := subject.value(metric)) and (reading.is_untimed or reading.time_ms >= value.time_ms):
            for rule in self._rules(subject.metric):
                if metric in rule.ages:
                    self._expire_before(subject, rule, reading)
                    if (rule.name, metric) not in subject.expired:
                        self._expire(subject, rule, [Ageing(metric, reading.time_ms, 0, 0)])
                        changed.add(rule.name)
                    if not reading.is_untimed:
                        subject.expired[rule.name, metric] = max(
                            subject.expired[rule.name, metric], min(reading.time_ms, reading.arrival_ms)
                        )
        return changed

    def _ageing(self, subject: Subject, rule: AlarmRule) -> Iterator[Ageing]:
        for metric, age_ms in rule.ages.items():
            if (value := subject.value(metric)) and (rule.name, metric) not in subject.expired:
                due_ms = wait_end(self.outages, value.arrival_ms, age_ms)
                valid_until_ms = value.time_ms + due_ms - value.arrival_ms
                if newest := subject.newest_value(rule):
                    rest_ms = max(valid_until_ms - newest.time_ms, 1)
                    due_ms = min(due_ms, wait_end(self.outages, max(newest.arrival_ms, value.arrival_ms), rest_ms))
                elif not subject.unfollowed.times:
                    due_ms = wait_end(self.outages, subject.active_ms, age_ms)
                yield Ageing(metric, value.time_ms + age_ms, valid_until_ms, due_ms)

    def _expire_before(self, subject: Subject, rule: AlarmRule, reading: Seen) -> None:
        while old := [it for it in self._ageing(subject, rule) if it.valid_until_ms < reading.time_ms]:
            first_ms = min(it.valid_until_ms for it in old)
            self._expire(subject, rule, [it for it in old if it.valid_until_ms == first_ms], reading.arrival_ms)

    def _expire(self, subject: Subject, rule: AlarmRule, values: list[Ageing], judged_at_ms: int | None = None) -> None:
        if not values:
            return
        end_ms = max(value.end_ms for value in values)
        if rule.name in subject.durations and _duration_end(subject, rule) < end_ms:
            self._complete_duration(subject, rule)
        subject.expired |= {(rule.name, value.metric): float("-inf") for value in values}
        if subject.lacks_grounds(rule):
            self._clear(subject, rule.name, "expired", end_ms, None, subject.labels_of(rule.name))
        elif judged_at_ms is not None and (newest := subject.newest(rule)):
            self._judge_values(subject, rule, max(newest.time_ms, end_ms), judged_at_ms, condition_ms=max(newest.time_ms, end_ms))

    def _expire_by(self, subject: Subject, rule: AlarmRule, now_ms: int) -> None:
        self._expire(subject, rule, [it for it in self._ageing(subject, rule) if it.due_ms <= min(now_ms, self.held_ms)])

    def end_record(self) -> None:
        for device, readings in sorted(self.noted.items()):
            if subject := self.subjects.get((device, None)):
                for step in steps(readings):
                    self._see_step(subject, step)
        self.noted = {}

    def _see_step(self, subject: Subject, step: list[Seen]) -> None:
        latest = subject.latest = subject.latest or Latest()
        rules = [rule for rule in self.config.alarms if rule.latest]
        changed: set[str] = set()
        withdrawn_ms: list[int] = []
        for reading in step:
            if reading.is_missing:
                if lost := self._withdraw(subject, reading.metric, reading):
                    changed |= lost
                    withdrawn_ms.append(reading.time_ms)
                continue
            running = [rule for rule in rules if rule.name in subject.durations]
            step_ms, replaced = latest.follow(reading, bool(running) and not self._lets_expire(reading.metric))
            for rule in running:
                subject.durations[rule.name] += step_ms or 0
                time_ms, arrival_ms = subject.paces[rule.name]
                subject.paces[rule.name] = time_ms + (step_ms or 0), arrival_ms
            for rule in rules if replaced and step_ms is None else ():
                if reading.metric in rule.latest:
                    self._expire_before(subject, rule, replaced[reading.metric])
            subject.renew(replaced.keys() - {reading.metric})
            for rule in rules:
                if replaced.keys() & rule.latest:
                    changed.add(rule.name)
                    if rule.name in subject.durations and _duration_end(subject, rule) <= reading.time_ms:
                        self._complete_duration(subject, rule)
            latest.values |= replaced
            subject.renew(replaced, reading.time_ms if step_ms is None else float("inf"))
            if replaced and reading.labels:
                latest.labels |= {rule.name: reading.labels for rule in rules if reading.metric in rule.latest}
                self._select(subject, subject.labels, reading.arrival_ms, absent_excludes=False)
        for rule in rules:
            if rule.name in changed and (last := subject.newest_value(rule)):
                self._expire(subject, rule, [it for it in self._ageing(subject, rule) if it.valid_until_ms < last.time_ms])
                if newest := subject.newest(rule):
                    time_ms = max([newest.time_ms, *(withdrawn_ms if rule.ages else ())])
                    self._judge_values(subject, rule, time_ms, step[0].arrival_ms, condition_ms=time_ms)

    def _judge_values(
        self, subject: Subject, rule: AlarmRule, time_ms: int, now_ms: int, written_ms: int | None = None, condition_ms: int | None = None
    ) -> None:
        """Judges what the subject holds. `condition_ms` replaces the `time_ms` that the conditions read."""
        pace = subject.paces.get(rule.name) if rule.name in subject.durations else None
        value = subject.followed and subject.followed.value
        variables = _held_variables(subject, rule) | ({} if condition_ms is None else {"time_ms": condition_ms})
        is_judged = rule.name in subject.open or self._selects(rule, subject, subject.labels_of(rule.name))
        self._judge(subject, rule, (time_ms, time_ms), value, subject.labels_of(rule.name), variables, written_ms)
        if is_judged:
            subject.paces[rule.name] = pace if pace and pace[0] >= time_ms else (time_ms, now_ms)

    def _add(self, subject: Subject) -> Subject:
        """Returns the existing subject, if there is one."""
        if (subject.device, subject.metric) not in self.subjects:
            self._follow_row(subject, subject.active_ms)
        return self.subjects.setdefault((subject.device, subject.metric), subject)

    def _make_room(self, now_ms: int) -> bool:
        dead = [subject for subject in self.subjects.values() if subject.is_dead]
        if len(self.subjects) - len(dead) >= 2 * self.config.input.max_series:
            return False
        if len(self.subjects) >= 2 * self.config.input.max_series:
            self._forget(min(dead, key=lambda subject: (subject.last_sign(), subject.order())), now_ms)
        return True

    def _forget(self, subject: Subject, time_ms: int) -> None:
        for rule in sorted(self._rules(subject.metric), key=lambda it: it.name):
            self._clear(subject, rule.name, "forgotten", time_ms, None, subject.labels_of(rule.name))
        del self.subjects[subject.device, subject.metric]

    def _hear(self, subject: Subject, reading: Seen) -> None:
        rules, previous = [rule for rule in self._rules(subject.metric) if rule.sign_of_life == "new_reading"], subject.followed
        order = subject.unfollowed.order(previous, reading, subject.metric is None)
        running = [rule.name for rule in rules if rule.kind() == "readings" and rule.name in subject.durations]
        has_labels = not reading.is_missing and (order in FOLLOWED or (previous and previous.time_ms == reading.time_ms))
        labels = reading.labels if has_labels else subject.labels
        renewed_ms = float("inf") if order == "step" else reading.time_ms
        if labels != subject.labels:
            self._select(subject, labels, reading.arrival_ms, absent_excludes=False)
        if order != "repeated":
            for rule in rules:
                if 0 < rule.silent_ms <= reading.arrival_ms - subject.active_ms:
                    subject.durations.pop(rule.name, None)
            subject.active_ms, subject.heard_ms, subject.is_dead = reading.arrival_ms, None, False
        if previous and order == "step":
            step_ms = reading.time_ms - reading.elapsed(previous) - previous.time_ms
            for name in subject.durations.keys() & running:
                subject.durations[name] += step_ms
            subject.followed = previous._replace(time_ms=previous.time_ms + step_ms)
            previous = subject.followed if reading.elapsed(previous) else None
        elif previous and order == "stuck" and running:
            reading = reading._replace(arrival_ms=previous.arrival_ms)
        for rule in rules:
            if rule.kind() == "silence" and order != "repeated" and rule.name in subject.open:
                if max(reading.arrival_ms - subject.durations.setdefault(rule.name, reading.arrival_ms), 0) >= rule.clear_for_ms:
                    self._clear(subject, rule.name, "sign_of_life", reading.time_ms, reading.value, labels)
            elif rule.kind() == "readings" and order in FOLLOWED and subject.expired.get((rule.name, ""), renewed_ms) <= renewed_ms:
                self._judge_reading(subject, rule, reading, previous)
        subject.labels = labels
        if order in FOLLOWED:
            subject.unfollowed = subject.unfollowed.after(order, previous, reading, subject.metric is None)
            subject.followed = reading
            subject.renew([""], renewed_ms)
        self._drop_admissions(subject)

    def _judge_reading(self, subject: Subject, rule: AlarmRule, reading: Seen, previous: Seen | None) -> None:
        self._expire_before(subject, rule, reading)
        if rule.name in subject.durations and _duration_end(subject, rule) <= reading.time_ms:
            self._complete_duration(subject, rule)
        variables: dict[str, Value] = {"value": reading.value, "time_ms": reading.time_ms}
        if previous:
            variables |= {"previous.value": previous.value, "previous.time_ms": previous.time_ms}
        self._judge(subject, rule, (reading.time_ms, reading.time_ms), reading.value, reading.labels, variables)

    def _judge(
        self,
        subject: Subject,
        rule: AlarmRule,
        span: tuple[int, int],
        value: float | None,
        labels: Labels,
        numbers: Variables,
        written_ms: int | None = None,
    ) -> None:
        start, end = span
        raises, clears = _verdict(rule, self._variables(subject, labels) | dict(numbers))
        is_open = rule.name in subject.open
        changes = clears if is_open else self._selects(rule, subject, labels) and raises
        if changes:
            since_ms = subject.durations.setdefault(rule.name, start)
            if is_open and max(end - since_ms, 0) >= rule.clear_for_ms:
                self._clear(subject, rule.name, "condition", end, value, labels)
            elif not is_open and since_ms + rule.for_ms <= end:
                self._raise(subject, rule, since_ms, end, value, labels, written_ms)
        elif changes is False:
            subject.durations.pop(rule.name, None)
            subject.clearing_changes.pop(rule.name, None)

    def _complete_duration(self, subject: Subject, rule: AlarmRule) -> None:
        end_ms, value = _duration_end(subject, rule), subject.followed and subject.followed.value
        if rule.name in subject.open:
            self._clear(subject, rule.name, "condition", end_ms, value, subject.labels_of(rule.name))
        else:
            self._raise(subject, rule, subject.durations[rule.name], end_ms, value, subject.labels_of(rule.name))

    def see_window(self, device: bytes, metric: str, definition: int, fields: dict[str, object], labels: Labels, closed_ms: int) -> None:
        """A final output."""
        numbers = {f"window.{name}": float(value) for name, value in fields.items() if isinstance(value, int | float)}
        start, end = int(numbers["window.window_start_ms"]), int(numbers["window.window_end_ms"])
        for rule in self._rules(metric):
            if rule.definition != definition:
                continue
            assert rule.raises
            subject = self._add(Subject(device, metric, closed_ms, labels))
            value = next((numbers.get(name) for name in rule.raises.names if name.startswith("window.")), None)
            self._judge(subject, rule, (start, end), value, labels, numbers)

    def pass_deadlines(self, until_ms: int) -> None:
        """Those up to and including this time."""

        def is_due(deadline_ms: int, _: Subject, rule: AlarmRule | None) -> bool:
            return deadline_ms <= (until_ms if rule and rule.kind() in ("readings", "latest") else min(until_ms, self.held_ms))

        def due_entries(subject: Subject) -> Iterator[tuple[int, Subject, AlarmRule | None, bool]]:
            for rule in self._rules(subject.metric):
                if rule.latest or rule.name in subject.open or rule.name in subject.durations:
                    yield from ((it.due_ms, subject, rule, True) for it in self._ageing(subject, rule) if is_due(it.due_ms, subject, None))
            yield from ((*entry, False) for entry in self._deadlines(subject) if is_due(*entry))

        while due := [entry for subject in self.subjects.values() for entry in due_entries(subject)]:
            deadline_ms, subject, rule, is_expiry = min(due, key=lambda entry: (entry[0], entry[1].order()))  # of equals the first
            if rule and is_expiry:
                values = list(self._ageing(subject, rule))
                end_ms = max(it.end_ms for it in values if it.due_ms <= deadline_ms)
                self._expire(subject, rule, [it for it in values if it.end_ms == end_ms or it.due_ms <= deadline_ms], deadline_ms)
            elif rule is None:
                self._forget(subject, deadline_ms)
            elif rule.silent_ms:
                since_ms = subject.last_sign(rule.sign_of_life)
                if subject.heard_ms is not None and since_ms <= subject.active_ms:
                    since_ms = min(subject.heard_ms, since_ms)
                self._raise(subject, rule, since_ms, deadline_ms, subject.followed and subject.followed.value, subject.labels)
            else:
                self._complete_duration(subject, rule)
        for subject in self.subjects.values():
            if wait_ms := self._kept_ms(subject) if self._is_kept(subject) else self.config.windows[0].retention_ms:
                subject.is_dead |= is_due(wait_end(self.outages, subject.last_sign(), wait_ms), subject, None)

    def _deadlines(self, subject: Subject) -> Iterator[tuple[int, Subject, AlarmRule | None]]:
        """Those of the rules in their order, then that of forgetting."""
        for rule in self._rules(subject.metric):
            if rule.kind() == "silence" and rule.name not in subject.open and self._selects(rule, subject, subject.labels):
                since_ms = subject.admitted.get(rule.name, subject.last_sign(rule.sign_of_life))
                yield wait_end(self.outages, since_ms, rule.silent_ms), subject, rule
            elif rule.kind() == "readings" and rule.name in subject.durations and (last := subject.followed):
                yield wait_end(self.unreadable, last.arrival_ms, _duration_end(subject, rule) - last.time_ms), subject, rule
            elif rule.latest and rule.name in subject.durations:
                time_ms, arrival_ms = subject.paces[rule.name]
                yield wait_end(self.unreadable, arrival_ms, _duration_end(subject, rule) - time_ms), subject, rule
        if not self._is_kept(subject):
            yield wait_end(self.outages, subject.last_sign(), self._kept_ms(subject)), subject, None

    def _is_kept(self, subject: Subject) -> bool:
        """Whether it is never forgotten, because of an open alarm."""
        return bool(subject.open) and not self.config.windows[0].retention_ms and self.config.input.alarm_retention_ms is None

    def _kept_ms(self, subject: Subject) -> int:
        longest_ms = max(max(rule.silent_ms, rule.for_ms, rule.clear_for_ms, *rule.ages.values()) for rule in self.config.alarms)
        kept_ms = self.config.windows[0].retention_ms or 0
        is_waiting = any(it.kind() == "readings" and it.name in subject.durations for it in self.config.alarms)
        has_raised = subject.raised or subject.raised_on_windows
        if not kept_ms or has_raised or subject.excluded or subject.admitted or is_waiting or subject.latest:
            kept_ms += (self.config.input.alarm_retention_ms or 30 * 86_400_000) + longest_ms
        return kept_ms

    def change(self, config: Config, log_time_ms: int, known: list[tuple[int, bytes, str, Labels]]) -> None:
        """Continues with other settings. `known` has the watermark, device, metric and labels of each series."""
        before = self.config.alarms
        old = {(rule.name, rule.kind()) for rule in self.config.alarms}
        self.config = config
        values = config.input.values
        names_all = values and not any(value.members or value.name_pointer is not None for value in values)
        for subject in sorted(self.subjects.values(), key=Subject.order):
            is_gone = names_all and subject.metric not in (None, *(value.name for value in values))
            rules = [] if is_gone else self._rules(subject.metric)
            kept = {rule.name for rule in rules if (rule.name, rule.kind()) in old}
            for name in sorted(subject.open.keys() - kept):
                self._clear(subject, name, "rule_removed", max(log_time_ms, subject.active_ms), None, subject.labels_of(name))
            subject.durations = {name: since_ms for name, since_ms in subject.durations.items() if name in kept}
            ageing = {(rule.name, metric) for rule in self._rules(subject.metric) for metric in rule.ages}
            subject.expired = {mark: ms for mark, ms in subject.expired.items() if mark in ageing}
            self._drop_values(subject, {value.name for value in values} if names_all else None, log_time_ms)
            if not self._needs_signs(subject.metric):
                subject.signs = {}
            self._follow_row(subject, log_time_ms)
            for rule in rules:
                if not any(
                    it.watches(subject.metric)
                    and (it.name, it.kind(), it.texts, it.ages) == (rule.name, rule.kind(), rule.texts, rule.ages)
                    for it in before
                ):
                    self._judge_held(subject, rule, log_time_ms)
            self._judge_by_row(subject, log_time_ms)
            if not rules:
                del self.subjects[subject.device, subject.metric]
        for heard_ms, device, name, labels in sorted(known, reverse=True):
            for metric in (None, name):
                is_gone = names_all and metric not in (None, *(value.name for value in values))
                had_all = any(it.watches(metric) and not it.latest for it in before)
                if not is_gone and any(it.silent_ms for it in self._rules(metric)) and not had_all:
                    self._add(Subject(device, metric, log_time_ms, labels, heard_ms=heard_ms))

    def _drop_values(self, subject: Subject, mapped: set[str] | None, now_ms: int) -> None:
        if not (latest := subject.latest):
            return
        rules = [rule for rule in self.config.alarms if rule.latest]
        unmapped = set() if mapped is None else latest.values.keys() - mapped
        for metric in unmapped | latest.values.keys() - {metric for rule in rules for metric in rule.latest}:
            latest.drop(metric)
        latest.labels = {rule.name: latest.labels[rule.name] for rule in rules if rule.name in latest.labels}
        for rule in rules:
            if unmapped.intersection(rule.latest) or latest.values.keys().isdisjoint(rule.latest):
                self._clear(subject, rule.name, "rule_removed", max(now_ms, subject.active_ms), None, subject.labels_of(rule.name))
            if not subject.newest(rule):
                subject.durations.pop(rule.name, None)
                subject.clearing_changes.pop(rule.name, None)
        subject.latest = latest if rules else None

    def _judge_held(self, subject: Subject, rule: AlarmRule, now_ms: int) -> None:
        if not self._selects(rule, subject, subject.labels_of(rule.name)):
            self._clear(subject, rule.name, "rule_removed", max(now_ms, subject.active_ms), None, subject.labels_of(rule.name))
            return
        self._expire_by(subject, rule, now_ms)
        if rule.kind() in ("readings", "latest") and (held := subject.newest(rule)):
            self._judge_values(subject, rule, held.time_ms + max(now_ms - held.arrival_ms, 0), now_ms)

    def switch_table(self, rows: Rows, now_ms: int, written_ms: int | None) -> None:
        before, self.rows = self.rows, rows
        for subject in sorted(self.subjects.values(), key=Subject.order):
            if before.get(subject.device) != rows.get(subject.device):
                held, dated_ms = subject.followed, written_ms
                if held and written_ms is not None and not held.is_untimed:
                    dated_ms = max(written_ms, held.time_ms)
                for rule in self._rules(subject.metric):
                    earlier_ms = subject.clearing_changes.get(rule.name)
                    if earlier_ms is not None and written_ms is not None and earlier_ms + rule.clear_for_ms <= written_ms:
                        self._complete_duration(subject, rule)
                self._follow_row(subject, now_ms, dated_ms)
                self._judge_by_row(subject, now_ms, dated_ms, written_ms)

    def _reads_table(self, *conditions: Condition | None) -> bool:
        return not self.config.devices.names().isdisjoint(_names(*conditions))

    def _follow_row(self, subject: Subject, now_ms: int, dated_ms: int | None = None) -> None:
        of_row = self.config.devices.labels(self.rows, subject.device)
        subject.labels = subject.labels | of_row
        if subject.latest:
            subject.latest.labels = {name: labels | of_row for name, labels in subject.latest.labels.items()}
        self._select(subject, subject.labels, now_ms, absent_excludes=True, dated_ms=dated_ms)

    def _select(self, subject: Subject, labels: Labels, now_ms: int, absent_excludes: bool, dated_ms: int | None = None) -> None:
        filters = {rule.name: rule.only for rule in self._rules(subject.metric) if rule.only and self._reads_table(rule.only)}
        subject.excluded &= filters.keys()
        for name, only in filters.items():
            selects = only.truth(self._variables(subject, subject.latest.labels.get(name, labels) if subject.latest else labels))
            if selects and name in subject.excluded:
                subject.excluded.remove(name)
                subject.admitted[name] = now_ms
            elif selects is False or (selects is None and absent_excludes):
                subject.excluded.add(name)
                cleared_ms = max(now_ms, subject.active_ms) if dated_ms is None else dated_ms
                self._clear(subject, name, "excluded", cleared_ms, None, subject.labels_of(name))
        self._drop_admissions(subject)

    def _drop_admissions(self, subject: Subject) -> None:
        rules = [rule for rule in self._rules(subject.metric) if rule.name in subject.admitted and self._reads_table(rule.only)]
        signs = {rule.name: subject.last_sign(rule.sign_of_life) for rule in rules if rule.silent_ms}
        subject.admitted = {name: subject.admitted[name] for name, sign_ms in signs.items() if subject.admitted[name] > sign_ms}

    def _judge_by_row(self, subject: Subject, now_ms: int, dated_ms: int | None = None, written_ms: int | None = None) -> None:
        for rule in self._rules(subject.metric):
            if rule.kind() not in ("readings", "latest") or not self._reads_table(rule.raises, rule.clears, rule.only):
                continue
            if any(name.startswith("previous.") for name in _names(rule.raises, rule.clears)):
                continue
            self._expire_by(subject, rule, now_ms)
            if not (held := subject.newest(rule)):
                continue
            labels = subject.labels_of(rule.name)
            raises, clears = _verdict(rule, self._variables(subject, labels) | _held_variables(subject, rule))
            changes = clears if rule.name in subject.open else raises and self._selects(rule, subject, labels)
            if not (changes and rule.name in subject.durations):
                time_ms = held.time_ms + max(now_ms - held.arrival_ms, 0)
                number = None
                if dated_ms is not None and not (rule.clear_for_ms if rule.name in subject.open else rule.for_ms):
                    time_ms, number = dated_ms, written_ms
                self._judge_values(subject, rule, time_ms, now_ms, number)
            if written_ms is not None and rule.name in subject.open and rule.name in subject.durations:
                subject.clearing_changes.setdefault(rule.name, written_ms)

    def _variables(self, subject: Subject, labels: Labels) -> dict[str, Value]:
        names: dict[str, Value] = {"device": subject.device.decode(), "metric": subject.metric or ""}
        names |= self.config.devices.variables(self.rows, subject.device)
        return names | {f"labels.{name}": label for name, label in labels.items() if label is not None}

    def _selects(self, rule: AlarmRule, subject: Subject, labels: Labels) -> bool | None:
        """The result of `only`. The reference takes every failure for an absent label."""
        if self._reads_table(rule.only):
            return rule.name not in subject.excluded
        return rule.only.truth(self._variables(subject, labels)) if rule.only else True

    def _all_labels(self, name: str, labels: Labels) -> Labels:
        own = {label.name: labels.get(label.name) for label in self.config.input.labels}
        return own | next((rule.labels for rule in self.config.alarms if rule.name == name), {})

    def _rules(self, metric: str | None) -> list[AlarmRule]:
        return [rule for rule in self.config.alarms if rule.watches(metric)]

    def _raise(
        self,
        subject: Subject,
        rule: AlarmRule,
        since_ms: int,
        time_ms: int,
        value: float | None,
        labels: Labels,
        written_ms: int | None = None,
    ) -> None:
        if rule.definition is not None:
            count = subject.raised_on_windows = subject.raised_on_windows + 1
        else:
            counter = subject.latest if rule.latest and subject.latest else subject
            count = counter.raised = counter.raised + 1
        subject.durations.pop(rule.name, None)
        number = count if written_ms is None else max(written_ms, 0)
        identity = json_text.write([rule.name, subject.device.decode(), subject.metric, self.partition, time_ms, number])
        subject.open[rule.name] = Open(sha256(identity.encode()).hexdigest()[:32], since_ms, time_ms, self._all_labels(rule.name, labels))
        self._publish(subject, rule.name, "raised", "silence" if rule.silent_ms else "condition", time_ms, value, labels)

    def _clear(self, subject: Subject, name: str, reason: str, time_ms: int, value: float | None, labels: Labels) -> None:
        """Ends a duration, and clears an open alarm."""
        subject.durations.pop(name, None)
        subject.clearing_changes.pop(name, None)
        if name in subject.open:
            self._publish(subject, name, "cleared", reason, time_ms, value, labels)
            del subject.open[name]

    def _cells(self, subject: Subject, name: str) -> dict[str, object]:
        """Those that the rule's conditions name."""
        rule = next(rule for rule in self.config.alarms if rule.name == name)
        named = _names(rule.raises, rule.clears, rule.only)
        cells = sorted(self.config.devices.variables(self.rows, subject.device).items())
        return {
            variable.removeprefix("row."): cell if isinstance(cell, bool | str) else json_text.NumberText(shortest(float(cell)))
            for variable, cell in cells
            if variable in named
        }

    def _publish(self, subject: Subject, name: str, state: str, reason: str, time_ms: int, value: float | None, labels: Labels) -> None:
        alarm = subject.open[name]
        labels = self._all_labels(name, labels)
        event: dict[str, object] = {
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
        }
        rule = next((rule for rule in self.config.alarms if rule.name == name), None)
        if rule and rule.latest and reason == "condition":
            event["latest"] = {metric: json_text.NumberText(shortest(held)) for metric, held in subject.held(rule).items()}
        event["labels"] = labels
        if list(labels.items()) != list(alarm.labels.items()):
            event["raised_labels"] = alarm.labels
        if state == "raised" and (cells := self._cells(subject, name)):
            event["row"] = cells
        if rule and rule.summary is not None:
            event["summary"] = rule.summary
        self.events.append(json_text.write(event))


def _duration_end(subject: Subject, rule: AlarmRule) -> int:
    return subject.durations[rule.name] + (rule.clear_for_ms if rule.name in subject.open else rule.for_ms)


def _held_variables(subject: Subject, rule: AlarmRule) -> dict[str, Value]:
    newest = subject.newest(rule)
    assert newest
    latest = {f"latest.{name}": value for name, value in subject.held(rule).items()}
    return {"value": newest.value, "time_ms": newest.time_ms, **latest}


def _names(*conditions: Condition | None) -> set[str]:
    return {name for condition in conditions if condition for name in condition.names}


def _verdict(rule: AlarmRule, variables: Variables) -> tuple[bool | None, bool | None]:
    """Whether to raise, and whether to clear. None is neither true nor false."""
    assert rule.raises
    raises = rule.raises.truth(variables)
    if rule.clears and not raises:
        return raises, rule.clears.truth(variables)
    return raises, None if raises is None else not raises
