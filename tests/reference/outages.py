"""How outages stop a wait (docs/reference/semantics.md, section 7)."""

RECONNECT_MS = 60_000


def wait_end(outages: list[tuple[int, int]], start_ms: int, wait_ms: int) -> int:
    end_ms = start_ms + wait_ms
    reconnected_ms = end_ms
    for from_ms, resumed_ms in outages:
        if start_ms < resumed_ms and from_ms < end_ms:
            end_ms += resumed_ms - max(from_ms, start_ms)
            reconnected_ms = max(reconnected_ms, resumed_ms + min(resumed_ms - from_ms, wait_ms, RECONNECT_MS))
    return max(end_ms, reconnected_ms)
