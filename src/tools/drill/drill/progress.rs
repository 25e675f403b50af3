//! Tells the operator what a drill does, and what it waits for.

use std::time::{Duration, Instant};

const REPEAT_AFTER: Duration = Duration::from_secs(30);

pub(super) struct Progress<'a> {
    print: &'a mut dyn FnMut(String),
    /// The last reason for waiting without its numbers, and when it was printed.
    waiting: Option<(String, Instant)>,
}

impl<'a> Progress<'a> {
    pub(super) fn new(print: &'a mut dyn FnMut(String)) -> Self {
        Self { print, waiting: None }
    }

    pub(super) fn print(&mut self, line: String) {
        self.waiting = None;
        (self.print)(line);
    }

    /// Prints the reason for a wait if it is new, and repeats it now and then.
    pub(super) fn waiting(&mut self, what: &str) {
        let words = what.replace(|it: char| it.is_ascii_digit(), "");
        if self.waiting.as_ref().is_none_or(|(last, at)| *last != words || at.elapsed() >= REPEAT_AFTER) {
            (self.print)(format!("waiting: {what}"));
            self.waiting = Some((words, Instant::now()));
        }
    }
}
