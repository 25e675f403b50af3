/// The exit codes of the `hotspare` command. Scripts depend on the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Done = 0,
    /// An error that has no code of its own.
    Error = 1,
    /// Invalid arguments, configuration or input file.
    Usage = 2,
    Refused = 3,
    /// The operation did not finish within `--wait`, and continues.
    StillRunning = 4,
    /// No node, no quorum or no Kafka broker responds.
    Unreachable = 5,
    /// A verification, drill or demo found a defect.
    Failed = 6,
    /// A verification, drill or demo was interrupted or could not check everything.
    NoVerdict = 7,
    Unauthorized = 8,
    Degraded = 10,
    Outage = 11,
}
