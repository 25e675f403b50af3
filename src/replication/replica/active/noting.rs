//! Shows the state what its lost commits have published, before the input is replayed. A successor continues at the last commit.

use hotspare_kafka::Topic;
use hotspare_machine::changelog::Unnoted;
use hotspare_machine::state_machine::StateMachine;

use super::{ActiveLoop, TenureEnd};
use crate::audit::{LoggedTransaction, TransactionScan, hash, published};

/// Records that change few entries are committed after this many, so that a successor repeats little.
const UNCOMMITTED_MAX: usize = 200_000;

impl<M: StateMachine> ActiveLoop<M> {
    pub(super) async fn note_lost_commits(&mut self) -> Result<(), TenureEnd> {
        while let Some((topic, unnoted)) = self.replica().publisher.unnoted() {
            // Like a reseed, this has no deadline. Each of its requests has one.
            self.tenure.status.update(|status| status.reseeding = true);
            let result = self.note_topic(topic, unnoted).await;
            self.tenure.status.update(|status| status.end_reseeding());
            result?;
        }
        // The state uses its notes only if it knows the stage, and a successor may have had nothing to commit so far.
        self.owned.replica.advance_replay(self.next_input);
        Ok(())
    }

    async fn note_topic(&mut self, topic: Topic, mut unnoted: Unnoted) -> Result<(), TenureEnd> {
        while unnoted.voids_notes && self.replica().state().has_notes(topic.destination()) {
            self.commit(true).await?;
        }
        unnoted.voids_notes = false;
        let mut scan = TransactionScan::new(topic, self.tenure.partition, unnoted.offsets.clone());
        let mut after_hash = unnoted.after_hash;
        let mut uncommitted = 0;
        loop {
            if self.tenure.ending().is_some() {
                return Err(TenureEnd::Stopped);
            }
            unnoted.offsets.start = scan.resume_from();
            self.replica().publisher.set_unnoted(topic, &unnoted);
            let next = scan
                .next(&*self.tenure.context.log)
                .await
                .map_err(|error| TenureEnd::Interrupted(error.to_string()))?;
            let Some(mut transaction) = next else { break };
            if !is_own_commit(&transaction, &unnoted.producers) {
                continue;
            }
            if let Some(wanted) = after_hash.take()
                && let Some(last) =
                    transaction.records.iter().rposition(|record| hash(&record.message(topic)) == wanted)
            {
                transaction.records.drain(..=last);
            }
            for record in &transaction.records {
                self.replica().state_mut().note_published(published(&record.message(topic)));
                uncommitted += 1;
                if uncommitted == UNCOMMITTED_MAX || self.pace.limits.is_full(self.replica().pending()) {
                    uncommitted = 0;
                    self.commit(true).await?;
                }
            }
            self.tenure.context.scheduler.yield_now().await;
        }
        unnoted.offsets.start = unnoted.offsets.end;
        self.replica().publisher.set_unnoted(topic, &unnoted);
        // A panic on an input record rolls the open batch back.
        self.commit(true).await
    }
}

fn is_own_commit(transaction: &LoggedTransaction, producers: &[i64]) -> bool {
    let is_own = transaction.producer_id.is_some_and(|id| producers.is_empty() || producers.contains(&id));
    is_own && transaction.is_committed && !transaction.records.is_empty()
}
