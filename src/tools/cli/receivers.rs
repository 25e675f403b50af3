//! `hotspare alarms --send-test` and `--resolve-cluster`.

use std::io::Write;
use std::time::Duration;

use hotspare_api::Exit;
use hotspare_config::Config;
use hotspare_delivery::ports::Kind;
use hotspare_delivery::{Labels, Receiver, Resolution, TestEvent};

use crate::alarms::AlarmsArgs;
use crate::failure::{CommandResult, Failure};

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

pub(crate) fn resolve_cluster(
    name: &str,
    is_forced: bool,
    config: &Config,
    out: &mut dyn Write,
    err: &mut dyn Write,
) -> CommandResult {
    let mut receivers = Receiver::all(config);
    receivers.retain(|receiver| receiver.kind == Kind::Alertmanager);
    if receivers.is_empty() {
        return Err(Failure::other("no Alertmanager is configured. Repair: set delivery.alertmanager.url"));
    }
    let quiet_for = if is_forced { Duration::ZERO } else { 2 * config.delivery.resend_interval.get() };
    let mut exit = Exit::Done;
    for receiver in receivers {
        let error = match receiver.resolve_cluster(name, quiet_for) {
            Ok(Resolution { resolved, recent }) => {
                writeln!(out, "{}: resolved {resolved} of {} alerts of {name:?}", receiver.name(), resolved + recent)?;
                if recent == 0 {
                    continue;
                }
                format!(
                    "a cluster {name:?} has sent its alerts within the last {} s, so it may still be running. Repair: stop it and wait, or add --force",
                    quiet_for.as_secs()
                )
            }
            Err(failure) => failure.text,
        };
        writeln!(err, "error: {}: {error}", receiver.name())?;
        exit = Exit::Error;
    }
    Ok(exit)
}
