//! The line that shows on a terminal how far a long command has come.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

const REDRAW_INTERVAL: Duration = Duration::from_millis(200);

/// Returns `None` unless standard error is a terminal. The line is erased when the last clone is dropped. `whole` follows the percentage.
pub(crate) fn on_terminal(whole: &'static str) -> Option<ProgressBar> {
    let style =
        ProgressStyle::with_template("{elapsed_precise} {percent:>3} % {prefix}  {wide_msg}").expect("a template");
    let line = ProgressBar::no_length().with_style(style).with_prefix(whole);
    if line.is_hidden() {
        return None;
    }
    line.enable_steady_tick(REDRAW_INTERVAL);
    Some(line)
}
