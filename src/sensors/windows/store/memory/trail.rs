//! A cache for provisional results.

use crate::changelog::FoldState;

/// States that a copy of the fold has passed, so that the next copy need not pass the same points again. A trail lives only in
/// a working copy, and changes no result.
#[derive(Clone, Debug, Default)]
pub(crate) struct Trail {
    pub(crate) definition: u8,
    /// Where the copy began afresh, or `None` if it continued the fold.
    pub(crate) afresh_ms: Option<i64>,
    /// Each state, with the time of the last point that it depends on.
    pub(crate) states: Vec<(FoldState, i64)>,
}

impl Trail {
    /// Drops the states that a new point makes wrong.
    pub(crate) fn cut(&mut self, time_ms: i64) {
        while self.states.pop_if(|(_, until_ms)| time_ms <= *until_ms).is_some() {}
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>() + self.states.capacity() * size_of::<(FoldState, i64)>()
    }

    /// The last state that has folded only points before `until_ms`.
    pub(crate) fn before(&self, until_ms: i64) -> Option<&FoldState> {
        let passed = self.states.partition_point(|(state, _)| state.folded_ms < until_ms);
        self.states[..passed].last().map(|(state, _)| state)
    }
}
