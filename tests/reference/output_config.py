"""[output] and its tables."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any

from decimals import shortest
from tables import Table, is_unique

OUTCOMES = {"late", "rejected", "missing", "duplicate", "null_record"}
ALWAYS = ("device", "metric", "window", "partition", "window_start_ms", "window_end_ms", "count", "sum", "mean", "min", "max",
          "first", "first_ms", "last", "last_ms", "overflow", "final")
IF_CONFIGURED = ("variance", "stddev", "time_weighted_mean", "increase")
NO_TAGS = ("time", "_field", "_measurement")


@dataclass
class HoldRule:
    hold_ms: int
    missing_ends_hold: bool
    covered: bool
    integral_ms: int | None


@dataclass
class CounterRule:
    max_step: float | None
    max_rate: float | None
    max_rate_per_ms: int
    wrap_at: float | None
    both_ways: bool
    restarts: bool
    falls_back: bool = False
    restarts_each: str | None = None
    restarts_on_fall: Sequence[str] = ()
    never_restarts: Sequence[str] = ()
    last_restart: Callable[[int], int] | None = None  # the latest scheduled restart up to a time
    kind: str | None = None  # the list that names the metric

    def of_metric(self, metric: str) -> "CounterRule":
        if metric in self.restarts_on_fall:
            return replace(self, kind="restarts_on_fall", wrap_at=None, both_ways=False, falls_back=False)
        if metric in self.never_restarts:
            return replace(self, kind="never_restarts", last_restart=None)
        return self


@dataclass
class Extra:
    """A table that adds fields, such as [output.increase]."""
    setting: object  # a HoldRule, a CounterRule, the unit of directions, or the percentages
    metrics: list | None  # None: all

    def is_for(self, metric):
        return self.metrics is None or metric in self.metrics


@dataclass
class Output:
    format: str
    emit: str
    variance: str
    dead_letter: list
    time_weighted_mean: Extra | None
    increase: Extra | None
    percentiles: Extra | None
    circular_mean: Extra | None

    def is_in_order_of_time(self, metric):
        """Whether the metric has an aggregate for which the order of the readings matters."""
        return any(extra is not None and extra.is_for(metric) for extra in (self.time_weighted_mean, self.increase))


def setting_for(extra: Extra | None, metric: str) -> Any:
    return extra.setting if extra and extra.is_for(metric) else None


def counter_rule(output: Output, metric: str) -> CounterRule | None:
    rule: CounterRule | None = setting_for(output.increase, metric)
    return rule.of_metric(metric) if rule else None


def read(table):
    output = Output(
        emit=table.take("emit", "final", ["final", "on_time"]),  # "changes" depends on commits, which a log file does not show
        format=table.take("format", "json", ["json", "connect", "influx"]),
        variance=table.take("variance", "none", ["none", "sample", "population"]),
        dead_letter=table.take("dead_letter", ["late", "rejected"]),
        time_weighted_mean=_extra(table, "time_weighted_mean", _hold),
        increase=_extra(table, "increase", _counter),
        circular_mean=_extra(table, "circular_mean", lambda mean: mean.take("unit", "degrees", ["degrees", "radians"])),
        percentiles=_extra(table, "percentiles", _percentages),
    )
    if not set(output.dead_letter) <= OUTCOMES:
        table.refuse("dead_letter: unknown outcome")
    table.finish()
    return output


def _extra(output_table, name, read_setting):
    if name not in output_table.content:
        return None
    table = output_table.table(name)
    extra = Extra(read_setting(table), table.take("metrics"))
    table.finish()
    return extra


def _hold(table: Table) -> HoldRule:
    hold_ms = table.duration("hold", None) or table.refuse("hold is required")
    return HoldRule(hold_ms, table.take("missing_ends_hold", False), table.take("covered", False), table.duration("integral", None))


def _counter(table: Table) -> CounterRule:
    max_step, max_rate, wrap_at = numbers = [table.number(key) for key in ("max_step", "max_rate", "wrap_at")]
    if any(number is not None and number <= 0 for number in numbers):
        table.refuse("max_step, max_rate and wrap_at must be above 0")
    per_ms = table.duration("max_rate_per", "1h") if max_rate else 1
    rule = CounterRule(max_step, max_rate, per_ms, wrap_at, table.take("both_ways", False), table.take("restarts", False),
                       table.take("falls_back", False), table.take("restarts_each"),
                       table.take("restarts_on_fall", []), table.take("never_restarts", []))
    if rule.never_restarts and (rule.wrap_at or rule.both_ways or rule.falls_back):
        table.refuse("never_restarts excludes wrap_at, both_ways and falls_back")
    if set(rule.never_restarts) & set(rule.restarts_on_fall):
        table.refuse("a metric is in restarts_on_fall and in never_restarts")
    return rule


def _percentages(table):
    percentages = [float(percentage) for percentage in table.required("of")]
    if not percentages or not all(0 < percentage <= 100 for percentage in percentages) or not is_unique(percentages):
        table.refuse("of: numbers above 0, at most 100, each of them once")
    return percentages


def percentile_name(percentage):
    return "p" + shortest(percentage).replace(".", "_")


def field_names(output):
    percentages = output.percentiles.setting if output.percentiles else []
    hold, counter = output.time_weighted_mean, output.increase
    enabled = {"covered_ms": hold and hold.setting.covered, "integral": hold and hold.setting.integral_ms,
               "restarts": counter and counter.setting.restarts, "circular_mean": output.circular_mean}
    return {*ALWAYS, *IF_CONFIGURED, *filter(enabled.get, enabled), *map(percentile_name, percentages)}
