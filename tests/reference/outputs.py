"""The fields of an output."""

import formats
from aggregate import OVERFLOW, mean, nearest, nearest_root, total, variance
from directions import circular_mean
from in_order import by_time
from output_config import percentile_name, setting_for
from percentiles import percentile


def text_of_output(config, partition, series, definition, window, is_final, points=None):
    """The text of a window's output, in the format of the configuration. `points` are judged up to its end."""
    fields, labels, has_overflow = content_of_output(config, partition, series, definition, window, points)
    has_fill = any(rule.fill_ms for rule in config.windows)
    return formats.write(config.output.format, fields, labels, {"overflow": has_overflow, "final": is_final}, has_fill)


def content_of_output(config, partition, series, definition, window, points):
    """The fields, the labels, and whether a result is beyond the doubles."""
    output = config.output_at(window.start)
    readings = sorted(window.readings, key=by_time)
    values = [reading.value for reading in readings]
    first, last = (readings[0], readings[-1]) if readings else (None, None)
    unit = setting_for(output.circular_mean, series.metric)
    fields = {
        "device": series.device.decode(),
        "metric": series.metric,
        **({} if definition.rule.name is None else {"window": definition.rule.name}),
        "partition": partition,
        "window_start_ms": window.start,
        "window_end_ms": window.end,
        "count": len(values),
        "sum": nearest(total(values)),
        "mean": nearest(mean(values)) if values else None,
        "min": min(values, default=None),
        "max": max(values, default=None),
        "first": first and first.value,
        "first_ms": first and first.time_ms,
        "last": last and last.value,
        "last_ms": last and last.time_ms,
        **_spread(output.variance, values),
        **(_in_order(output, series.metric, points, window) if points else {}),
        **({"circular_mean": circular_mean(values, unit)} if unit else {}),
        **_percentiles(output.percentiles, series, values),
    }
    labels = dict(zip((label.name for label in config.input.labels), (last or definition.last_closed).labels))
    has_overflow = OVERFLOW in fields.values()
    fields = {name: None if value is OVERFLOW else value for name, value in fields.items()}
    return fields, labels, has_overflow


def _spread(kind, values):
    if kind == "none":
        return {}
    exact = variance(values, kind) if values else None
    if exact is None:
        return {"variance": None, "stddev": None}
    return {"variance": nearest(exact), "stddev": nearest_root(exact)}


def _in_order(output, metric, points, window):
    fields = {}
    if hold := setting_for(output.time_weighted_mean, metric):
        weighted, covered_ms = points.held(window.start, window.end, hold.hold_ms)
        fields["time_weighted_mean"] = nearest(weighted / covered_ms) if covered_ms else None
        if hold.covered:
            fields["covered_ms"] = covered_ms
        if hold.integral_ms:
            fields["integral"] = nearest(weighted / hold.integral_ms)
    if counter := setting_for(output.increase, metric):
        increase, restarts = points.booked(window.start, window.end)
        fields["increase"] = nearest(increase)
        if counter.restarts:
            fields["restarts"] = restarts
    return fields


def _percentiles(percentiles, series, values):
    if percentiles is None or not percentiles.is_for(series.metric):
        return {}
    return {percentile_name(percentage): percentile(values, percentage) if values else None for percentage in percentiles.setting}
