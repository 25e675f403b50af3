"""[[alarm]]."""

import re
from dataclasses import dataclass, field

from conditions import Condition
from input_config import Input
from output_config import Output, field_names
from tables import BadConfig, Table, is_unique
from window_config import WindowRule

MAX_ALARMS = 64
MIN_SILENT_MS = 10_000
OF_READING = {"value", "time_ms", "previous.value", "previous.time_ms"}


@dataclass
class AlarmRule:
    name: str
    metrics: list[str] | None  # None: all
    silent_ms: int = 0  # 0: the rule has conditions
    raises: Condition | None = None
    clears: Condition | None = None
    for_ms: int = 0
    definition: int | None = None  # the position of the [[window]], for a rule on windows
    clear_for_ms: int = 0
    sign_of_life: str = "new_reading"
    only: Condition | None = None
    labels: dict[str, str] = field(default_factory=dict)
    summary: str | None = None
    texts: tuple[str | None, ...] = ()  # of its conditions
    latest: tuple[str, ...] = ()  # the metrics that it reads as `latest`, in order
    awaited: tuple[str, ...] = ()  # those that it does not test with has()
    ages: dict[str, int] = field(default_factory=dict)  # by metric; "" is that of a series

    def kind(self) -> str | int:
        if self.definition is not None:
            return self.definition
        return "silence" if self.silent_ms else "latest" if self.latest else "readings"

    def watches(self, metric: str | None) -> bool:
        """The metric None stands for the device."""
        if self.metrics is None:
            return (metric is None) == bool(self.silent_ms or self.latest)
        return metric in self.metrics


def read(root: Table, rules: Input, windows: list[WindowRule], output: Output, of_table: set[str]) -> list[AlarmRule]:
    known = {"device", "metric", *OF_READING, *of_table}
    known |= {f"labels.{label.name}" for label in rules.labels} | {f"window.{name}" for name in _numbers(output)}
    alarms = [_rule(table, known, windows) for table in root.tables("alarm")]
    if len(alarms) > MAX_ALARMS or not is_unique([alarm.name for alarm in alarms]):
        raise BadConfig(f"[[alarm]] can be there up to {MAX_ALARMS} times, each with a name of its own")
    return alarms


def _numbers(output: Output) -> set[str]:
    """The fields of a final output that are numbers."""
    has_spread = output.variance != "none"
    optional = {"variance": has_spread, "stddev": has_spread, "time_weighted_mean": output.time_weighted_mean, "increase": output.increase}
    return {name for name in field_names(output) if optional.get(name, True)} - {"device", "metric", "window", "overflow", "final"}


def _rule(table: Table, known: set[str], windows: list[WindowRule]) -> AlarmRule:
    rule = AlarmRule(table.required("name"), table.take("metrics"), table.duration("silent", None) or 0)
    if not re.fullmatch("[A-Za-z0-9_.-]{1,64}", rule.name):
        table.refuse("name: 1 to 64 of A-Z a-z 0-9 _ - .")
    if rule.metrics == []:
        table.refuse("metrics: at least one")
    rule.texts = tuple(table.content.get(key) for key in ("raise", "clear", "only"))
    rule.clear_for_ms = table.duration("clear_for", None) or 0
    rule.only = Condition(table.take("only")) if "only" in table.content else None
    rule.labels = dict(sorted(table.take("labels", {}).items()))
    rule.summary = table.take("summary")
    if not rule.silent_ms:
        _read_conditions(rule, table, known, windows)
    elif not MIN_SILENT_MS <= rule.silent_ms < (windows[0].retention_ms or float("inf")):
        table.refuse("silent: at least 10s, and below retention")
    else:
        rule.sign_of_life = table.take("sign_of_life", "new_reading", ["new_reading", "any_record", "counted_reading"])
    table.finish()
    return rule


def _read_conditions(rule: AlarmRule, table: Table, known: set[str], windows: list[WindowRule]) -> None:
    rule.raises = Condition(table.required("raise"))
    rule.clears = Condition(table.take("clear")) if "clear" in table.content else None
    rule.for_ms = table.duration("for", None) or 0
    names = {*rule.raises.names, *(rule.clears.names if rule.clears else [])}
    of_latest = {name for name in names if name.startswith("latest.")}
    rule.latest = tuple(sorted((name.removeprefix("latest.") for name in of_latest), key=str.encode))
    tested = rule.raises.tested | (rule.clears.tested if rule.clears else set())
    rule.awaited = tuple(metric for metric in rule.latest if f"latest.{metric}" not in tested)
    if isinstance(table.content.get("max_age"), dict):
        ages = table.table("max_age")
        rule.ages = {metric: age_ms for metric in rule.latest if (age_ms := ages.duration(metric, None))}
        ages.finish()
    elif age_ms := table.duration("max_age", None):
        rule.ages = dict.fromkeys(rule.latest or [""], age_ms)
    names -= of_latest
    if rule.latest and (rule.metrics or any(name.split(".")[0] in ("value", "metric", "previous", "window") for name in names)):
        table.refuse("a rule with latest cannot have metrics, or use value, metric, previous or window")
    if not names <= known:
        table.refuse(f"unknown: {', '.join(sorted(names - known))}")
    if any(name.startswith("window.") for name in names):
        if names & OF_READING or rule.ages:
            table.refuse("a rule cannot use both window and the variables of a reading, or max_age")
        window_names = [window.name for window in windows]
        rule.definition = window_names.index(table.take("window", window_names[0] if len(windows) == 1 else None, window_names))
