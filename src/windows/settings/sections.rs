//! The tables `[input]`, `[window]` and `[output]` as they are written. What they mean is in `compile.rs`.

mod input;
mod output;
mod start;
mod window;

pub use input::{
    DedupSection, DeviceSection, Documents, Encoding, FilterSection, Format, InputSection, LabelSection, LimitsSection,
    Literal, SenmlSection, TimeFallback, TimeSection, TimeUnit, ValueSection,
};
pub use output::{
    DeadLetterOutcome, Emit, IncreaseSection, OutputFormat, OutputSection, PercentilesSection, TimeWeightedMeanSection,
    Variance,
};
pub use start::InputStart;
pub use window::{CalendarUnit, WindowKind, WindowSection, WindowsSection};
