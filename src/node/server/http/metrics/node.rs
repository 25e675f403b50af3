//! Metrics of this process, its configuration and its Kafka clients.

use hotspare_cluster_core::report::ConfigState;
use hotspare_cluster_core::view::Liveness;
use hotspare_os::log_sink::LogSink;
use hotspare_types::invariants;
use hotspare_types::metrics::catalogue as all;

use super::family::Page;
use super::{ScrapeInput, count, flag, number};

pub(super) fn export(page: &mut Page, scrape: &ScrapeInput<'_>) {
    identity(page, scrape);
    page.one(&all::KAFKA_LAST_CONTACT, Some(scrape.timestamp(scrape.kafka_age)));
    page.one(&all::RUNTIME_TICK_AGE, Some(scrape.tick_age.as_secs_f64()));
    page.one(&all::LOG_LINES_DROPPED, Some(number(LogSink::dropped_lines())));
    page.one(&all::STATE_BYTES_LIMIT, Some(number(scrape.settings.state_bytes_max)));
    page.one(&all::DEVICES_ON_TWO_PARTITIONS, Some(count(scrape.devices_split)));
    page.fill(&all::INVARIANT_VIOLATIONS, |series| {
        for (invariant, count) in invariants::violations() {
            series.add(&[invariant.name()], number(count));
        }
    });
}

fn identity(page: &mut Page, scrape: &ScrapeInput<'_>) {
    let (view, settings) = (scrape.view, scrape.settings);
    let commit = crate::http::COMMIT.get().copied().unwrap_or("unknown");
    page.fill(&all::BUILD_INFO, |series| series.add(&[env!("CARGO_PKG_VERSION"), commit], 1.0));
    page.fill(&all::NODE_INFO, |series| {
        series.add(&[&view.node_id.to_string(), &view.store_uuid, &settings.zone], 1.0);
    });
    let hex = |hash: u64| format!("{hash:016x}");
    page.fill(&all::CONFIG_INFO, |series| {
        series.add(&[&hex(settings.config_hash), &hex(scrape.configured_hash)], 1.0);
    });
    let differs = |node: &hotspare_cluster_core::view::NodeView| {
        let reported = node.report.as_ref().map_or(0, |report| report.config_hash);
        let has_other_rules = node
            .report
            .as_ref()
            .is_some_and(|report| report.settings_differ || report.config == Some(ConfigState::Invalid));
        node.state == Liveness::Live && (has_other_rules || (reported != 0 && reported != settings.config_hash))
    };
    page.one(&all::CONFIG_MISMATCH, Some(flag(view.nodes.iter().any(differs))));
    let own = view.node(view.node_id);
    page.one(&all::NODE_DRAINING, Some(flag(own.is_some_and(|node| node.draining))));
    page.one(&all::NODE_NOFAILOVER, Some(flag(settings.nofailover)));
}
