"""The order in which the candidates of one record are applied (docs/reference/semantics.md, section 4)."""

from collections import defaultdict
from dataclasses import replace
from itertools import pairwise

from candidates import Candidate
from input_config import Input
from order import STEP_MIN_MS
from records import Record, Refused
from times import is_replaced, plausible


def in_order(found: list[Candidate], rules: Input, record: Record, arrival_ms: int) -> list[Candidate]:
    """Each series keeps its places, and fills them in the order of its times."""
    ordered = list(found)
    for own in _places_by_series(found):
        times: dict[int, int] = {}
        replaced = set()
        for place in own:
            sent_ms = found[place].time_ms
            if not isinstance(sent_ms, Refused) and not isinstance(time_ms := plausible(rules, record, sent_ms), Refused):
                times[place] = time_ms
                replaced |= {place} if is_replaced(rules, record, sent_ms) else set()
        is_newest_first = len(times) == len(own) > 2 and not replaced and all(one > other for one, other in pairwise(times.values()))
        trusted = {place for place in times.keys() - replaced if is_newest_first or times[place] <= arrival_ms + STEP_MIN_MS}
        counts_as: dict[int, float] = {}
        following = float("inf")
        for place in reversed(own):
            if place in times:
                following = times[place] if place in trusted else min(times[place], following)
            counts_as[place] = following
        for place in times.keys() - replaced - trusted:
            counts_as[place] = max([counts_as[place], *(times[other] for other in trusted if other < place)])
        sources = sorted(own, key=counts_as.__getitem__)
        if sources != own:
            for place, source in zip(own, sources, strict=True):
                ordered[place] = replace(found[source], reordered_until=max(times.values()))
    return ordered


def with_first_pass(found: list[Candidate], earlier: list[Candidate], rules: Input, record: Record) -> list[Candidate]:
    """`earlier` has the same candidates, with the earlier meaning of each local time that occurs twice."""
    found = list(found)
    for own in _places_by_series(found):
        sent = {place: time_ms for place in own if isinstance(time_ms := found[place].time_ms, int)}
        times = {place: time_ms for place in sent if isinstance(time_ms := plausible(rules, record, sent[place]), int)}
        repeated = {
            place: time_ms - sent[place]
            for place in times
            if isinstance(time_ms := earlier[place].time_ms, int) and not is_replaced(rules, record, sent[place])
        }
        directions = [list(times), list(reversed(times))]
        if any(_rise([times[place] for place in places]) for places in directions):
            continue
        for places in directions:
            last, following = next((one, other) for one, other in pairwise(places) if times[one] > times[other])
            first = places[: places.index(following)]
            is_large = 2 * (times[last] - times[following]) >= -repeated.get(last, 0)
            if is_large and _rise([times[place] + (repeated.get(place, 0) if place in first else 0) for place in places]):
                for place in first:
                    found[place] = replace(found[place], time_ms=sent[place] + repeated.get(place, 0))
                break
    return found


def _rise(times_ms: list[int]) -> bool:
    return all(one <= other for one, other in pairwise(times_ms))


def _places_by_series(found: list[Candidate]) -> list[list[int]]:
    places: dict[tuple[object, object], list[int]] = defaultdict(list)
    for place, candidate in enumerate(found):
        if _has_series(candidate):
            places[candidate.device, candidate.metric].append(place)
    return list(places.values())


def _has_series(candidate: Candidate) -> bool:
    if candidate.is_left_out or isinstance(candidate.device, Refused) or not isinstance(candidate.metric, str):
        return False
    return not isinstance(candidate.value, Refused) or candidate.value.reason == "missing"
