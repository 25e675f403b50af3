# Alerts and recording rules of hotspare. All nodes must be scraped at least once a minute. The alert for a single
# target that does not answer wants the job to be called "hotspare". Metrics: docs/reference/metrics.md. Runbooks: docs/operate/runbooks.md.
# Nodes export exact recovery times and availability from their history. The estimates after "or" fill the gaps: while all nodes are
# down or have restarted without a quorum, and for failovers that the history has trimmed or counts as part of a standstill.
# Critical means that results or alarms are late, wrong or about to be lost, and that a person must act now. One cause pages once.
# Tested by: promtool test rules deploy/prometheus/hotspare.test.yml
groups:
  - name: hotspare-records
    interval: 10s
    rules:
      - record: cluster_partition_outcome:hotspare_readings:rate1m
        expr: |
          max by (cluster, partition, outcome) (rate(hotspare_readings_total[1m]))
      - record: cluster_kind_reason:hotspare_failovers:increase1h
        expr: |
          max by (cluster, kind, reason) (hotspare_failovers_last_hour)
          or max by (cluster, kind, reason) (
            sum by (cluster, slot, kind, reason) (increase(hotspare_failovers_total[1h]))
          )
      - record: cluster_partition:hotspare_standby_lag_seconds:max
        expr: |
          max by (cluster, partition) (hotspare_standby_lag_seconds)
      # failover.objective and failover.objective_silent. Only a Raft leader with a quorum exports them. Without one, the last values or the defaults apply.
      - record: cluster_failure:hotspare_failover_objective_seconds:max
        expr: |
          max by (cluster, failure) (hotspare_failover_objective_seconds)
          or max by (cluster, failure) (last_over_time(hotspare_failover_objective_seconds[20m]))
          or label_replace(clamp(max by (cluster) (hotspare_raft_has_leader), 0.25, 0.25), "failure", "killed", "", "")
          or label_replace(clamp(max by (cluster) (hotspare_raft_has_leader), 0.6, 0.6), "failure", "silent", "", "")
      - record: cluster_reason:hotspare_failover_duration_seconds:max15m
        expr: |
          max by (cluster, reason) (hotspare_failover_recent_seconds{statistic=~"max_15m|drill_max_15m"})
          or histogram_quantile(1, max by (cluster, reason, le) (
            increase(hotspare_failover_duration_seconds_bucket{kind="failover"}[15m])
          ))
  # Much to read, and slow to change. The estimate of availability counts the time in which the cluster was observed: a point for each five minutes.
  - name: hotspare-month
    interval: 5m
    rules:
      - record: cluster_reason:hotspare_failover_duration_seconds:p50_30d
        expr: |
          max by (cluster, reason) (hotspare_failover_recent_seconds{statistic="p50_30d"})
          or histogram_quantile(0.5, max by (cluster, reason, le) (
            increase(hotspare_failover_duration_seconds_bucket{kind="failover"}[30d])
          ))
      - record: cluster_reason:hotspare_failover_duration_seconds:p99_30d
        expr: |
          max by (cluster, reason) (hotspare_failover_recent_seconds{statistic="p99_30d"})
          or histogram_quantile(0.99, max by (cluster, reason, le) (
            increase(hotspare_failover_duration_seconds_bucket{kind="failover"}[30d])
          ))
      - record: cluster:hotspare_availability:ratio30d
        expr: |
          min by (cluster) (hotspare_availability_ratio)
          or 1 - sum by (cluster) (max by (cluster, kind) (increase(hotspare_unavailable_seconds_total[30d])))
            / (300 * sum_over_time((max by (cluster) (sum by (cluster, slot) (hotspare_partitions)))[30d:5m]))
  - name: hotspare-alerts
    interval: 10s
    rules:
      # The alerts about failovers leave out those that the history marks as a drill's. Alerts about outages do not.
      # A drill counter is absent until a drill causes such a failover.
      - record: slot_kind_reason_result:hotspare_failovers:without_drills
        expr: |
          hotspare_failovers_total - hotspare_drill_failovers_total or hotspare_failovers_total
      - record: slot_reason:hotspare_false_failovers:without_drills
        expr: |
          hotspare_false_failovers_total - hotspare_drill_false_failovers_total or hotspare_false_failovers_total
      # The estimate includes drills, so it applies only while no node exports its history.
      - record: cluster_reason:hotspare_failover_duration_seconds:max15m_without_drills
        expr: |
          max by (cluster, reason) (hotspare_failover_recent_seconds{statistic="max_15m"})
          or cluster_reason:hotspare_failover_duration_seconds:max15m unless on (cluster) hotspare_availability_ratio
      # Time since a drill ran; there is none before the first drill.
      - record: cluster:hotspare_drill_age_seconds:min
        expr: |
          time() - max by (cluster) (hotspare_drill_last_timestamp_seconds or timestamp(hotspare_drill_running == 1))
      # While no node reaches Kafka, one HotspareKafkaUnreachable stands for all consequences.
      - record: cluster:hotspare_kafka_silence_seconds:min
        expr: |
          min by (cluster) (timestamp(hotspare_kafka_last_contact_timestamp_seconds) - hotspare_kafka_last_contact_timestamp_seconds)
      # The Raft leader's count, or else the lowest of a follower. Without a quorum, HotspareNoQuorum stands for all consequences.
      - record: cluster:hotspare_unavailable_partitions:with_quorum
        expr: |
          max by (cluster) (
            hotspare_unavailable_partitions and on (cluster, slot) hotspare_raft_is_leader * hotspare_raft_has_leader == 1
          )
          or min by (cluster) (hotspare_unavailable_partitions unless on (cluster, slot) hotspare_raft_has_leader == 0)
      # A wait counts after 10 s, and Kafka drops a slow follower within 45 s.
      - alert: HotsparePartitionStalled
        expr: |
          cluster:hotspare_unavailable_partitions:with_quorum > 0
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 40s
        labels: {severity: critical}
        annotations:
          summary: A partition of {{ $labels.cluster }} commits nothing.
          runbook_url: http://localhost:7401/runbooks#hotsparepartitionstalled
      - alert: HotspareNoActive
        expr: |
          max by (cluster, partition) (hotspare_replica_role{role="active"}) < 1
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 20s
        labels: {severity: warning}
        annotations:
          summary: Partition {{ $labels.partition }} of {{ $labels.cluster }} has no working active.
          runbook_url: http://localhost:7401/runbooks#hotsparenoactive
      - alert: HotspareClusterGone
        expr: |
          max by (cluster) (last_over_time(hotspare_raft_has_leader[1d]))
          unless max by (cluster) (hotspare_raft_has_leader)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.cluster }} answers.
          runbook_url: http://localhost:7401/runbooks#hotspareclustergone
      - alert: HotspareNodeDown
        expr: |
          max by (cluster) (hotspare_nodes{state="dead"}) > 0
          or up{job="hotspare"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A node does not answer{{ with $labels.cluster }} in {{ . }}{{ end }}{{ with $labels.instance }}: {{ . }}{{ end }}.'
          runbook_url: http://localhost:7401/runbooks#hotsparenodedown
      - alert: HotspareNoPromotableStandby
        expr: |
          max by (cluster, partition) (hotspare_promotable_standbys) < 1
          and on (cluster) max by (cluster) (hotspare_under_replicated_partitions) > 0
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: No standby of partition {{ $labels.partition }} of {{ $labels.cluster }} could take over now.
          runbook_url: http://localhost:7401/runbooks#hotsparenopromotablestandby
      - alert: HotspareRedundancyReduced
        expr: |
          max by (cluster) (hotspare_failure_tolerance) < 1
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: One more failure would cost {{ $labels.cluster }} the quorum or a partition.
          runbook_url: http://localhost:7401/runbooks#hotspareredundancyreduced
      - alert: HotspareZoneCritical
        expr: |
          max by (cluster) (hotspare_critical_zones) > 0
            and max by (cluster) (hotspare_zones) >= 3
            and max by (cluster) (hotspare_failure_tolerance) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.cluster }} runs in three zones, but would not survive the loss of each.'
          runbook_url: http://localhost:7401/runbooks#hotsparezonecritical
      - alert: HotspareUnplannedFailover
        expr: |
          max by (cluster, reason) (increase(slot_kind_reason_result:hotspare_failovers:without_drills{kind="failover",reason!~"operator|shutdown"}[10m])) > 0
        labels: {severity: info}
        annotations:
          summary: An active of {{ $labels.cluster }} failed and was replaced ({{ $labels.reason }}).
          runbook_url: http://localhost:7401/runbooks#hotspareunplannedfailover
      - alert: HotspareFalseFailover
        expr: |
          max by (cluster, reason) (increase(slot_reason:hotspare_false_failovers:without_drills[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: 'A failover was needless: the deposed process was alive.'
          runbook_url: http://localhost:7401/runbooks#hotsparefalsefailover
      - alert: HotspareFailoverSlow
        expr: |
          (
            cluster_reason:hotspare_failover_duration_seconds:max15m_without_drills{reason="process_dead"}
              - on (cluster) group_left cluster_failure:hotspare_failover_objective_seconds:max{failure="killed"} > 0
            or cluster_reason:hotspare_failover_duration_seconds:max15m_without_drills{reason="stalled"}
              - on (cluster) group_left cluster_failure:hotspare_failover_objective_seconds:max{failure="stalled"} > 0
            or cluster_reason:hotspare_failover_duration_seconds:max15m_without_drills{reason!~"process_dead|stalled"}
              - on (cluster) group_left cluster_failure:hotspare_failover_objective_seconds:max{failure="silent"} > 0
          )
        labels: {severity: warning}
        annotations:
          summary: A failover took longer than its objective.
          runbook_url: http://localhost:7401/runbooks#hotsparefailoverslow
      # Nodes that all stop at once find no successors.
      - alert: HotspareFailoverFailed
        expr: |
          max by (cluster, reason) (increase(slot_kind_reason_result:hotspare_failovers:without_drills{result="failed",reason!="shutdown"}[10m])) > 0
        labels: {severity: warning}
        annotations:
          summary: A promotion ended without a commit.
          runbook_url: http://localhost:7401/runbooks#hotsparefailoverfailed
      - alert: HotspareFailoverFlapping
        expr: |
          max by (cluster) (increase(hotspare_failovers_withheld_total{reason="antiflap"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Actives die again and again; a failover was held back.
          runbook_url: http://localhost:7401/runbooks#hotsparefailoverflapping
      - alert: HotsparePredictedFailoverSlow
        expr: |
          max by (cluster) (hotspare_failover_predicted_seconds{scenario="killed"})
            - on (cluster) cluster_failure:hotspare_failover_objective_seconds:max{failure="killed"} > 0
          or max by (cluster) (hotspare_failover_predicted_seconds{scenario="silent"})
            - on (cluster) cluster_failure:hotspare_failover_objective_seconds:max{failure="silent"} > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: If an active died now, the objective would be missed.
          runbook_url: http://localhost:7401/runbooks#hotsparepredictedfailoverslow
      - alert: HotspareStateDivergence
        expr: |
          max by (cluster, partition) (increase(hotspare_digest_checks_total{result="different"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: The state of a replica of partition {{ $labels.partition }} of {{ $labels.cluster }} differs from the active's.
          runbook_url: http://localhost:7401/runbooks#hotsparestatedivergence
      - alert: HotspareInvariantViolated
        expr: |
          sum by (cluster, invariant) (increase(hotspare_invariant_violations_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: Something happened that must not.
          runbook_url: http://localhost:7401/runbooks#hotspareinvariantviolated
      - alert: HotspareReadingsUnaccounted
        expr: |
          max by (cluster, partition) (abs(hotspare_readings_unaccounted)) > 0
        labels: {severity: warning}
        annotations:
          summary: 'Readings have no outcome: the conservation law is broken.'
          runbook_url: http://localhost:7401/runbooks#hotsparereadingsunaccounted
      - alert: HotspareTwoActiveClaims
        expr: |
          sum by (cluster, partition) (hotspare_active_claims) > 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Two processes take themselves for the active of partition {{ $labels.partition }} of {{ $labels.cluster }}.
          runbook_url: http://localhost:7401/runbooks#hotsparetwoactiveclaims
      - alert: HotspareStandbyLag
        expr: |
          max by (cluster, slot, partition) (hotspare_standby_lag_seconds) > 1
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: The standby of partition {{ $labels.partition }} on {{ $labels.slot }} is more than a second behind.
          runbook_url: http://localhost:7401/runbooks#hotsparestandbylag
      - alert: HotspareInputLag
        expr: |
          max by (cluster, partition) (hotspare_input_lag_seconds) > 30
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The active of partition {{ $labels.partition }} of {{ $labels.cluster }} does not keep up with the input.
          runbook_url: http://localhost:7401/runbooks#hotspareinputlag
      - alert: HotspareReadingsRefused
        expr: |
          sum by (cluster) (cluster_partition_outcome:hotspare_readings:rate1m{outcome=~"late|rejected"})
          > 0.01 * sum by (cluster) (cluster_partition_outcome:hotspare_readings:rate1m)
          or count by (cluster) (
            sum by (cluster, partition) (cluster_partition_outcome:hotspare_readings:rate1m{outcome=~"late|rejected"})
            > 0.5 * sum by (cluster, partition) (cluster_partition_outcome:hotspare_readings:rate1m{outcome=~"counted|late|rejected"})
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than one in a hundred readings is late or rejected, or most readings of a partition are.
          runbook_url: http://localhost:7401/runbooks#hotsparereadingsrefused
      - alert: HotspareInputSilent
        expr: |
          max by (cluster) (max_over_time(hotspare_silent_inputs[30s])) > 0
          unless max by (cluster) (max_over_time(hotspare_input_outages[30s])) == 0
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        labels: {severity: critical}
        annotations:
          summary: An input topic of {{ $labels.cluster }} has max_outage, and gets no record.
          runbook_url: http://localhost:7401/runbooks#hotspareinputsilent
      - alert: HotspareDevicesMissing
        expr: |
          max by (cluster) (max_over_time(hotspare_devices_missing[10m])) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} listed devices of {{ $labels.cluster }} have never reported.'
          runbook_url: http://localhost:7401/runbooks#hotsparedevicesmissing
      - alert: HotspareAlarmRuleFailing
        expr: |
          max by (cluster, alarm, error) (max_over_time(hotspare_alarm_failures_ongoing[2m])) > 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: The alarm rule {{ $labels.alarm }} of {{ $labels.cluster }} keeps failing ({{ $labels.error }}).
          runbook_url: http://localhost:7401/runbooks#hotsparealarmrulefailing
      # An instance of Alertmanager counts here only if the node cannot deliver to any other.
      - record: slot_receiver:hotspare_delivery_failing:without_spare
        expr: |
          max_over_time(hotspare_delivery_failing{receiver=~"alertmanager-.*"}[1m]) * on (cluster, slot) group_left ()
            min by (cluster, slot) (max_over_time(hotspare_delivery_failing{receiver=~"alertmanager-.*"}[1m]))
          or max_over_time(hotspare_delivery_failing[1m])
      - alert: HotspareDeliveryFailing
        expr: |
          max by (cluster, receiver) (slot_receiver:hotspare_delivery_failing:without_spare) > 0
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The alarms of {{ $labels.cluster }} do not reach {{ $labels.receiver }} in time.
          runbook_url: http://localhost:7401/runbooks#hotsparedeliveryfailing
      - alert: HotspareDeliveryFailing
        expr: |
          max by (cluster, receiver) (
            max_over_time(hotspare_delivery_failing[1m]) - slot_receiver:hotspare_delivery_failing:without_spare
          ) > 0
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The alarms of {{ $labels.cluster }} do not reach {{ $labels.receiver }}, but they reach another Alertmanager.
          runbook_url: http://localhost:7401/runbooks#hotsparedeliveryfailing
      - alert: HotspareDeliveryDropped
        expr: |
          sum by (cluster, receiver) (increase(hotspare_delivery_events_total{outcome!="delivered"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: Some alarm events of {{ $labels.cluster }} will never reach {{ $labels.receiver }}.
          runbook_url: http://localhost:7401/runbooks#hotsparedeliverydropped
      - alert: HotspareKafkaUnreachable
        expr: |
          timestamp(hotspare_kafka_last_contact_timestamp_seconds) - hotspare_kafka_last_contact_timestamp_seconds > 10
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 10s
        labels: {severity: warning}
        annotations:
          summary: No broker answers {{ $labels.slot }} of {{ $labels.cluster }}.
          runbook_url: http://localhost:7401/runbooks#hotsparekafkaunreachable
      - alert: HotspareKafkaUnreachable
        expr: |
          cluster:hotspare_kafka_silence_seconds:min > 10
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: No broker answers any node of {{ $labels.cluster }}.
          runbook_url: http://localhost:7401/runbooks#hotsparekafkaunreachable
      - alert: HotspareTopicSettingWrong
        expr: |
          max by (cluster, topic, setting) (hotspare_topic_setting_wrong{setting!~"cleanup.policy|topic_id|partitions"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Topic {{ $labels.topic }} is not as exactness needs it ({{ $labels.setting }}).
          runbook_url: http://localhost:7401/runbooks#hotsparetopicsettingwrong
      - alert: HotspareTopicSettingWrong
        expr: |
          max by (cluster, topic, setting) (hotspare_topic_setting_wrong{setting=~"cleanup.policy|topic_id|partitions"}) > 0
            unless on (cluster) min_over_time(cluster:hotspare_unavailable_partitions:with_quorum[1m]) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Topic {{ $labels.topic }} puts the state at risk ({{ $labels.setting }}).
          runbook_url: http://localhost:7401/runbooks#hotsparetopicsettingwrong
      - alert: HotspareNoQuorum
        expr: |
          max by (cluster) (hotspare_raft_has_leader) < 1
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 20s
        labels: {severity: critical}
        annotations:
          summary: No node of {{ $labels.cluster }} knows a Raft leader with a quorum.
          runbook_url: http://localhost:7401/runbooks#hotsparenoquorum
      # Only the leader reports the state of nodes and partitions, so several other alerts cannot fire without it.
      - alert: HotspareLeaderNotScraped
        expr: |
          max by (cluster) (hotspare_raft_is_leader) < 1 and max by (cluster) (hotspare_raft_has_leader) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: Prometheus does not reach the Raft leader of {{ $labels.cluster }}, so the state of the cluster is unknown.
          runbook_url: http://localhost:7401/runbooks#hotspareleadernotscraped
      - alert: HotspareRaftLeaderChanges
        expr: |
          max by (cluster) (increase(hotspare_raft_leader_changes_total[15m])) >= 4
            unless on (cluster) cluster:hotspare_drill_age_seconds:min < 960
        labels: {severity: warning}
        annotations:
          summary: The Raft leader changes again and again.
          runbook_url: http://localhost:7401/runbooks#hotspareraftleaderchanges
      - alert: HotspareRaftFsyncSlow
        expr: |
          histogram_quantile(0.9, sum by (cluster, slot, le) (rate(hotspare_raft_fsync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The disk of the Raft log of {{ $labels.slot }} is slow.
          runbook_url: http://localhost:7401/runbooks#hotspareraftfsyncslow
      # A replica that has written no checkpoint has no series. A partition without commits needs no checkpoint.
      - alert: HotspareCheckpointOld
        expr: |
          (
            time() - max by (cluster, partition) (max_over_time(hotspare_checkpoint_last_timestamp_seconds[30m])) > 1800
            or max by (cluster, partition) (hotspare_last_commit_timestamp_seconds)
              and max by (cluster, partition) (max_over_time(hotspare_last_commit_timestamp_seconds[10m] offset 30m))
              unless max by (cluster, partition) (max_over_time(hotspare_checkpoint_last_timestamp_seconds[30m]))
          )
            unless time() - max by (cluster, partition) (hotspare_last_commit_timestamp_seconds) > 1800
            unless on (cluster) cluster:hotspare_kafka_silence_seconds:min > 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: No replica of partition {{ $labels.partition }} of {{ $labels.cluster }} has written a checkpoint for half an hour.
          runbook_url: http://localhost:7401/runbooks#hotsparecheckpointold
      - alert: HotspareStateMemory
        expr: |
          sum by (cluster, slot) (hotspare_state_bytes) > 0.9 * sum by (cluster, slot) (hotspare_state_bytes_limit > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The states of {{ $labels.slot }} take more than nine tenths of what they may.
          runbook_url: http://localhost:7401/runbooks#hotsparestatememory
      - alert: HotspareStateLimit
        expr: |
          max by (cluster, partition) (hotspare_state_limit_ratio) >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Partition {{ $labels.partition }} of {{ $labels.cluster }} has used at least 80 % of max_series or max_entries.
          runbook_url: http://localhost:7401/runbooks#hotsparestatelimit
      - alert: HotspareMemoryLow
        expr: |
          max by (cluster, slot) (hotspare_memory_limit_ratio) >= 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.slot }} of {{ $labels.cluster }} needs at least 80 % of its memory limit.
          runbook_url: http://localhost:7401/runbooks#hotsparememorylow
      # A node that was removed knocks until it is stopped.
      - alert: HotspareIdentityRejected
        expr: |
          sum by (cluster, reason) (increase(hotspare_peer_rejected_total{reason!="tombstoned"}[10m])) > 0
          or sum by (cluster, reason) (increase(hotspare_peer_rejected_total{reason="tombstoned"}[3m])) > 0
            and sum by (cluster, reason) (increase(hotspare_peer_rejected_total{reason="tombstoned"}[3m] offset 6m)) > 0
        labels: {severity: warning}
        annotations:
          summary: A process with a foreign or retired identity knocks.
          runbook_url: http://localhost:7401/runbooks#hotspareidentityrejected
      - alert: HotspareOutputsLost
        expr: |
          max by (cluster, detail) (hotspare_outputs_lost_timestamp_seconds)
        labels: {severity: critical}
        annotations:
          summary: 'Kafka lost outputs of {{ $labels.cluster }}, {{ $labels.detail }}'
          runbook_url: http://localhost:7401/runbooks#hotspareoutputslost
      - alert: HotspareKafkaIncident
        expr: |
          time() - max by (cluster, kind) (hotspare_incident_last_timestamp_seconds{kind!~"outputs_lost|device_reset|log_time_reset"}) < 3600
        labels: {severity: info}
        annotations:
          summary: '{{ $labels.cluster }} continued after an incident in Kafka: {{ $labels.kind }}. See hotspare history.'
          runbook_url: http://localhost:7401/runbooks#hotsparekafkaincident
      - alert: HotspareRaftStopped
        expr: |
          max by (cluster, slot) (hotspare_raft_stopped) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.slot }} of {{ $labels.cluster }} cannot write its Raft log and does not vote.'
          runbook_url: http://localhost:7401/runbooks#hotspareraftstopped
      - alert: HotspareCertificateExpiring
        expr: |
          max by (cluster, slot) (hotspare_certificate_problems) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A certificate of {{ $labels.slot }} in {{ $labels.cluster }} expires soon or is unusable.'
          runbook_url: http://localhost:7401/runbooks#hotsparecertificateexpiring
      - alert: HotspareConfigMismatch
        expr: |
          max by (cluster) (hotspare_config_mismatch) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Nodes differ in settings that must be the same on all.
          runbook_url: http://localhost:7401/runbooks#hotspareconfigmismatch
      - alert: HotsparePausedTooLong
        expr: |
          max by (cluster) (hotspare_paused) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: Automatic failovers are paused for an hour.
          runbook_url: http://localhost:7401/runbooks#hotsparepausedtoolong
      - alert: HotspareDrillOverdue
        expr: |
          (time() - max by (cluster) (hotspare_drill_last_timestamp_seconds)) / 86400 > 35
        labels: {severity: info}
        annotations:
          summary: 'The last drill of {{ $labels.cluster }} was {{ $value | printf "%.0f" }} days ago.'
          runbook_url: http://localhost:7401/runbooks#hotsparedrilloverdue
      # The counter is not there before the first failure, so increase() would not see it.
      - alert: HotspareDrillFailed
        expr: |
          max by (cluster, scenario) (hotspare_drills_total{verdict="fail"})
            unless max by (cluster, scenario) (hotspare_drills_total{verdict="fail"} offset 1d)
              >= max by (cluster, scenario) (hotspare_drills_total{verdict="fail"})
            and time() - max by (cluster, scenario) (hotspare_drill_last_timestamp_seconds) < 86400
        labels: {severity: warning}
        annotations:
          summary: 'A drill of {{ $labels.cluster }} failed: {{ $labels.scenario }}.'
          runbook_url: http://localhost:7401/runbooks#hotsparedrillfailed
