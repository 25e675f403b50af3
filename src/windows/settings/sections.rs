//! The tables `[input]`, `[window]` and `[output]` as they are written. What they mean is in `compile.rs`.

mod output;
mod window;

pub use output::{
    DeadLetterOutcome, Emit, IncreaseSection, OutputFormat, OutputSection, PercentilesSection, TimeWeightedMeanSection,
    Variance,
};
pub use window::{CalendarUnit, WindowKind, WindowSection, WindowsSection};
