//! `hotspare adopt-partitions`: the cluster reads the partitions that its input has got.

use std::io::{self, Write};

use hotspare_api::client::{EXIT_REFUSED, EXIT_UNREACHABLE};
use hotspare_config::Config;
use hotspare_kafka::KafkaLog;
use hotspare_node::http::ActBody;
use hotspare_node::topics::{RepairPlan, Role, TopicsError, ensure, repair, wanted};
use hotspare_replica::last_commit::effective_settings;
use hotspare_types::PartitionId;
use hotspare_windows::store::Store;

use crate::operate;
use crate::operate::OperationArgs;

/// Runs the command: first the topics grow, then the cluster takes the partitions in. Blocks.
///
/// # Errors
/// Only if nothing can be written to `out` or `err`.
pub fn run(config: &Config, args: &OperationArgs, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    let (count, plans) = match look(config) {
        Ok(Ok(found)) => found,
        Ok(Err(why)) => {
            writeln!(out, "refused: {why}")?;
            return Ok(EXIT_REFUSED);
        }
        Err(error) => {
            writeln!(err, "{error}")?;
            return Ok(EXIT_UNREACHABLE);
        }
    };
    let body = ActBody { count: Some(count), reason: args.reason.clone(), dry_run: args.dry_run, ..ActBody::default() };
    for plan in &plans {
        let (before, after) = plan.partitions.unwrap_or_default();
        writeln!(out, "{}: partitions  {before} → {after}", plan.topic)?;
        if let Err(error) = if args.dry_run { Ok(()) } else { repair(config, plan) } {
            writeln!(err, "{error}")?;
            return Ok(EXIT_REFUSED);
        }
    }
    operate::act("adopt-partitions", args, &body, out, err)
}

type Looked = Result<(u32, Vec<RepairPlan>), String>;

/// How many partitions the input has, and which of our topics have fewer; or why nothing can be done.
fn look(config: &Config) -> Result<Looked, TopicsError> {
    let ready = ensure(config, false)?;
    let Some(count) = ready.input_partitions(config) else {
        return Ok(Err(format!("the input topic \"{}\" does not exist", config.input.topic)));
    };
    let failed = |error| TopicsError::new(config, error);
    let log = KafkaLog::new(config.kafka_options()).map_err(failed)?;
    let (_, settings) = effective_settings::<Store>(&log, config.semantics(), PartitionId(0)).map_err(failed)?;
    if !settings.closes_idle_windows() {
        let why = "Kafka sends some devices to other partitions from now on, and nothing would close the windows that they leave open. \
                   Repair: set window.idle_close, then hotspare config apply";
        return Ok(Err(why.to_owned()));
    }
    let ours = wanted(config, Some(count)).into_iter().filter(|wanted| wanted.role != Role::Input);
    let plans = ours.filter_map(|wanted| {
        let before = ready.found.topics.get(&wanted.name)?.partitions;
        let partitions = Some((before, count)).filter(|_| before < count)?;
        Some(RepairPlan { topic: wanted.name, settings: Vec::new(), partitions: Some(partitions) })
    });
    Ok(Ok((count, plans.collect())))
}
