"""Settings that take the place of others while a partition goes on (docs/reference/semantics.md, section 10)."""

from dataclasses import replace

from config import Config
from input_config import Input
from shapes import window_after, windows_of
from window_config import WindowRule


def changed(old: Config, new: Config, newest_ms: float) -> Config:
    """The new settings, with what of the old ones still holds."""
    windows = [_continued(rule, new_rule, newest_ms) for rule, new_rule in zip(old.windows, new.windows)]
    windows += [replace(rule, since=newest_ms) for rule in new.windows[len(old.windows):]]
    since = {value.name: value.since for value in old.input.values}
    values = [replace(value, since=since.get(value.name, newest_ms)) for value in new.input.values]
    mappings = old.mappings
    if newest_ms > float("-inf") and _is_remapped(old.input, new.input):
        starts = [window_after(rule, *windows_of(rule, newest_ms)[-1])[0] for rule in old.windows if rule.kind != "session"]
        mappings += ((min(starts, default=newest_ms + 1), old.input),)
    outputs = (*old.outputs, (newest_ms, old.output))
    return replace(new, windows=windows, input=replace(new.input, values=values), mappings=mappings[-8:], outputs=outputs)


def _is_remapped(old: Input, new: Input) -> bool:
    keys = ("device", "time", "senml_split", "records", "records_object", "decode", "decode_base64", "documents", "labels")
    return any(getattr(old, key) != getattr(new, key) for key in keys) or not _sources(old) <= _sources(new)


def _sources(rules: Input) -> set[tuple]:
    return {(value.name, value.pointer, value.senml_metric, value.scale, value.offset) for value in rules.values}


def breaks(config: Config, metric: str) -> list[int]:
    """The switches that no hold and no step of the metric crosses."""
    successors = [rules for _, rules in config.mappings[1:]] + [config.input]
    pairs = zip(config.mappings, successors)
    return [switch for (switch, old), new in pairs if any(name in (metric, None) for name, *_ in _sources(new) - _sources(old))]


def _continued(old: WindowRule, new: WindowRule, newest_ms: float) -> WindowRule:
    if "grace" in new.omitted and old.grace_ms == 0:
        new = replace(new, grace_ms=0)
    if "idle_close" in new.omitted and old.idle_close_ms is None:
        new = replace(new, idle_close_ms=None)
    has_other_grace = old.grace_ms != new.grace_ms and newest_ms > float("-inf")
    before = old.before + [(newest_ms, old)] if has_other_grace else old.before
    return replace(new, since=old.since, before=before)


def judges_silence(config: Config) -> bool:
    return config.output.emit == "on_time" or any(rule.idle_close_ms is not None or rule.retention_ms is not None for rule in config.windows)


def grace(rule: WindowRule, start: int) -> int:
    """That of the windows that begin there."""
    return next((before.grace_ms for newest_ms, before in rule.before if start <= newest_ms), rule.grace_ms)


def closes_at(rule: WindowRule, start: int, end: int) -> int:
    """The watermark at which a window closes. Those that began before a change are first."""
    earlier = [closes_at(before, *windows_of(before, newest_ms)[-1]) for newest_ms, before in rule.before if start > newest_ms]
    return max([end + grace(rule, start)] + earlier)
