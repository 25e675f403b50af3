//! Holds back the events of a history, and passes on the alarms that are still open at its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use hotspare_types::Offset;

use crate::event::Event;
use crate::queue::{Origin, Queue};

#[derive(Default)]
pub(crate) struct History {
    /// The offset of the first event that was held back. A successor has to start there.
    from: Option<Offset>,
    /// The `raised` events without a `cleared` event, by their ids.
    open: BTreeMap<String, Arc<Event>>,
}

impl History {
    pub(crate) fn from(&self) -> Option<Offset> {
        self.from
    }

    /// Takes the next event of the topic. Those before `live_from` count as history too.
    pub(crate) fn read(&mut self, event: Arc<Event>, origin: Origin, live_from: Offset, queue: &mut Queue) {
        if !event.fields.history && origin.offset >= live_from {
            self.end(origin.timestamp_ms, queue);
            return queue.push(event, Some(origin));
        }
        self.from.get_or_insert(origin.offset);
        if event.is_raised() {
            self.open.insert(event.fields.id.clone(), event);
        } else {
            self.open.remove(&event.fields.id);
        }
    }

    pub(crate) fn end(&mut self, timestamp_ms: i64, queue: &mut Queue) {
        let origin = self.from.take().map(|offset| Origin { offset, timestamp_ms });
        std::mem::take(&mut self.open).into_values().for_each(|event| queue.push(event, origin));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_open_at_the_end_is_passed_on_and_before_its_live_events() {
        let mut history = History::default();
        let mut queue = Queue::default();
        let events =
            [("a1", "raised", false), ("a1", "cleared", true), ("a2", "raised", true), ("a2", "cleared", false)];
        for ((id, state, is_history), offset) in events.into_iter().zip(5..) {
            assert!(queue.is_empty());
            let origin = Origin { offset: Offset(offset), timestamp_ms: 0 };
            history.read(Event::sample(id, state, is_history), origin, Offset(6), &mut queue);
        }
        for (state, position) in [("raised", 5), ("cleared", 8)] {
            assert_eq!(queue.oldest().unwrap().offset, Offset(position));
            let batch = queue.take(9, std::time::Instant::now()).unwrap();
            assert!(matches!(&batch.events[..], [event] if event.fields.id == "a2" && event.fields.state == state));
            queue.succeed(&batch);
        }
        assert!(queue.is_empty() && history.from().is_none());
    }
}
