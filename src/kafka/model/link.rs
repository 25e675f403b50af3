//! The unreliable network between a client and the modelled broker.

use std::sync::Arc;
use std::time::Duration;

use hotspare_system::sync::Mutex;

use super::{Choice, Code, Kafka, World};
use crate::error::LogError;

const RETRY_BACKOFF: Duration = Duration::from_millis(5);

/// The maximum number of events in one poll, as in the real consumer.
const BATCH_EVENTS: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Failure {
    /// The request may or may not have taken effect.
    #[error("no response")]
    NoResponse,
    #[error("broker refused with {0}")]
    Refused(#[from] Code),
}

impl From<Failure> for LogError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(Code::OffsetOutOfRange) => Self::OffsetOutOfRange { offset: -1 },
            Failure::Refused(code) if code.is_fenced() => Self::Fenced,
            failure => Self::Unavailable(failure.to_string()),
        }
    }
}

#[derive(Clone)]
pub(super) struct Link {
    pub(super) kafka: Arc<Mutex<Kafka>>,
    pub(super) world: Arc<dyn World>,
}

impl Link {
    pub(super) fn call<T>(&self, request: impl FnOnce(&mut Kafka) -> Result<T, Code>) -> Result<T, Failure> {
        self.world.travel();
        let response = self.handle(request);
        self.world.travel();
        response
    }

    fn handle<T>(&self, request: impl FnOnce(&mut Kafka) -> Result<T, Code>) -> Result<T, Failure> {
        let mut kafka = self.kafka.lock();
        kafka.advance_to(self.world.now_ms());
        if !kafka.is_available() {
            return Err(Failure::NoResponse);
        }
        self.work_in_background(&mut kafka);
        match self.world.choose(Choice::Request, 3) {
            0 => Ok(request(&mut kafka)?),
            1 => Err(Failure::NoResponse),
            _ => {
                let _lost = request(&mut kafka);
                Err(Failure::NoResponse)
            }
        }
    }

    pub(super) fn retry_until_deadline<T>(
        &self,
        within: Duration,
        mut request: impl FnMut(&mut Kafka) -> Result<T, Code>,
    ) -> Result<T, Failure> {
        let begin_ms = self.world.now_ms();
        loop {
            match self.call(&mut request) {
                Err(failure @ (Failure::NoResponse | Failure::Refused(Code::ConcurrentTransactions))) => {
                    if u128::try_from(self.world.now_ms() - begin_ms).is_ok_and(|waited| waited > within.as_millis()) {
                        return Err(failure);
                    }
                    self.world.wait(RETRY_BACKOFF);
                }
                result => return result,
            }
        }
    }

    /// How many records the next response may hold.
    pub(super) fn response_size(&self) -> usize {
        match self.world.choose(Choice::ResponseSize, 20) {
            0 => BATCH_EVENTS,
            few => few,
        }
    }

    fn work_in_background(&self, kafka: &mut Kafka) {
        let mut index = 0;
        while index < kafka.markers() {
            match self.world.choose(Choice::Marker, 2) {
                0 => kafka.write_marker(index),
                _ => index += 1,
            }
        }
        let compacted = kafka.compacted();
        let chosen = self.world.choose(Choice::Compaction, 1 + compacted.len());
        if let Some((topic, partition)) = chosen.checked_sub(1).and_then(|index| compacted.get(index)) {
            // The partition was just listed, so it exists.
            let _exists = kafka.compact(topic, *partition);
        }
    }
}
