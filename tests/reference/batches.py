"""The order in which the candidates of one record are applied (docs/reference/semantics.md, section 4)."""

from collections import defaultdict

from candidates import Candidate
from input_config import Input
from order import STEP_MIN_MS
from records import Record, Refused
from times import is_replaced, plausible


def in_order(found: list[Candidate], rules: Input, record: Record, arrival_ms: int) -> list[Candidate]:
    """Each series keeps its places, and fills them in the order of its times."""
    places: dict[tuple[object, object], list[int]] = defaultdict(list)
    for place, candidate in enumerate(found):
        if _has_series(candidate):
            places[candidate.device, candidate.metric].append(place)
    ordered = list(found)
    for own in places.values():
        counts_as: dict[int, float] = {}
        following = float("inf")
        for place in reversed(own):
            sent_ms = found[place].time_ms
            if not isinstance(sent_ms, Refused) and not isinstance(time_ms := plausible(rules, record, sent_ms), Refused):
                is_trusted = time_ms <= arrival_ms + STEP_MIN_MS and not is_replaced(rules, record, sent_ms)
                following = time_ms if is_trusted else min(time_ms, following)
            counts_as[place] = following
        for place, source in zip(own, sorted(own, key=counts_as.__getitem__), strict=True):
            ordered[place] = found[source]
    return ordered


def _has_series(candidate: Candidate) -> bool:
    if candidate.is_left_out or isinstance(candidate.device, Refused) or not isinstance(candidate.metric, str):
        return False
    return not isinstance(candidate.value, Refused) or candidate.value.reason == "missing"
