"""The dashboards of hotspare, written to JSON by typed builders. Run by deploy/grafana/generate."""

import json
import sys
from pathlib import Path
from string import ascii_uppercase

from grafana_foundation_sdk.builders import common, heatmap, stat, statetimeline, timeseries
from grafana_foundation_sdk.builders import dashboard as db
from grafana_foundation_sdk.builders.prometheus import Dataquery
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import common as types
from grafana_foundation_sdk.models.dashboard import (
    Dashboard,
    DashboardLinkType,
    DashboardSpecialValueMapOptions,
    DataSourceRef,
    SpecialValueMap,
    SpecialValueMatch,
    Threshold,
    ThresholdsMode,
    ValueMap,
    ValueMappingResult,
    VariableOption,
    VariableRefresh,
)
from marks import annotations

SOURCE = DataSourceRef(type_val="prometheus", uid="${datasource}")
C = 'cluster=~"$cluster"'
CS = C + ',slot=~"$slot"'
ALL = VariableOption(text=["All"], value=["$__all"])
# The objective of each sort of failure is a line. "killed" applies to process_dead, "stalled" to stalled, "silent" to the others.
OBJECTIVES = (f'max by (failure) (cluster_failure:hotspare_failover_objective_seconds:max{{{C}}})', "objective: {{failure}}")
# 1 for each cluster whose Raft leader is scraped and has a quorum. Only that node reports the state of the whole cluster.
LED = f"max by (cluster) (hotspare_raft_is_leader{{{C}}} * hotspare_raft_has_leader{{{C}}}) == 1"
KNOWN = f"max by (cluster) (last_over_time(hotspare_raft_has_leader{{{C}}}[1d]))"


def query(expr, legend="", instant=False, form=None):
    target = Dataquery().datasource(SOURCE).expr(expr).legend_format(legend)
    if instant:
        target = target.instant()
    return target.format(form) if form else target


def thresholds(*steps):
    """Steps of (value, colour); the first value is None."""
    return db.ThresholdsConfig().mode(ThresholdsMode.ABSOLUTE).steps([Threshold(value, colour) for value, colour in steps])


def put(panel, title, width, height, text, *targets):
    panel = panel.title(title).description(text).datasource(SOURCE).span(width).height(height)
    for letter, target in zip(ascii_uppercase, targets, strict=False):
        panel = panel.with_target(target.ref_id(letter))
    return panel


def tile(title, text, expr, unit="none", steps=((None, "text"),), width=4, legend="", may_be_none=False):
    """The present value for each cluster. It is unknown, and red, unless Prometheus reaches a Raft leader with a quorum."""
    if may_be_none:
        expr = f"{expr} or on (cluster) -({LED})"
    reduce = common.ReduceDataOptions().calcs(["last"])
    unknown = DashboardSpecialValueMapOptions(SpecialValueMatch.NULL_AND_NAN, ValueMappingResult(text="unknown", color="red"))
    mappings = [SpecialValueMap(unknown), *([ValueMap({"-1": ValueMappingResult(text="none", color="text")})] if may_be_none else [])]
    panel = stat.Panel().unit(unit).thresholds(thresholds(*steps)).reduce_options(reduce).mappings(mappings).no_value("unknown")
    return put(panel, title, width, 4, text, query(f"({expr}) and on (cluster) {LED} or on (cluster) {KNOWN} * NaN", legend, instant=True))


def predicted(title: str, scenario: str) -> stat.Panel:
    """What a failover would take, as a share of its objective, so that the colour follows the settings."""
    expr = (
        f'max by (cluster) (hotspare_failover_predicted_seconds{{{C},scenario="{scenario}"}})'
        f' / on (cluster) cluster_failure:hotspare_failover_objective_seconds:max{{{C},failure="{scenario}"}}'
    )
    text = "Predicted, of the worst partition. Above 100 % the objective would be missed. A panel below shows seconds."
    return tile(title, text, expr, "percentunit", ((None, "green"), (1, "red")))


def recent(statistic: str) -> str:
    """Exact failover durations by reason. A histogram would round them to its bucket bounds."""
    return f'max by (cluster, reason) (hotspare_failover_recent_seconds{{{C},statistic="{statistic}"}})'


def lines(title, text, *targets, unit="none", width=12, stack=False):
    panel = timeseries.Panel().unit(unit).min(0).fill_opacity(20 if stack else 5).show_points(types.VisibilityMode.NEVER)
    if stack:
        panel = panel.stacking(common.StackingConfig().mode(types.StackingMode.NORMAL))
    return put(panel, title, width, 8, text, *[query(expr, legend) for expr, legend in targets])


def board(uid, title, since="now-1h"):
    link = db.DashboardLink("hotspare").type(DashboardLinkType.DASHBOARDS).tags(["hotspare"]).include_vars(True).keep_time(True)
    variable = lambda name, q: (
        db.QueryVariable(name).datasource(SOURCE).query(q).refresh(VariableRefresh.ON_TIME_RANGE_CHANGED).include_all(True).multi(True).current(ALL)
    )
    return (
        db.Dashboard(title)
        .uid(uid)
        .tags(["hotspare"])
        .refresh("10s")
        .time(since, "now")
        .tooltip(1)
        .link(link)
        .with_variable(db.DatasourceVariable("datasource").type("prometheus"))
        # The namespace only narrows the list of clusters: recording rules know no namespace, and elsewhere than on Kubernetes there
        # is none. So "All" clusters are those of the list, and not ".*".
        .with_variable(variable("namespace", "label_values(hotspare_build_info, namespace)").all_value(".*"))
        .with_variable(variable("cluster", 'label_values(hotspare_build_info{namespace=~"$namespace"}, cluster)'))
        .with_variable(variable("slot", f'label_values(hotspare_build_info{{{C}}}, slot)').all_value(".*"))
    )


def overview():
    roles = (
        put(statetimeline.Panel().show_value(types.VisibilityMode.AUTO), "Who is active", 24, 8,
            "One row a partition and node: 1 while that node is the active.",
            query(f'max by (partition, slot) (hotspare_replica_role{{{CS},role="active"}})', "{{partition}} on {{slot}}"))
    )
    # The builder writes 0 or "" for what is not set, and Grafana takes that instead of its default.
    colours = heatmap.HeatmapColorOptions().scheme("Oranges").steps(64).exponent(0.5).fill("dark-orange")
    durations = put(
        heatmap.Panel().y_axis(heatmap.YAxisConfig().unit("s")).color(colours), "Downtime of partitions in failovers", 12, 9,
        "One sample for each partition. An outage lasts as long as its slowest partition.",
        query(f'sum by (le) (max by (cluster, reason, le) (increase(hotspare_failover_duration_seconds_bucket{{{C},kind="failover"}}[$__rate_interval])))', "{{le}}", form="heatmap"))
    objectives = lines(
        "Slowest failover against objectives", "The slowest and the median outage of the last 30 days by reason, as in hotspare history.",
        (recent("max_30d"), "{{reason}} slowest"), (recent("p50_30d"), "{{reason}} median"), OBJECTIVES, unit="s").height(9)
    phases = lines(
        "Where the time of failovers goes", "Mean of each phase of the last hour, stacked.",
        (f'max by (phase) (increase(hotspare_failover_phase_seconds_sum{{{C},kind="failover"}}[1h])) / (max by (phase) (increase(hotspare_failover_phase_seconds_count{{{C},kind="failover"}}[1h])) > 0)', "{{phase}}"),
        unit="s", stack=True)
    availability = lines("Availability, 30 days", "Partition-time outside the failovers, switchovers and standstills of hotspare history.",
                         (f'min by (cluster) (hotspare_availability_ratio{{{C}}}) or max by (cluster) (cluster:hotspare_availability:ratio30d{{{C}}})', "{{cluster}}"), unit="percentunit").min(None).axis_soft_min(0.999).max(1)
    return (
        board("hotspare-overview", "hotspare: Overview")
        .with_panel(tile("Partitions not working", "No active, no commits, or no Kafka. Must be 0.", f'max by (cluster) (cluster:hotspare_unavailable_partitions:with_quorum{{{C}}})', steps=((None, "green"), (1, "red"))))
        .with_panel(tile("Nodes not live", "Dead or suspect.", f'sum by (cluster) (hotspare_nodes{{{C},state=~"dead|suspect"}})', steps=((None, "green"), (1, "orange"))))
        .with_panel(tile("Survives failures", "How many machines may fail, whichever they are.", f'max by (cluster) (hotspare_failure_tolerance{{{C}}})', steps=((None, "red"), (1, "green"))))
        .with_panel(tile("Fewest promotable standbys", "Of all partitions.", f'min by (cluster) (hotspare_promotable_standbys{{{C}}})', steps=((None, "red"), (1, "green"))))
        .with_panel(tile("Last failover took", "Until its slowest partition worked again.", f'max by (cluster) (hotspare_failover_last_duration_seconds{{{C},kind="failover"}})', "s", may_be_none=True))
        .with_panel(tile("Last failover", "Since it began.", f'time() - max by (cluster) (hotspare_failover_last_timestamp_seconds{{{C},kind="failover"}})', "s", may_be_none=True))
        .with_panel(predicted("A death, against its objective", "killed"))
        .with_panel(predicted("Silence, against its objective", "silent"))
        .with_panel(tile("A switchover would take", "Predicted pause, of the worst partition.", f'max by (cluster) (hotspare_failover_predicted_seconds{{{C},scenario="switchover"}})', "s"))
        .with_panel(tile("Nodes that may be stopped now", "As hotspare can-stop says.", f'sum by (cluster) (hotspare_node_stop_safe{{{C}}})', steps=((None, "red"), (1, "green"))))
        .with_panel(tile("Automatic failover paused", "1 while the cluster or a partition is.", f'max by (cluster) (hotspare_paused{{{C}}})', steps=((None, "green"), (1, "orange"))))
        .with_panel(tile("The pause ends in", "0 without a pause.", f'max by (cluster) (hotspare_pause_end_timestamp_seconds{{{C}}}) - time() or max by (cluster) (hotspare_paused{{{C}}})', "s"))
        .with_panel(tile("Failovers behind the predictions", "With 0, the predictions use built-in times.", f'max by (cluster) (hotspare_failover_prediction_samples{{{C}}})', steps=((None, "orange"), (1, "green"))))
        .with_panel(tile("Zones that must not fail", "As in hotspare status. Kafka's own replicas are not judged.", f'max by (cluster) (hotspare_critical_zones{{{C}}})', steps=((None, "green"), (1, "orange")), may_be_none=True))
        .with_panel(tile("Last outage of each kind", "As in hotspare history.", f'max by (cluster, kind, cause) (hotspare_outage_last_seconds{{{C}}})', "s", width=4, legend="{{kind}}: {{cause}}", may_be_none=True))
        .with_panel(tile("Input caught up after", "From the start of the last outage of each kind.", f'max by (cluster, kind) (hotspare_outage_last_caught_up_seconds{{{C}}})', "s", width=4, legend="{{kind}}", may_be_none=True))
        .with_panel(tile("Protected again after", "From the start of the last outage of each kind, until all partitions had warm standbys.", f'max by (cluster, kind) (hotspare_outage_last_protected_seconds{{{C}}})', "s", width=4, legend="{{kind}}", may_be_none=True))
        .with_panel(tile("Partition-time lost", "Since the cluster was formed.", f'max by (cluster, kind) (hotspare_unavailable_seconds_total{{{C}}})', "s", width=4, legend="{{kind}}"))
        .with_panel(roles)
        .with_panel(durations)
        .with_panel(objectives)
        .with_panel(phases)
        .with_panel(availability)
        .with_panel(lines("Predicted failover against objectives", "What a change of the active would take now, of the worst partition.", (f'max by (scenario) (hotspare_failover_predicted_seconds{{{C}}})', "{{scenario}}"), OBJECTIVES, unit="s"))
        .with_panel(lines("Nodes that may be stopped", "1 where hotspare can-stop would say yes.", (f'max by (target) (hotspare_node_stop_safe{{{C}}})', "{{target}}")))
        .with_panel(lines("Failovers and switchovers in the last hour", "One for each partition, by kind and reason.", (f'cluster_kind_reason:hotspare_failovers:increase1h{{{C}}}', "{{kind}} {{reason}}")))
        .with_panel(lines("Withheld and false", "Failovers decided and not done, and needless ones outside drills, in the last hour.",
                          (f'max by (reason) (increase(hotspare_failovers_withheld_total{{{C}}}[1h]))', "withheld: {{reason}}"),
                          (f'max by (reason) (increase(slot_reason:hotspare_false_failovers:without_drills{{{C}}}[1h]))', "false: {{reason}}")))
    )


def partitions():
    by = "{{partition}} on {{slot}}"
    return (
        board("hotspare-partitions", "hotspare: Partitions")
        .with_row(db.Row("Replicas"))
        .with_panel(lines("Standby lag", "Age of the oldest committed record that is not applied.", (f'hotspare_standby_lag_seconds{{{CS}}}', by), unit="s"))
        .with_panel(lines("Standby lag in records", "Changelog records not applied.", (f'hotspare_standby_lag_records{{{CS}}}', by)))
        .with_panel(lines("State", "Entries and series of the state.", (f'max by (partition) (hotspare_state_entries{{{CS}}})', "entries of {{partition}}"), (f'max by (partition) (hotspare_state_series{{{CS}}})', "series of {{partition}}")))
        .with_panel(lines("Memory of states", "About what all states of a node take, and node.state_bytes_max (0: no limit).", (f'sum by (slot) (hotspare_state_bytes{{{CS}}})', "{{slot}}"), (f'max by (slot) (hotspare_state_bytes_limit{{{CS}}})', "limit of {{slot}}"), unit="bytes"))
        .with_panel(lines("Digest comparisons", "A difference means that a replica has another state than the active.", (f'sum by (result) (rate(hotspare_digest_checks_total{{{CS}}}[$__rate_interval]))', "{{result}}"), unit="ops"))
        .with_panel(lines("Epochs", "Each step is a change of the active.", (f'max by (partition) (hotspare_replica_epoch{{{CS}}})', "{{partition}}")))
        .with_panel(lines("Fenced tenures", "By cause.", (f'sum by (cause) (increase(hotspare_fenced_total{{{CS}}}[$__rate_interval]))', "{{cause}}")))
        .with_row(db.Row("Checkpoints"))
        .with_panel(lines("Age of the newest checkpoint", "Of each partition, on any node.", (f'time() - max by (partition) (hotspare_checkpoint_last_timestamp_seconds{{{C}}})', "{{partition}}"), unit="s"))
        .with_panel(lines("Failed and discarded", "By stage and reason.", (f'sum by (stage) (increase(hotspare_checkpoint_failures_total{{{CS}}}[$__rate_interval]))', "failed: {{stage}}"), (f'sum by (reason) (increase(hotspare_checkpoints_discarded_total{{{CS}}}[$__rate_interval]))', "discarded: {{reason}}")))
        .with_panel(lines("Size", "Of the newest checkpoint.", (f'hotspare_checkpoint_bytes{{{CS}}}', by), unit="bytes"))
        .with_panel(lines("Restore time", "Mean by source.", (f'sum by (source) (hotspare_restore_seconds_sum{{{CS}}}) / (sum by (source) (hotspare_restore_seconds_count{{{CS}}}) > 0)', "{{source}}"), unit="s"))
        .with_row(db.Row("Raft and peers"))
        .with_panel(lines("Raft leader", "1 on the leader.", (f'hotspare_raft_is_leader{{{CS}}}', "{{slot}}")))
        .with_panel(lines("fsync of the Raft log, p99", "Above 10 ms it costs elections.", (f'histogram_quantile(0.99, sum by (slot, le) (rate(hotspare_raft_fsync_seconds_bucket{{{CS}}}[$__rate_interval])))', "{{slot}}"), unit="s"))
        .with_panel(lines("Elections", "Candidacies by cause and result.", (f'sum by (cause, result) (increase(hotspare_raft_elections_total{{{CS}}}[$__rate_interval]))', "{{cause}} {{result}}")))
        .with_panel(lines("Round trips to peers, p99", "The peer's work included.", (f'histogram_quantile(0.99, sum by (slot, peer, le) (rate(hotspare_peer_rtt_seconds_bucket{{{CS}}}[$__rate_interval])))', "{{slot}} to {{peer}}"), unit="s"))
    )


def pipeline():
    return (
        board("hotspare-pipeline", "hotspare: Pipeline")
        .with_row(db.Row("Readings"))
        .with_panel(lines("Input records", "Exact, from progress records.", (f'max by (partition) (rate(hotspare_input_records_total{{{C}}}[$__rate_interval]))', "{{partition}}"), unit="ops"))
        .with_panel(lines("Readings by outcome", "Each candidate has one.", (f'sum by (outcome) (cluster_partition_outcome:hotspare_readings:rate1m{{{C}}})', "{{outcome}}"), unit="ops", stack=True))
        .with_panel(lines("Rejections by reason", "They are in the dead-letter topic.", (f'sum by (reason) (max by (partition, reason) (rate(hotspare_readings_rejected_total{{{C}}}[$__rate_interval])))', "{{reason}}"), unit="ops"))
        .with_panel(lines("Final windows", "A second.", (f'max by (partition) (rate(hotspare_windows_final_total{{{C}}}[$__rate_interval]))', "{{partition}}"), unit="ops"))
        .with_panel(tile("Readings unaccounted", "Must be 0: every candidate has an outcome.", f'max by (cluster) (abs(hotspare_readings_unaccounted{{{C}}}))', steps=((None, "green"), (1, "red")), width=12))
        .with_panel(tile("Devices on two partitions", "Their windows are split.", f'max by (cluster) (hotspare_devices_on_two_partitions{{{C}}})', steps=((None, "green"), (1, "orange")), width=12))
        .with_row(db.Row("Alarms"))
        .with_panel(lines("Open alarms", "By rule. Empty without an [[alarm]].", (f'sum by (alarm) (max by (partition, alarm) (hotspare_alarms_open{{{C}}}))', "{{alarm}}"), stack=True))
        .with_panel(lines("Conditions without a result", "These readings raise and clear nothing.", (f'sum by (alarm) (rate(hotspare_alarm_failures_total{{{C}}}[$__rate_interval]))', "{{alarm}}"), unit="ops"))
        .with_panel(lines("Delivery lag", "The age of the oldest event that waits. Empty without [delivery].", (f'max by (receiver) (hotspare_delivery_lag_seconds{{{C}}})', "{{receiver}}"), unit="s"))
        .with_panel(lines("Delivery", "Events by outcome, and failed requests.", (f'sum by (receiver, outcome) (rate(hotspare_delivery_events_total{{{C}}}[$__rate_interval]))', "{{receiver}} {{outcome}}"), (f'sum by (receiver) (rate(hotspare_delivery_failures_total{{{C}}}[$__rate_interval]))', "{{receiver}} failed requests"), unit="ops"))
        .with_row(db.Row("Commits"))
        .with_panel(lines("Transactions", "By result.", (f'sum by (result) (rate(hotspare_commits_total{{{CS}}}[$__rate_interval]))', "{{result}}"), unit="ops"))
        .with_panel(lines("Commit interval", "The longest in force, by its reason.", (f'max by (reason) (hotspare_commit_interval_seconds{{{CS}}})', "{{reason}}"), unit="s"))
        .with_panel(lines("Commit time", "Writing and committing a transaction.", *[(f'histogram_quantile({q}, sum by (le) (rate(hotspare_commit_seconds_bucket{{{CS}}}[$__rate_interval])))', f"p{int(q * 100)}") for q in (0.5, 0.99)], unit="s"))
        .with_panel(lines("From a record to its commit", "Of the oldest record of each commit.", *[(f'histogram_quantile({q}, sum by (le) (rate(hotspare_end_to_end_seconds_bucket{{{CS}}}[$__rate_interval])))', f"p{int(q * 100)}") for q in (0.5, 0.99)], unit="s"))
        .with_panel(lines("Input lag", "Of the actives.", (f'max by (partition) (hotspare_input_lag_seconds{{{C}}})', "{{partition}}"), unit="s"))
        .with_row(db.Row("Kafka and process"))
        .with_panel(lines("Since a broker answered", "At the time of the scrape. Each node asks four times a second.", (f'timestamp(hotspare_kafka_last_contact_timestamp_seconds{{{CS}}}) - hotspare_kafka_last_contact_timestamp_seconds{{{CS}}}', "{{slot}}"), unit="s"))
        .with_panel(lines("Round trips to brokers", "Mean, by broker.", (f'hotspare_kafka_rtt_seconds{{{CS}}}', "{{slot}} to broker {{broker}}"), unit="s"))
        .with_panel(lines("Errors of Kafka clients", "By client and class.", (f'sum by (client, class) (increase(hotspare_kafka_errors_total{{{CS}}}[$__rate_interval]))', "{{client}} {{class}}")))
        .with_panel(lines("Age of the runtime's last turn", "High values mean throttling or a frozen host.", (f'hotspare_runtime_tick_age_seconds{{{CS}}}', "{{slot}}"), unit="s"))
        .with_panel(lines("HTTP requests", "By route.", (f'sum by (route, code) (rate(hotspare_http_requests_total{{{CS}}}[$__rate_interval]))', "{{route}} {{code}}"), unit="reqps"))
    )


def drills() -> db.Dashboard:
    slowest = f'max by (cluster, reason) (max_over_time(hotspare_failover_recent_seconds{{{C},statistic="drill_max_15m"}}[$__rate_interval]))'
    ended = f"max by (cluster, scenario, verdict) (hotspare_drills_total{{{C}}})"
    return (
        board("hotspare-drills", "hotspare: Drills", "now-30d")
        # Prometheus needs seconds to find the versions and settings of 30 days.
        .refresh("5m")
        .with_panel(tile("Last drill", "Since it ended. An alert tells of 35 days.", f"time() - max by (cluster) (hotspare_drill_last_timestamp_seconds{{{C}}})", "s", ((None, "green"), (35 * 86400, "orange")), may_be_none=True))
        .with_panel(tile("Last drill of each scenario", "Since it ended.", f"time() - max by (cluster, scenario) (hotspare_drill_last_timestamp_seconds{{{C}}})", "s", width=12, legend="{{scenario}}", may_be_none=True))
        .with_panel(tile("Verdicts", "Of all drills so far.", f"sum by (cluster, verdict) ({ended})", width=8, legend="{{verdict}}", may_be_none=True))
        .with_panel(lines("Drills by scenario and verdict", "All so far. A step is a drill that ended.", (ended, "{{scenario}}: {{verdict}}")))
        .with_panel(
            lines("Slowest failover of drills against objectives", "By reason, of 15 minutes. The objective of cut-kafka is 'stalled'.", (slowest, "{{reason}}"), OBJECTIVES, unit="s")
            .show_points(types.VisibilityMode.ALWAYS)
        )
    )


def main(folder):
    for name, build in (("overview", overview), ("partitions", partitions), ("pipeline", pipeline), ("drills", drills)):
        # The builder of annotations lacks the fields of the Prometheus data source.
        dashboard = build().build().to_json() | {"annotations": {"list": annotations(SOURCE.to_json(), C)}}
        text = JSONEncoder(sort_keys=True, indent=2).encode(dashboard)
        Dashboard.from_json(json.loads(text))  # Grafana's published types can read it.
        Path(folder, f"{name}.json").write_text(text + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(sys.argv[1])
