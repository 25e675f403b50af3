//! An rdkafka producer context that records failed deliveries.

use hotspare_os::sync::Mutex;
use rdkafka::ClientContext;
use rdkafka::error::KafkaError;
use rdkafka::message::{DeliveryResult, Message};
use rdkafka::producer::ProducerContext;

/// Collects the topic and error of each failed delivery.
#[derive(Debug, Default)]
pub struct Failures(Mutex<Vec<(String, String)>>);

impl Failures {
    /// Removes and returns the errors of one topic.
    pub fn of(&self, topic: &str) -> Vec<String> {
        let mut all = self.0.lock();
        all.extract_if(.., |(other, _)| other == topic).map(|(_, error)| error).collect()
    }
}

impl ClientContext for Failures {
    fn error(&self, _error: KafkaError, _reason: &str) {}
}

impl ProducerContext for Failures {
    type DeliveryOpaque = ();
    fn delivery(&self, result: &DeliveryResult<'_>, _opaque: ()) {
        if let Err((error, message)) = result {
            self.0.lock().push((message.topic().to_owned(), error.to_string()));
        }
    }
}
