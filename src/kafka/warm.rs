//! Handles that are connected before they are needed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use hotspare_system::sync::Mutex;
use hotspare_types::PartitionId;

use crate::LogError;
use crate::fetcher::Fetcher;
use crate::lines::Lines;
use crate::log::Clients;

/// Handles that are connected at a time.
const AT_ONCE: usize = 8;
/// Lines are opened anew after this: brokers close idle connections, and coordinators and leaders move.
const LINES_KEPT: Duration = Duration::from_secs(60);
/// Handles that nobody wishes for stay for so long. A node that is ordered to be the active is a standby no longer, so it
/// wishes for them no longer at the very moment at which its tenure is about to take them, one after the other.
const UNWANTED_KEPT: Duration = Duration::from_secs(10);

/// Handles of a partition that this node may have to take over; each is taken once.
#[derive(Default)]
pub(super) struct Warm {
    /// What a writer will be made of.
    pub(super) lines: Option<Lines>,
    pub(super) input: Option<Fetcher>,
    /// Since when nobody wishes for them.
    pub(super) unwanted_since: Option<Instant>,
}

impl Warm {
    fn is_whole(&self) -> bool {
        self.lines.is_some() && self.input.is_some()
    }

    fn is_empty(&self) -> bool {
        self.lines.is_none() && self.input.is_none()
    }
}

pub(super) type Pool = Mutex<BTreeMap<PartitionId, Warm>>;

/// What is to be done about a pool.
#[derive(Default)]
struct Sorted {
    /// Taken out of it. They close their connections when they are dropped, which takes its time.
    dropped: Vec<Warm>,
    missing: Vec<PartitionId>,
    /// Their lines are old.
    aged: Vec<PartitionId>,
}

fn sort(pool: &mut BTreeMap<PartitionId, Warm>, wanted: &[PartitionId], now: Instant) -> Sorted {
    let mut sorted = Sorted::default();
    let is_over = |(partition, warm): (&PartitionId, &mut Warm)| {
        let over = if wanted.contains(partition) {
            warm.unwanted_since = None;
            !warm.is_whole()
        } else {
            let since = *warm.unwanted_since.get_or_insert(now);
            warm.is_empty() || now.saturating_duration_since(since) >= UNWANTED_KEPT
        };
        over.then_some(*partition)
    };
    let over: Vec<_> = pool.iter_mut().filter_map(is_over).collect();
    sorted.dropped.extend(over.iter().filter_map(|partition| pool.remove(partition)));
    sorted.missing.extend(wanted.iter().copied().filter(|partition| !pool.contains_key(partition)));
    let is_aged = |warm: &Warm| warm.lines.as_ref().is_some_and(|lines| lines.opened().elapsed() > LINES_KEPT);
    let aged = pool.iter().filter(|(partition, warm)| wanted.contains(partition) && is_aged(warm));
    sorted.aged.extend(aged.map(|(partition, _)| *partition));
    sorted
}

/// Makes what is missing, and lets go what nobody wishes for. Blocks.
pub(super) fn keep(clients: &Clients, pool: &Pool, wanted: &[PartitionId]) {
    let sorted = sort(&mut pool.lock(), wanted, Instant::now());
    drop(sorted.dropped);
    for_each(&sorted.missing, |partition| {
        let warm = warm_up(clients, partition)?;
        drop(pool.lock().insert(partition, warm));
        Ok(())
    });
    for_each(&sorted.aged, |partition| {
        let anew = warm_up(clients, partition)?;
        let mut pool = pool.lock();
        // What was taken meanwhile stays taken.
        let aged = pool.get_mut(&partition).filter(|warm| warm.is_whole()).map(|warm| std::mem::replace(warm, anew));
        // Closing takes its time, and a promotion may want the pool.
        drop(pool);
        drop(aged);
        Ok(())
    });
}

fn warm_up(clients: &Clients, partition: PartitionId) -> Result<Warm, LogError> {
    let (mut lines, input) = (clients.lines(partition), clients.input_reader(partition)?);
    lines.warm_up()?;
    Ok(Warm { lines: Some(lines), input: Some(input), unwanted_since: None })
}

/// In parallel, a few at a time: each waits for answers most of its time.
fn for_each(partitions: &[PartitionId], warm_up: impl Fn(PartitionId) -> Result<(), LogError> + Sync) {
    for partitions in partitions.chunks(AT_ONCE) {
        std::thread::scope(|scope| {
            for &partition in partitions {
                let warm_up = &warm_up;
                scope.spawn(move || {
                    if let Err(error) = warm_up(partition) {
                        tracing::debug!(%partition, %error, "not warm yet");
                    }
                });
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{KafkaOptions, Properties, Topic, TopicNames};

    const P0: PartitionId = PartitionId(0);

    /// They connect to nobody.
    fn handles() -> Warm {
        let properties = Properties::from([("bootstrap.servers".to_owned(), "127.0.0.1:1".to_owned())]);
        let options = KafkaOptions {
            clients: Arc::new(move |_| Ok(properties.clone())),
            group_id: "test".to_owned(),
            cluster: "test".to_owned(),
            topics: TopicNames {
                input: "readings".to_owned(),
                changelog: "changelog".to_owned(),
                output: "windows".to_owned(),
                dead_letters: "dead-letters".to_owned(),
            },
            transaction_timeout: Duration::from_secs(1),
            operation_timeout: Duration::from_secs(1),
            warm_handles_max: 1,
            statistics_interval: Duration::ZERO,
            changelog_bytes_max: 1 << 20,
            input_bytes_max: 1 << 20,
            input_partitions: Arc::default(),
        };
        let clients = Clients::new(options).unwrap();
        Warm { lines: Some(clients.lines(P0)), input: Some(clients.reader(Topic::Input).unwrap()), ..Warm::default() }
    }

    #[test]
    fn what_a_tenure_is_about_to_take_is_left_to_it() {
        let begin = Instant::now();
        let mut pool = BTreeMap::from([(P0, handles())]);
        // It is ordered to be the active: nobody wishes for its handles, and it takes one after the other.
        assert!(sort(&mut pool, &[], begin).dropped.is_empty());
        assert!(pool.get_mut(&P0).unwrap().input.take().is_some());
        let sorted = sort(&mut pool, &[], begin);
        assert!(sorted.dropped.is_empty() && sorted.missing.is_empty());
        assert!(pool.get_mut(&P0).unwrap().lines.take().is_some());
        // All are taken.
        assert_eq!(sort(&mut pool, &[], begin).dropped.len(), 1);
        assert!(pool.is_empty());
    }

    #[test]
    fn what_was_taken_in_part_is_made_anew_for_a_standby() {
        let mut pool = BTreeMap::from([(P0, Warm { input: None, ..handles() })]);
        let sorted = sort(&mut pool, &[P0], Instant::now());
        assert_eq!((sorted.dropped.len(), sorted.missing), (1, vec![P0]));
    }

    #[test]
    fn what_nobody_wishes_for_is_let_go_after_a_while_unless_it_is_wished_for_again() {
        let begin = Instant::now();
        let mut pool = BTreeMap::from([(P0, handles())]);
        assert!(sort(&mut pool, &[], begin).dropped.is_empty());
        let sorted = sort(&mut pool, &[P0], begin + UNWANTED_KEPT);
        assert!(sorted.dropped.is_empty() && sorted.missing.is_empty());
        assert!(sort(&mut pool, &[], begin + UNWANTED_KEPT).dropped.is_empty());
        assert_eq!(sort(&mut pool, &[], begin + 2 * UNWANTED_KEPT).dropped.len(), 1);
    }
}
