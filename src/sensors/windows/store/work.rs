//! Counts the store's elementary steps in tests, so that they can compare costs without a clock.

#[cfg(test)]
thread_local! {
    pub(crate) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Counts a visit of an entry, a series or a timer that reads or copies this many bytes.
#[inline]
pub(crate) fn step(_bytes: usize) {
    #[cfg(test)]
    STEPS.set(STEPS.get() + 1 + _bytes / 256);
}
