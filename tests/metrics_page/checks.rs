//! Lists the tests that check each metric's values.

/// Metric names, with the file and name of a test that checks their values.
pub(super) const CHECKS: &[(&str, &str, &str)] = &[
    ("alarms_open", "tests/operations/alarms.rs", "rules_are_added_to_a_running_cluster_shown_exported_and_removed"),
    ("alarm_failures_ongoing", "tests/operations/alarms.rs", "a_rule_that_keeps_failing_is_named_until_it_works"),
    ("alarm_failures_total", "tests/operations/alarms.rs", "a_rule_that_keeps_failing_is_named_until_it_works"),
    (
        "delivery_events_total delivery_failing delivery_failures_total delivery_lag_seconds",
        "tests/operations/delivery.rs",
        "a_failing_webhook_is_reported_and_misses_only_what_kafka_deletes",
    ),
    (
        "partition_input_info",
        "tests/operations/topics.rs",
        "topics_are_added_grown_recreated_and_retired_under_load_and_kills",
    ),
    (
        "build_info node_info config_info active_claims changelog_applied_offset changelog_lso_offset checkpoint_bytes \
         checkpoint_last_timestamp_seconds commit_number consumed_total dead_letters_total devices_on_two_partitions \
         digest_checks_total failover_duration_seconds failover_last_duration_seconds failover_last_timestamp_seconds \
         failover_phase_seconds failovers_total failovers_withheld_total false_failovers_total input_lag_records \
         input_lag_seconds input_lost_records_total input_records_total kafka_last_contact_timestamp_seconds last_applied_timestamp_seconds \
         last_commit_timestamp_seconds peer_last_heard_timestamp_seconds raft_applied_index raft_committed_index \
         raft_has_leader raft_term raft_voters readings_rejected_total readings_total readings_unaccounted replica_epoch \
         replica_role runtime_tick_age_seconds standby_lag_records standby_lag_seconds state_bytes state_bytes_limit \
         state_entries state_limit_ratio memory_limit_ratio state_series unavailable_seconds_total windows_final_total increase_restarts_total increase_steps_dropped_total \
         idle_closed_readings_total alarm_ignored_readings_total label_failures_total alarm_subjects_evicted_total",
        "src/node/http/metrics/tests.rs",
        "the_text_for_a_known_node_is_this",
    ),
    (
        "silent_inputs input_outages",
        "tests/operations/alarms.rs",
        "a_silent_topic_is_one_finding_and_holds_the_alarms_but_a_silent_partition_does_not",
    ),
    ("longest_wait_seconds", "src/node/http/metrics/tests.rs", "the_longest_wait_includes_earlier_tenures"),
    (
        "log_lines_dropped_total",
        "tests/faults/log_sink.rs",
        "nodes_fail_over_and_stop_although_their_log_is_closed_or_blocked",
    ),
    (
        "certificate_problems certificate_expiry_timestamp_seconds",
        "tests/faults/certificates.rs",
        "nodes_with_certificates_survive_deaths_and_take_renewed_ones",
    ),
    ("config_mismatch", "src/node/http/metrics/tests.rs", "other_settings_on_a_live_node_are_a_mismatch"),
    ("failover_duration_seconds", "src/node/http/metrics/tests.rs", "a_failover_is_in_the_buckets_above_its_duration"),
    (
        "failovers_blocked_no_quorum_total suspicions_total peer_rejected_total raft_elections_total \
         raft_leader_changes_total node_draining node_nofailover changelog_unreadable_records restore_remaining_records \
         fenced_total commits_total kafka_errors_total checkpoint_failures_total checkpoints_discarded_total \
         topic_setting_wrong http_requests_total restore_seconds commit_seconds commit_entries end_to_end_seconds",
        "src/node/http/metrics/tests.rs",
        "what_a_node_counts_is_shown_by_its_labels",
    ),
    (
        "failover_predicted_seconds node_stop_safe",
        "src/node/http/metrics/tests.rs",
        "the_leader_says_what_a_failover_would_take_and_who_may_be_stopped",
    ),
    (
        "paused pause_end_timestamp_seconds",
        "src/node/http/metrics/tests.rs",
        "a_pause_counts_until_its_end_also_that_of_one_partition",
    ),
    (
        "drill_failovers_total drill_false_failovers_total",
        "tests/drill.rs",
        "a_drill_on_quiet_hourly_windows_times_the_faults_and_leaves_no_trace",
    ),
    (
        "drill_running drills_total drill_last_timestamp_seconds failover_objective_seconds",
        "src/node/http/metrics/tests.rs",
        "drills_are_counted_by_scenario_and_verdict_and_objectives_are_those_of_the_settings",
    ),
    (
        "incidents_total incident_last_timestamp_seconds outputs_lost_timestamp_seconds",
        "src/node/http/metrics/tests.rs",
        "incidents_are_counted_by_kind_and_a_loss_names_its_windows",
    ),
    (
        "failover_recent_seconds failovers_last_hour availability_ratio failover_prediction_samples unavailable_partitions",
        "src/node/http/metrics/tests.rs",
        "recent_durations_and_availability_are_exact",
    ),
    ("raft_stopped", "tests/faults/disks.rs", "a_full_disk_stops_checkpoints_and_raft_there_and_nothing_else"),
    ("kafka_rtt_seconds", "src/node/http/metrics/tests.rs", "a_broker_that_is_gone_has_no_round_trip"),
    (
        "outage_last_seconds outage_last_caught_up_seconds outage_last_protected_seconds",
        "tests/metrics/dashboards.rs",
        "all_surfaces_show_the_outages_of_a_kill_a_kafka_outage_and_stopped_nodes",
    ),
    ("nodes partitions", "src/node/http/metrics/tests.rs", "only_the_leader_with_a_quorum_counts_nodes_and_partitions"),
    (
        "invariant_violations_total",
        "src/node/http/metrics/tests.rs",
        "every_invariant_is_there_before_the_first_violation",
    ),
    (
        "failovers_total failover_duration_seconds input_records_total consumed_total readings_total readings_unaccounted",
        "tests/metrics/counters.rs",
        "counters_of_history_and_progress_neither_go_back_nor_jump_over_kills",
    ),
    (
        "config_mismatch failovers_total failover_duration_seconds failover_phase_seconds \
         failover_last_duration_seconds failover_last_timestamp_seconds unavailable_seconds_total false_failovers_total \
         suspicions_total nodes partitions promotable_standbys under_replicated_partitions failure_tolerance \
         failover_predicted_seconds node_stop_safe paused pause_end_timestamp_seconds active_claims \
         changelog_applied_offset changelog_lso_offset digest_checks_total standby_lag_records standby_lag_seconds \
         last_applied_timestamp_seconds state_bytes state_bytes_limit state_entries checkpoint_last_timestamp_seconds \
         checkpoint_seconds restore_seconds input_lag_records input_lag_seconds commits_total commit_seconds \
         commit_entries commit_interval_seconds end_to_end_seconds kafka_rtt_seconds \
         kafka_last_contact_timestamp_seconds topic_setting_wrong \
         raft_is_leader raft_has_leader raft_voters raft_quorum_ack_timestamp_seconds raft_elections_total \
         raft_leader_changes_total raft_fsync_seconds raft_commit_seconds peer_rtt_seconds \
         peer_last_heard_timestamp_seconds http_requests_total http_request_seconds",
        "tests/metrics/values.rs",
        "metrics_of_a_cluster_at_work_say_what_has_happened",
    ),
    (
        "checkpoint_failures_total checkpoints_discarded_total restore_seconds",
        "tests/faults/checkpoints.rs",
        "a_damaged_checkpoint_is_refused_and_the_next_source_is_used",
    ),
    ("kafka_errors_total", "tests/faults.rs", "nodes_live_through_restarts_and_absence_of_the_broker"),
    ("fenced_total", "tests/faults.rs", "an_active_that_was_frozen_becomes_a_standby_and_never_writes"),
    (
        "changelog_unreadable_records",
        "tests/faults/changelog.rs",
        "unreadable_entries_are_told_and_written_anew_by_the_next_active",
    ),
];
