//! `hotspare alarms --send-test` and `--resolve-cluster`.

use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_api::client::{Client, ClientError};
use hotspare_api::document::StatusDoc;
use hotspare_config::Config;
use hotspare_delivery::ports::Kind;
use hotspare_delivery::{Labels, Listed, Receiver, Resolution, TestEvent};
use hotspare_kafka::{KafkaLog, Log as _};
use hotspare_maintenance::backup::open_alarm_ids;
use hotspare_os::task::block_on;

use crate::alarms::AlarmsArgs;
use crate::failure::{CommandResult, Failure};

/// Alertmanager reveals its clock only in whole seconds.
const CLOCK_STEP: Duration = Duration::from_secs(1);

fn test_event(args: &AlarmsArgs, config: &Config) -> Result<TestEvent, Failure> {
    let mut labels = Labels::new();
    if let Some(name) = &args.alarm {
        let mut rules = config.settings().alarm_labels();
        let Some(own) = rules.remove(name) else {
            let names = Vec::from_iter(rules.into_keys()).join(", ");
            return Err(Failure::other(format!(
                "the configuration has no alarm rule {name:?}. The rules are: {names}"
            )));
        };
        labels = own;
    }
    labels.extend(args.label.iter().cloned());
    let rule = args.alarm.as_deref().unwrap_or(TestEvent::RULE).to_owned();
    Ok(TestEvent { rule, device: args.device.as_deref().unwrap_or("test").to_owned(), labels })
}

pub(crate) fn send_test(args: &AlarmsArgs, config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> CommandResult {
    let receivers = Receiver::all(config);
    if receivers.is_empty() {
        return Err(Failure::other(
            "no receiver is configured. Repair: set delivery.alertmanager.url or delivery.webhook.url",
        ));
    }
    let event = test_event(args, config)?;
    let mut exit = Exit::Done;
    for receiver in &receivers {
        match receiver.send_test(config, &event) {
            Ok(()) => writeln!(out, "{} has accepted the test event", receiver.name())?,
            Err(failure) => {
                writeln!(err, "error: {}: {}", receiver.name(), failure.text)?;
                exit = Exit::Error;
            }
        }
    }
    for receiver in &receivers {
        match receiver.check_acl(config) {
            Ok(None) => {}
            Ok(Some(refusal)) => {
                writeln!(err, "error: {}: the nodes cannot deliver: {refusal}", receiver.name())?;
                exit = Exit::Error;
            }
            Err(error) => {
                writeln!(err, "warning: cannot check the ACL for delivery: {error}")?;
                break;
            }
        }
    }
    Ok(exit)
}

/// The alarms whose alerts must keep firing.
#[derive(Default)]
struct OpenAlarms {
    ids: BTreeSet<String>,
    /// If the configured cluster is the one that was retired: the id of its Kafka. Its own alerts end, whatever its state says.
    retired_kafka: Option<String>,
}

impl OpenAlarms {
    fn read(name: &str, args: &AlarmsArgs, config: &Config, err: &mut dyn Write) -> Result<Self, Failure> {
        let is_running = match Client::new(&args.client).get("/v1/status") {
            Ok(reply) => reply.document().is_ok_and(|status: StatusDoc| status.cluster == config.cluster.name),
            Err(error) => !matches!(error, ClientError::Unreachable(_)),
        };
        let log = KafkaLog::new(config.kafka_options())?;
        let kafka = match block_on(log.identity()) {
            Ok(identity) => identity.kafka_cluster_id,
            Err(error) if is_running => return Err(error.into()),
            Err(error) => {
                writeln!(err, "warning: neither a node nor Kafka responds, so no alarm counts as open: {error}")?;
                return Ok(Self::default());
            }
        };
        let is_retired = !is_running && name == config.cluster.name;
        Ok(Self { ids: open_alarm_ids(&log, config)?, retired_kafka: is_retired.then_some(kafka) })
    }

    fn has(&self, alert: &Listed) -> bool {
        self.ids.contains(alert.label("id")) && self.retired_kafka.as_deref() != Some(alert.kafka_cluster_id())
    }
}

pub(crate) fn resolve_cluster(
    name: &str,
    args: &AlarmsArgs,
    config: &Config,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let mut receivers = Receiver::all(config);
    receivers.retain(|receiver| receiver.kind == Kind::Alertmanager);
    if receivers.is_empty() {
        return Err(Failure::other("no Alertmanager is configured. Repair: set delivery.alertmanager.url"));
    }
    let mut open_alarms = OpenAlarms::read(name, args, config, err)?;
    let mut exit = Exit::Done;
    for receiver in receivers {
        let resolve = |open: &OpenAlarms| {
            receiver.resolve_cluster(name, config.delivery.resend_interval.get(), |alert| open.has(alert))
        };
        let mut result = resolve(&open_alarms);
        if let Ok(Resolution { resolved, recent: 1.., wait, .. }) = result
            && args.force
        {
            writeln!(err, "waiting {} s, to see whether the cluster repeats its alerts", wait.as_secs())?;
            std::thread::sleep(wait + CLOCK_STEP);
            open_alarms = OpenAlarms::read(name, args, config, err)?;
            result = resolve(&open_alarms).map(|it| Resolution { resolved: resolved + it.resolved, ..it });
        }
        let error = match result {
            Ok(Resolution { resolved, open, recent, wait }) => {
                writeln!(
                    out,
                    "{}: resolved {resolved} of {} alerts of {name:?}",
                    receiver.name(),
                    resolved + open + recent
                )?;
                if open > 0 {
                    writeln!(
                        out,
                        "{open} keep firing, because their alarms are open in {:?}. Run this again when they have ended",
                        config.cluster.name
                    )?;
                }
                if recent == 0 {
                    continue;
                }
                format!(
                    "a cluster {name:?} has recently sent {recent} of them, so it may still be running. Repair: if it is the one to \
                     retire, stop it, and run this again {} s later",
                    (wait + CLOCK_STEP).as_secs()
                )
            }
            Err(failure) => failure.text,
        };
        writeln!(err, "error: {}: {error}", receiver.name())?;
        exit = Exit::Error;
    }
    Ok(exit)
}
