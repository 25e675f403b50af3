//! Deliberate bugs, with which the simulation proves that its checks work. Only a build with the `simulation` feature contains them.

/// Evaluates the expression if the simulation has armed the failpoint of this name.
#[cfg(feature = "simulation")]
#[macro_export]
macro_rules! deliberate_bug {
    ($name:literal, $effect:expr) => {
        if fail::eval($name, drop).is_some() {
            $effect;
        }
    };
}

/// Expands to nothing.
#[cfg(not(feature = "simulation"))]
#[macro_export]
macro_rules! deliberate_bug {
    ($name:literal, $effect:expr) => {};
}
