//! Requests that arrive after the writer has repeated them.

use std::sync::Arc;

use hotspare_kafka::{CommitError, KafkaLog, KafkaOptions, Log as _, Properties, Topic};
use hotspare_os::task::block_on;
use rdkafka::mocking::MockCluster;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};

use super::cluster::{Settings, Trace, message};
use super::real::{broker, options};
use super::{P0, agree};

fn late_requests(t: &mut Trace<'_>) {
    t.topic("t", Settings::default());
    t.topic("u", Settings::default());
    let first = t.init("a");
    t.transaction("a", first, "t", 0, &[("k", Some("1"))], true);
    // A copy of that commit ends the next transaction halfway.
    t.add("a", first, "t");
    t.add("a", first, "u");
    t.produce("a", first, "t", 1, &[("k", Some("half"))]);
    t.end("a", first, true);
    t.produce("a", first, "u", 0, &[("k", Some("the other half"))]);

    // Under a new epoch, no copy has an effect.
    let second = t.bump("a", first);
    t.bump("a", first);
    t.add("a", second, "t");
    t.produce("a", second, "t", 0, &[("k", Some("2"))]);
    t.end("a", first, true);
    t.add("a", first, "u");
    t.produce("a", first, "t", 1, &[("k", Some("half"))]);
    t.end("a", second, false);
    t.look("t");
    t.look("u");
}

fn deposed_producer(t: &mut Trace<'_>) {
    t.topic("t", Settings::default());
    let first = t.init("a");
    let deposed = t.bump("a", first);
    let successor = t.init("a");
    t.bump("a", first);
    t.bump("a", deposed);
    t.transaction("a", successor, "t", 0, &[("k", Some("1"))], true);
    // It gets no epoch during a transaction either, but it fences the successor.
    t.add("a", successor, "t");
    t.bump("a", deposed);
    t.end("a", successor, true);
    // A coordinator that does not know the transactional id accepts anyone, under a new producer id.
    t.bump("expired", deposed);
}

#[test]
fn a_late_commit_ends_the_next_transaction_of_the_same_epoch() {
    agree(broker(), late_requests);
}

#[test]
fn a_deposed_producer_gets_no_new_epoch() {
    agree(broker(), deposed_producer);
}

#[test]
fn a_writer_needs_a_new_epoch_after_an_unanswered_request_and_only_then() {
    let brokers = MockCluster::new(1).expect("a mock cluster");
    let bootstrap = brokers.bootstrap_servers();
    let options = KafkaOptions {
        clients: Arc::new(move |_| Ok(Properties::from([("bootstrap.servers".to_owned(), bootstrap.clone())]))),
        ..options("late")
    };
    for topic in [Topic::Changelog, Topic::Output, Topic::DeadLetters] {
        brokers.create_topic(options.topics.of(topic), 1, 1).expect("a topic");
    }
    let (log, messages) = (KafkaLog::new(options).expect("a log"), [message(Topic::Changelog, "1")]);
    for request in [RDKafkaApiKey::EndTxn, RDKafkaApiKey::AddPartitionsToTxn] {
        let mut writer = block_on(log.fence(P0)).expect("fenced").writer;
        // The refusal shows whether the writer has asked.
        brokers.request_errors(RDKafkaApiKey::InitProducerId, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_PRODUCER_FENCED]);
        block_on(writer.transact(&messages)).expect("committed");
        brokers.request_errors(request, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR__TRANSPORT]);
        let result = block_on(writer.transact(&messages));
        assert!(matches!(&result, Err(CommitError::Fenced(why)) if why.contains("InitProducerId")), "{result:?}");
    }
}
