//! Which connection gives way to a new one when there are too many: the one that has been idle for longest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use hotspare_system::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;

/// The open connections of a listener.
#[derive(Default)]
pub(super) struct Connections(Mutex<Open>);

#[derive(Default)]
struct Open {
    /// How many have a request that is being answered. Places bound them.
    answering: usize,
    /// The others, the longest idle first.
    idle: BTreeMap<u64, Arc<Notify>>,
    last: u64,
}

/// What one connection is doing.
pub(super) struct Activity {
    connections: Arc<Connections>,
    /// Its key among the idle ones; 0 while it answers.
    turn: AtomicU64,
    /// The head of a request has come, and the answer has not gone.
    is_asked: AtomicBool,
    gives_way: Arc<Notify>,
}

impl Connections {
    fn open(&self) -> MutexGuard<'_, Open> {
        self.0.lock()
    }

    /// Takes in a connection. Of more than `max`, those that are idle for longest give way.
    pub(super) fn join(self: &Arc<Self>, max: usize) -> Arc<Activity> {
        let mut open = self.open();
        while open.answering + open.idle.len() >= max
            && let Some((_, longest)) = open.idle.pop_first()
        {
            longest.notify_one();
        }
        let gives_way = Arc::default();
        let turn = AtomicU64::new(open.rests(&gives_way));
        Arc::new(Activity { connections: Arc::clone(self), turn, is_asked: AtomicBool::new(false), gives_way })
    }
}

impl Open {
    fn rests(&mut self, gives_way: &Arc<Notify>) -> u64 {
        self.last += 1;
        self.idle.insert(self.last, Arc::clone(gives_way));
        self.last
    }
}

impl Activity {
    pub(super) fn is_asked(&self) -> bool {
        self.is_asked.load(Relaxed)
    }

    pub(super) fn is_answering(&self) -> bool {
        self.turn.load(Relaxed) == 0
    }

    /// Is told when the connection has to give way.
    pub(super) fn gives_way(&self) -> Arc<Notify> {
        Arc::clone(&self.gives_way)
    }
}

impl Drop for Activity {
    fn drop(&mut self) {
        self.connections.open().idle.remove(&self.turn.load(Relaxed));
    }
}

/// A request of a connection, until its answer has gone.
pub(super) struct Asked(Arc<Activity>);

impl Asked {
    pub(super) fn new(activity: Arc<Activity>) -> Self {
        activity.is_asked.store(true, Relaxed);
        Self(activity)
    }

    /// It has a place: the connection is not idle any more.
    pub(super) fn answer(&self) {
        let mut open = self.0.connections.open();
        open.idle.remove(&self.0.turn.swap(0, Relaxed));
        open.answering += 1;
    }
}

impl Drop for Asked {
    fn drop(&mut self) {
        self.0.is_asked.store(false, Relaxed);
        if self.0.is_answering() {
            let mut open = self.0.connections.open();
            open.answering -= 1;
            self.0.turn.store(open.rests(&self.0.gives_way), Relaxed);
        }
    }
}
