"""The marks on the dashboards' graphs. tests/with-kafka/metrics/marks.rs tests their queries.

Grafana runs an annotation as a range query of about 100 steps, at least a minute each, and rounds its start and end down to a step.
With useValueForTime, each value is the time of a mark in milliseconds. Values of one series that are at most a step apart become one mark.
"""


def outages(matchers: str) -> str:
    """The start of each outage. An outage has its own series, with the same value on all nodes and at all steps."""
    starts = f"hotspare_outage_start_timestamp_seconds{{{matchers}}}"
    in_range = f"last_over_time({starts}[$__range] @ end())"
    # Nodes export an outage after its end, which may be after the end of the graph.
    later = f"last_over_time({starts}[1d] @ end() offset -1d)"
    return f"1000 * min by (cluster, kind, cause, at) ({in_range} or {later})"


def changes(info: str, labels: str) -> str:
    """When a node first showed label values that no node had before. All series of `info` have the value 1."""
    # timestamp() would be more exact, but in a subquery of 30 days Prometheus 2.42 needs minutes for it.
    seen = f"(max by (cluster, slot, {labels}) ({info}) * time())"
    last_seen = f"max_over_time({seen}[1d:30s])"
    # A node that is down or not scraped keeps its last values, so its return is no change.
    before = f"({last_seen} == on (cluster, slot) group_left () max by (cluster, slot) ({last_seen}))"
    # Each step looks ahead, because the last step is before the end of the graph.
    first = f"min by (cluster, {labels}) (min_over_time({seen}[$__interval:30s] offset -$__interval))"
    return f"1000 * ({first} and on (cluster) {last_seen} unless on (cluster, {labels}) {before})"


def annotations(datasource: dict[str, object], cluster: str) -> list[dict[str, object]]:
    """All marks, for the clusters that the matcher `cluster` selects."""
    failovers = outages(f'{cluster},kind="failover",drill="false"')
    drills = outages(f'{cluster},drill="true"')
    standstills = outages(f'{cluster},kind="standstill",drill="false"')
    versions = changes(f"hotspare_build_info{{{cluster}}}", "version, commit")
    # The hashes are those of a node's file. They are in force if the node has restored a replica, and no node reports a mismatch.
    in_force = (
        f"hotspare_config_info{{{cluster}}}"
        f" and on (cluster, slot) hotspare_restore_seconds_count{{{cluster}}} > 0"
        f" unless on (cluster) hotspare_config_mismatch{{{cluster}}} > 0"
        # A scrape can see an edited file before the node has reported the mismatch.
        f" unless on (cluster) hotspare_config_mismatch{{{cluster}}} offset -1m > 0"
    )
    settings = changes(in_force, "hash, semantics_hash")
    marks = [
        ("failovers", "red", failovers, "Failover: {{cause}}", "{{cluster}}"),
        ("drills", "blue", drills, "Drill: {{kind}}, {{cause}}", "{{cluster}}"),
        ("standstills", "orange", standstills, "Standstill: {{cause}}", "{{cluster}}"),
        ("versions", "green", versions, "First node with version {{version}}", "{{cluster}}, commit {{commit}}"),
        ("settings", "purple", settings, "Settings changed", "{{cluster}}, hash {{hash}}, semantics_hash {{semantics_hash}}"),
    ]
    return [
        {
            "name": name,
            "datasource": datasource,
            "enable": True,
            "iconColor": colour,
            "expr": expr,
            "titleFormat": title,
            "textFormat": text,
            "useValueForTime": True,
        }
        for name, colour, expr, title, text in marks
    ]
