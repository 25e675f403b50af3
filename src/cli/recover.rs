//! `hotspare unsafe-recover`.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::path::PathBuf;

use hotspare_api::client::{EXIT_DONE, EXIT_ERROR, EXIT_REFUSED, EXIT_UNREACHABLE, EXIT_USAGE};
use hotspare_cluster::tls::TlsError;
use hotspare_cluster::{NodeRef, RecoverError, Survivor};
use hotspare_config::Config;
use hotspare_kafka::{KafkaLog, LogError, Topic, Topics as _};
use hotspare_node::certificates;
use hotspare_replica::amendment::amend;
use hotspare_replica::last_commit::highest_epoch;
use hotspare_types::{NodeId, Slot, WallTime};
use hotspare_windows::changelog::Counters;

#[derive(Clone, Debug, clap::Args)]
pub struct RecoverArgs {
    /// Data folder of the surviving node. Default: node.data_dir.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The permanently lost nodes, with their ids from `hotspare members`.
    #[arg(long, value_name = "SLOT=ID", value_delimiter = ',', required = true, value_parser = lost)]
    pub lost: Vec<NodeRef>,
    /// Reason to record in the history.
    #[arg(long, value_name = "TEXT")]
    pub reason: String,
    /// The confirmation text. Run the command without this flag to see the text.
    #[arg(long, value_name = "TEXT")]
    pub confirm: Option<String>,
}

fn lost(text: &str) -> Result<NodeRef, String> {
    let parts = text.split_once('=').and_then(|(slot, id)| Some((slot.to_owned(), id.parse().ok()?)));
    match parts {
        Some((slot, id)) if !slot.is_empty() => Ok(NodeRef { slot: Slot(slot), node_id: NodeId(id) }),
        _ => Err(format!("\"{text}\" is not SLOT=ID, such as hotspare-1=4")),
    }
}

pub async fn run(args: &RecoverArgs, config: &Config, out: &mut dyn Write, err: &mut dyn Write) -> io::Result<u8> {
    match recover(args, config, out).await {
        Ok(()) => Ok(EXIT_DONE),
        Err(Failure::Output(error)) => Err(error),
        Err(Failure::Recover(RecoverError::Refused(why))) => {
            writeln!(out, "refused: {why}")?;
            Ok(EXIT_REFUSED)
        }
        Err(Failure::Recover(error)) => {
            writeln!(err, "{error}")?;
            Ok(EXIT_ERROR)
        }
        Err(Failure::Tls(error)) => {
            writeln!(err, "the nodes that are lost cannot be asked whether they are: {error}")?;
            Ok(EXIT_USAGE)
        }
        Err(Failure::Log(error)) => {
            writeln!(err, "the epochs in the changelogs cannot be read, and none may be given again: {error}")?;
            Ok(EXIT_UNREACHABLE)
        }
    }
}

enum Failure {
    Output(io::Error),
    Recover(RecoverError),
    Tls(TlsError),
    Log(LogError),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<RecoverError> for Failure {
    fn from(error: RecoverError) -> Self {
        Self::Recover(error)
    }
}

impl From<TlsError> for Failure {
    fn from(error: TlsError) -> Self {
        Self::Tls(error)
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        Self::Log(error)
    }
}

async fn recover(args: &RecoverArgs, config: &Config, out: &mut dyn Write) -> Result<(), Failure> {
    let folder = args.data_dir.clone().unwrap_or_else(|| config.node.data_dir.clone());
    if std::fs::read_dir(&folder).is_err_and(|error| error.kind() == io::ErrorKind::PermissionDenied) {
        let folder = folder.display();
        let why =
            format!("only the user of the node can read {folder}. Repair: run this as that user, with sudo -u USER");
        return Err(RecoverError::Refused(why).into());
    }
    let events_max = usize::try_from(config.cluster.history_events_max).unwrap_or(usize::MAX);
    let survivor = Survivor::open(folder, &config.cluster.name, &Slot(config.node.slot.clone()), events_max)?;
    survivor.check(&args.lost)?;
    let tls = certificates::peers(config)?;
    let answering = survivor.reachable_nodes(&args.lost, tls.as_deref()).await;
    if !answering.is_empty() {
        return Err(RecoverError::Refused(format!("not all are lost: {}", answering.join("; "))).into());
    }
    let log = KafkaLog::new(config.kafka_options())?;
    let highest = highest(&log, &survivor)?;
    let highest_known: Vec<_> = highest.keys().copied().collect();
    let own = survivor.node();
    let gone: Vec<_> = survivor.nodes().into_iter().filter(|node| *node != own).collect();
    writeln!(out, "survivor  {} with node id {}, alone from then on", own.slot, own.node_id)?;
    writeln!(out, "gone      {}: these ids never return", Survivor::confirmation(&gone))?;
    let epochs: Vec<_> = highest.iter().map(|(partition, epoch)| format!("{partition}: {epoch}")).collect();
    writeln!(out, "epochs    go on above those in the changelogs: {}", epochs.join(", "))?;
    let wanted = Survivor::confirmation(&args.lost);
    if args.confirm.as_deref() != Some(wanted.as_str()) {
        let why =
            format!("what only the lost nodes knew is forgotten for good. If that is meant: --confirm \"{wanted}\"");
        return Err(RecoverError::Refused(why).into());
    }
    let by = std::env::var("USER").ok().filter(|user| !user.is_empty()).unwrap_or_else(|| "offline".to_owned());
    let at = WallTime(jiff::Timestamp::now().as_millisecond());
    let done = survivor.recover(args.lost.clone(), highest, by, args.reason.clone(), at)?;
    writeln!(
        out,
        "done      cluster id {} → {}; the files before are in {}",
        done.cluster_id_before,
        done.cluster_id,
        done.aside.display()
    )?;
    // The changelogs are those of the cluster before, under its id.
    for partition in highest_known {
        let taken = amend::<Counters>(&log, partition, |_, origin| done.cluster_id.clone_into(&mut origin.cluster_id));
        if let Err(error) = taken {
            let id = &done.cluster_id;
            writeln!(
                out,
                "partition {partition} is not taken over ({error}): hotspare topics take-over --cluster-id {id}"
            )?;
        }
    }
    writeln!(
        out,
        "Start this node. Empty disks join by themselves, other survivors by hotspare join --discard-state."
    )?;
    Ok(())
}

/// The highest epoch in the changelog of each partition: of those that this node knows, and of those there are.
fn highest(
    log: &KafkaLog,
    survivor: &Survivor,
) -> Result<BTreeMap<hotspare_types::PartitionId, hotspare_types::Epoch>, LogError> {
    let there = log.partitions(Topic::Changelog)?.unwrap_or(0);
    let partitions = survivor.partitions().into_iter().filter(|partition| partition.0 < there);
    partitions.map(|partition| Ok((partition, highest_epoch::<Counters>(log, partition)?))).collect()
}
