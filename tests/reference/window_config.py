"""[window] and [[window]]."""

import re
from dataclasses import dataclass, field

from tables import BadConfig, Table, is_unique

MAX_WINDOWS = 16
MAX_FILLED = 20_000
DEFAULT_GRACE_MS = 300_000
DEFAULT_IDLE_CLOSE_MS = 35 * 86_400_000


@dataclass
class WindowRule:
    name: str | None
    kind: str
    size_ms: int | None
    advance_ms: int | None
    gap_ms: int | None
    unit: str | None  # of calendar windows; so is zone
    zone: str | None
    grace_ms: int
    idle_close_ms: int | None
    retention_ms: int | None
    offset_ms: int = 0
    starts_ms: tuple[int, ...] = (0,)  # after local midnight
    closes_early: bool = False
    fill_ms: int | None = None
    omitted: frozenset[str] = frozenset()  # of grace and idle_close
    since: float = float("-inf")  # its windows begin after this time
    before: list = field(default_factory=list)  # (newest time, rule) of each earlier grace


def read(root):
    """The definitions, in their order: those of [[window]], or the one of [window]."""
    content = root.take("window", {})
    tables = content if isinstance(content, list) else [content]
    rules = [_rule(Table("window", table)) for table in tables]
    if not 1 <= len(rules) <= MAX_WINDOWS:
        raise BadConfig(f"[[window]] can be there up to {MAX_WINDOWS} times")
    names = [rule.name for rule in rules]
    if len(rules) > 1 and (None in names or not is_unique(names)):
        raise BadConfig("[[window]] name: each needs one of its own")
    if len({rule.retention_ms for rule in rules}) > 1:
        raise BadConfig("[[window]] retention must be the same in all")
    return rules


def _starts(table: Table, most: int) -> tuple[int, ...]:
    texts = set(table.take("starts_at", ["00:00"]))
    if not 1 <= len(texts) <= most or not all(re.fullmatch("([01][0-9]|2[0-3]):[0-5][0-9]", text) for text in texts):
        table.refuse(f"starts_at: 1 to {most} times such as 06:00")
    return tuple((int(text[:2]) * 60 + int(text[3:])) * 60_000 for text in sorted(texts))


def _rule(table):
    omitted = frozenset(key for key in ("grace", "idle_close") if key not in table.content)
    kind = table.take("kind", "tumbling", ["tumbling", "hopping", "session", "calendar"])
    rule = WindowRule(
        name=table.take("name"),
        kind=kind,
        size_ms=table.duration("size", "1h") if kind in ("tumbling", "hopping") else None,
        advance_ms=table.duration("advance", None) if kind == "hopping" else None,
        gap_ms=table.duration("gap", None) if kind == "session" else None,
        unit=table.take("unit", None, ["hour", "day", "week", "month"]) if kind == "calendar" else None,
        zone=table.zone("zone", "UTC") if kind == "calendar" else None,
        grace_ms=table.duration("grace", "0s", may_be_zero=True),
        idle_close_ms=table.duration("idle_close", "off", may_be_off=True),
        retention_ms=table.duration("retention", "off", may_be_off=True),
    )
    if rule.size_ms:
        rule.offset_ms = table.duration("offset", "0s", may_be_zero=True)
    if rule.unit in ("day", "week", "month"):
        rule.starts_ms = _starts(table, 24 if rule.unit == "day" else 1)
    rule.closes_early = table.take("idle_close_early", False, [False, bool(rule.idle_close_ms)])
    if rule.idle_close_ms and kind != "session" and not rule.closes_early:
        rule.fill_ms = table.duration("fill", None)
    table.finish()
    rule.omitted = omitted
    if "grace" in omitted:
        rule.grace_ms = min(DEFAULT_GRACE_MS, 5 * (rule.advance_ms or rule.size_ms or DEFAULT_GRACE_MS))
    if "idle_close" in omitted and rule.retention_ms is None:
        rule.idle_close_ms = DEFAULT_IDLE_CLOSE_MS
    step_ms = rule.advance_ms or rule.size_ms or (3_600_000 if rule.unit == "hour" else 86_400_000)
    if rule.fill_ms and rule.fill_ms // step_ms * len(rule.starts_ms) > MAX_FILLED:
        table.refuse(f"fill spans more than {MAX_FILLED} windows")
    if rule.name == "":
        table.refuse("name is empty")
    if kind == "hopping" and not (rule.advance_ms and rule.advance_ms <= rule.size_ms <= 100_000 * rule.advance_ms):
        table.refuse("advance: 0 < advance <= size <= 100000 * advance")
    if kind == "session" and rule.gap_ms is None:
        table.refuse("gap is required")
    if None not in (rule.retention_ms, rule.idle_close_ms) and rule.retention_ms < rule.idle_close_ms:
        table.refuse("retention must be at least idle_close")
    return rule
