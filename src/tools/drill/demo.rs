//! The demo: a drill on a local cluster. It replays real readings, kills nodes, restarts the broker and verifies every result.

mod cluster;
mod faults;
mod options;
mod report;
mod screen;
mod webhook;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use cluster::DemoCluster;
use hotspare_config::Config;
use hotspare_kafka::{Admin, LogError, NewTopic};
use options::LoadPlan;
pub use options::Options;
pub use report::Report;

use crate::drill::DrillError;
use crate::drill::client::ClusterClient;
use crate::drill::engine::{Drill, poll};
use crate::generate::playback::{Mapping, Pace, Playback, PlaybackError, Readings};
use crate::local::supervisor::{Tokens, client_args, shut_down, supervise};
use crate::local::{LocalNode, start_with_shipped_rules};
use crate::outage::OutageReader;
use hotspare_verify::feed::spawn_feed;
use hotspare_verify::verify;

const SAMPLE: &str = include_str!("../../../tests/data/iot-telemetry/raw_data_large.json");
const KAFKA_TIMEOUT: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(60);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);

/// An error that prevents a verdict.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    #[error("interrupted; there is no verdict")]
    Interrupted,
    #[error("no Kafka broker responds at {servers} ({reason}). Repair: start one, or name yours with --kafka")]
    Unreachable { servers: String, reason: String },
    #[error("cannot create the input topic: {0}")]
    Kafka(LogError),
    #[error(transparent)]
    Data(#[from] PlaybackError),
    #[error("cannot run the local cluster: {0}")]
    Io(#[from] io::Error),
    #[error("{logs}{source}")]
    Drill { source: Box<DrillError>, logs: String },
}

/// Runs the demo and blocks until it ends. Calls `show` with the verdict. Keeps the topics and files if that is `fail`.
pub fn run(options: &Options, show: &mut dyn FnMut(&Report)) -> Result<Report, DemoError> {
    let admin = || Admin::new(&options.kafka.clients(&options.name), KAFKA_TIMEOUT);
    let input =
        NewTopic { name: options.input(), partitions: options.partitions, replication_factor: 1, settings: vec![] };
    match admin().create(&[input], false).and_then(|results| results.into_iter().collect::<Result<Vec<_>, _>>()) {
        Ok(_) => {}
        Err(LogError::Unavailable { reason, .. }) => {
            return Err(DemoError::Unreachable { servers: options.kafka.servers(), reason });
        }
        Err(error) => return Err(DemoError::Kafka(error)),
    }
    let result = run_cluster(options, show);
    let keeps_topics = options.keep || result.as_ref().is_ok_and(|report| !report.is_pass());
    if !keeps_topics && let Err(error) = admin().delete(&options.topics().each_ref().map(String::as_str)) {
        tracing::warn!(%error, "cannot delete the demo's topics");
    }
    result
}

fn run_cluster(options: &Options, show: &mut dyn FnMut(&Report)) -> Result<Report, DemoError> {
    let readings = match &options.data {
        Some(file) => Readings::load(std::slice::from_ref(file), &Mapping::default())?,
        None => Readings::parse(SAMPLE, &Mapping::default())?,
    };
    let plan = LoadPlan::new(readings.len(), readings.devices(), readings.span_ms(), options.rate);
    let mut cluster = DemoCluster::prepare(options, plan.window())?;
    let config = hotspare_config::load(Some(&cluster.local.nodes[0].config), std::iter::empty(), &[]);
    let config = config.map_err(|errors| io::Error::other(errors.to_string()))?;
    cluster.local.nodes.iter_mut().try_for_each(LocalNode::spawn)?;
    cluster.screen.event(format!("started {} nodes of cluster {}", options.nodes, options.name));
    let DemoCluster { local, screen, .. } = &mut cluster;
    let prometheus = || start_with_shipped_rules(local.dir(), &local.nodes, &mut |line| screen.event(line));
    let _prometheus = options.prometheus.then(prometheus).transpose()?;
    let playback = || Playback::new(readings.clone(), Pace::Rate(options.rate), plan.copies, true);
    let tail = |node: &LocalNode| format!("--- end of the log of {}\n{}\n", node.slot, node.log_tail(15));
    let mut report = run_drill(&mut cluster, &config, playback(), plan).map_err(|error| match error {
        DrillError::Interrupted => DemoError::Interrupted,
        error => DemoError::Drill { source: Box::new(error), logs: cluster.local.nodes.iter().map(tail).collect() },
    })?;
    report.kept = (options.keep || !report.is_pass()).then(|| cluster.local.keep().to_owned());
    show(&report);
    if options.stay && report.is_pass() {
        stay(&mut cluster, &config, playback().after(report.load.sent))?;
    }
    Ok(report)
}

/// Starts the nodes and the load again, and keeps them running until the demo is stopped.
fn stay(cluster: &mut DemoCluster<'_>, config: &Config, playback: Playback) -> io::Result<()> {
    let tokens = Tokens::in_folder(cluster.local.dir())?;
    for node in &mut cluster.local.nodes {
        let sets = [format!("auth.tokens_file={}", tokens.for_nodes.display()), "drill.enabled=true".to_owned()];
        node.command.extend(sets.into_iter().flat_map(|set| ["--set".to_owned(), set]));
    }
    let _load = spawn_feed(playback, config)?;
    supervise(&mut cluster.local.nodes, config, &tokens, &cluster.options.stop, &mut |line| cluster.screen.event(line))
}

fn run_drill(
    cluster: &mut DemoCluster<'_>,
    config: &Config,
    playback: Playback,
    plan: LoadPlan,
) -> Result<Report, DrillError> {
    let options = cluster.options;
    if !poll(&options.stop, START_TIMEOUT, || Ok(cluster.unready_node()?.is_none()))? {
        let reason = cluster.unready_node()?.unwrap_or_default();
        return Err(DrillError::Failed(format!("the cluster did not start within {START_TIMEOUT:?}: {reason}")));
    }
    let mut client = ClusterClient::new(&client_args(&cluster.local.nodes));
    let status = client.status()?;
    let mut drill = Drill::new(cluster, client, OutageReader::of_outputs(config)?, status, &options.stop);
    drill.wait_recovered()?;
    drill.target.screen.event("all nodes are ready, all partitions have an active and warm standbys");

    drill.target.load = Some(spawn_feed(playback, config)?);
    drill.target.screen.event(format!("load: {} records a second by {} devices", options.rate, plan.devices));
    drill.expect_outputs()?;
    let kills = drill.kill_nodes()?;
    // Restart the broker last, so that its cold JVM does not lengthen the measured outages.
    let broker_restarts = (0..options.broker_restarts).map(|_| drill.restart_broker(&options.broker_restart_command));
    let broker_restarts = broker_restarts.collect::<Result<_, _>>()?;

    drill.target.screen.event("stopping the load and waiting until all input is consumed");
    let load = drill.target.load.take().and_then(|mut load| load.stop()).ok_or(DrillError::Interrupted)?;
    let load = load.map_err(|error| DrillError::Inconclusive(format!("the load generator failed: {error}")))?;
    if !drill.wait_for_status(CATCH_UP_TIMEOUT, |status| {
        status.partitions.iter().all(|part| part.input_lag_records == Some(0))
    })? {
        return Err(DrillError::Failed(format!("the cluster did not consume its input within {CATCH_UP_TIMEOUT:?}")));
    }
    let check = verify::Options { stop: Arc::clone(&options.stop), ..verify::Options::default() };
    let mut verify = verify::Report::default();
    // The input lag in the status may be a second old, so repeat the verification until it covers all input.
    drill.wait(CATCH_UP_TIMEOUT, |_| {
        verify = verify::run(config, &check)?;
        Ok(verify.unverified() == 0)
    })?;
    drill
        .wait(CATCH_UP_TIMEOUT, |drill| Ok(drill.target.webhook.received().events >= report::alarm_events(&verify)))?;
    drop(drill);
    cluster.screen.event(format!("verified: {}", verify.counts()));

    cluster.screen.event("SIGTERM to all nodes");
    let exit_codes = shut_down(&mut cluster.local.nodes);
    let webhook = cluster.webhook.received();
    Ok(Report { options: options.clone(), plan, kills, broker_restarts, load, verify, webhook, exit_codes, kept: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_sample_can_be_replayed() {
        let readings = Readings::parse(SAMPLE, &Mapping::default()).unwrap();
        assert_eq!((readings.len(), readings.devices()), (9995, 3));
    }
}
