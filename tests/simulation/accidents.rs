//! Accidents in which Kafka loses what it has acknowledged.

use std::time::Duration;

use clap::ValueEnum;
use hotspare_kafka::model::Kafka;
use hotspare_kafka::{Topic, TopicNames};
use hotspare_os::simulation::faults::Dice;

use crate::world::{STORM_BEGIN, STORM_END};

const TOPICS: [Topic; 4] = [Topic::Changelog, Topic::Output, Topic::DeadLetters, Topic::Alarms];

/// The kind of accident that a seed has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    LostMarkers,
    BrokerRestarts,
    LostTails,
    LostOutputs,
    DeletedChangelog,
    TrimmedChangelog,
}

#[derive(Debug, Clone, Copy)]
pub enum Accident {
    LoseMarker {
        topic: Topic,
        partition: u32,
        commit: bool,
    },
    StopLosingMarkers,
    ShutDown,
    Start,
    LoseTail {
        topic: Topic,
        partition: u32,
        offsets: u64,
    },
    /// Simulated nodes do not create topics, so the accident does.
    RecreateChangelog,
    TrimChangelog {
        partition: u32,
        offsets_kept: u64,
    },
}

impl Scenario {
    /// Picks an accident scenario for every third seed.
    pub fn of_seed(seed: u64) -> Option<Self> {
        seed.is_multiple_of(3).then(|| Dice::new(seed, 6).pick(Self::value_variants()))
    }

    /// Whether replicas may hold the only copy of the state, so that a full storm could destroy the state.
    pub fn destroys_records(self) -> bool {
        !matches!(self, Self::LostMarkers | Self::BrokerRestarts)
    }

    /// The accidents of a seed, in order of time.
    pub fn draw(self, seed: u64, partitions: u32) -> Vec<(Duration, Accident)> {
        const ROUNDS: u32 = 3;
        let (mut dice, mut drawn) = (Dice::new(seed, 7), Vec::new());
        let length = (STORM_END - STORM_BEGIN) / ROUNDS;
        for round in 0..ROUNDS {
            let at = STORM_BEGIN + round * length + dice.time(Duration::ZERO, length / 2);
            let partition = u32::try_from(dice.below(partitions.into())).expect("few");
            match self {
                Self::LostMarkers => drawn.extend(lost_markers(&mut dice, partition).map(|accident| (at, accident))),
                Self::BrokerRestarts => {
                    // The coordinator outlives the partition leaders by a moment.
                    let down = at + dice.time(Duration::ZERO, Duration::from_millis(60));
                    let up = down + dice.time(Duration::from_millis(50), Duration::from_millis(1500));
                    drawn.extend(lost_markers(&mut dice, partition).map(|accident| (at, accident)));
                    drawn.extend([
                        (down, Accident::ShutDown),
                        (down, Accident::StopLosingMarkers),
                        (up, Accident::Start),
                    ]);
                }
                Self::LostTails => drawn
                    .push((at, Accident::LoseTail { topic: Topic::Changelog, partition, offsets: 1 + dice.below(40) })),
                Self::LostOutputs => {
                    drawn.extend(
                        TOPICS.map(|topic| (at, Accident::LoseTail { topic, partition, offsets: dice.below(12) })),
                    );
                }
                Self::DeletedChangelog => drawn.push((at, Accident::RecreateChangelog)),
                Self::TrimmedChangelog => {
                    drawn.push((at, Accident::TrimChangelog { partition, offsets_kept: dice.below(10) }))
                }
            }
        }
        drawn.push((STORM_END, Accident::StopLosingMarkers));
        drawn
    }
}

/// Any subset of the next commit and abort markers of the written topics.
fn lost_markers(dice: &mut Dice, partition: u32) -> impl Iterator<Item = Accident> {
    let markers = move |topic| [true, false].map(|commit| Accident::LoseMarker { topic, partition, commit });
    TOPICS.into_iter().flat_map(markers).filter(|_| dice.chance(500))
}

impl Accident {
    pub fn apply(self, kafka: &mut Kafka, topics: &TopicNames) {
        let changelog = &topics.changelog;
        let bounds = |topic, partition| kafka.bounds(topics.of(topic), partition).expect("the topic exists");
        match self {
            Self::LoseMarker { topic, partition, commit } => {
                kafka.lose_next_marker(topics.of(topic), partition, commit)
            }
            Self::StopLosingMarkers => kafka.stop_losing_markers(),
            Self::ShutDown => kafka.shut_down(),
            Self::Start => kafka.start(),
            Self::LoseTail { topic, partition, offsets } => {
                let offset = bounds(topic, partition).end.saturating_sub_unsigned(offsets);
                kafka.truncate(topics.of(topic), partition, offset).expect("the topic exists");
            }
            Self::RecreateChangelog => kafka.recreate_topic(changelog).expect("the changelog exists"),
            Self::TrimChangelog { partition, offsets_kept } => {
                let bounds = bounds(Topic::Changelog, partition);
                let offset = bounds.stable.saturating_sub_unsigned(offsets_kept).max(bounds.start);
                kafka.delete_before(changelog, partition, offset).expect("the offset is in the log");
            }
        }
    }
}
