use proptest::prelude::*;

use super::*;

/// A queue, and a receiver in virtual time. The id of each event is its device and its offset.
struct World {
    queue: Queue,
    now: Instant,
    accepted: Vec<String>,
    dropped: Vec<String>,
}

impl World {
    fn new() -> Self {
        Self { queue: Queue::default(), now: Instant::now(), accepted: Vec::new(), dropped: Vec::new() }
    }

    fn push(&mut self, device: u8, offset: i64) {
        let event = Event::sample(&format!("{device}{offset:04}"), "raised", false);
        self.queue.push(event, Some(Origin { offset: Offset(offset), timestamp_ms: 0 }));
    }

    /// Starts all requests that are due a second later, and completes them in reverse order.
    fn step(&mut self, batch_max: usize, mut status_of: impl FnMut(&str) -> u16) {
        self.now += Duration::from_secs(1);
        let batches: Vec<_> = std::iter::from_fn(|| self.queue.take(batch_max, self.now)).collect();
        for batch in batches.iter().rev() {
            let ids = batch.events.iter().map(|event| event.fields.id.clone());
            let status = ids.clone().map(|id| status_of(&id)).max();
            if status == Some(200) {
                self.accepted.extend(ids);
                self.queue.succeed(batch);
            } else {
                let failure = Failure { status, ..String::new().into() };
                let dropped = self.queue.fail(batch, &failure, self.accepted.len() as u64, self.now);
                self.dropped.extend(dropped.map(|event| event.fields.id.clone()));
            }
        }
    }
}

#[test]
fn a_receiver_that_refuses_everything_for_a_day_loses_nothing() {
    for status in [301, 400, 401, 404, 410, 429, 500, 503] {
        let mut world = World::new();
        (0..3).for_each(|device| world.push(device, device.into()));
        (0..86_400).for_each(|_| world.step(1, |_| status));
        assert!(world.queue.failure().is_some() && world.queue.oldest().unwrap().offset == Offset(0));
        (0..6).for_each(|_| world.step(1, |_| 200));
        assert_eq!((world.accepted.len(), world.queue.failure()), (3, None), "{status}");
    }
}

#[test]
fn an_event_that_is_always_refused_holds_up_no_other_and_is_given_up() {
    for (status, batch_max) in [(400, 1), (400, 64), (404, 1), (422, 1), (500, 64)] {
        let mut world = World::new();
        world.push(0, 0);
        for offset in 1..100 {
            world.push(1 + offset % 5, offset.into());
            world.step(batch_max, |id| if id == "00000" { status } else { 200 });
            assert!(world.accepted.len() + 1 >= offset.into());
        }
        assert!(world.dropped == ["00000"] && world.queue.is_empty(), "{status}");
    }
}

proptest! {
    #![proptest_config(hotspare_types::testing::cases(128))]

    #[test]
    fn each_alarm_keeps_its_order_and_the_position_passes_no_waiting_event(
        devices in prop::collection::vec(0..4u8, 1..40),
        statuses in prop::collection::vec(prop::sample::select(vec![200, 200, 500, 503]), 0..60),
        batch_max in 1..4usize,
    ) {
        let mut world = World::new();
        let mut statuses = statuses.into_iter();
        devices.iter().zip(0..).for_each(|(device, offset)| world.push(*device, offset));
        for _ in 0..400 {
            world.step(batch_max, |_| statuses.next().unwrap_or(200));
            let waiting = devices.iter().zip(0..).find(|(device, offset)| !world.accepted.contains(&format!("{device}{offset:04}")));
            prop_assert_eq!(world.queue.oldest().map(|it| it.offset.0), waiting.map(|(_, offset)| offset));
        }
        world.accepted.sort_by_key(|id| id.as_bytes()[0]);
        prop_assert!(world.accepted.len() == devices.len() && world.accepted.is_sorted());
    }
}
