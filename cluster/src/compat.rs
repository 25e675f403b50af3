//! Format levels and version compatibility, which make rolling upgrades and rollbacks safe.

/// The first format level at which every node reports the standstills of its actives, and when they have caught up with the input.
pub(crate) const DOWNTIME_REPORTS_SINCE: u32 = 7;

/// The first format level whose versions serve the queries of their peers.
pub(crate) const QUERIES_SINCE: u32 = 7;

/// The first format level at which a leader takes several reports in one request.
pub(crate) const REPORTS_SINCE: u32 = 6;

/// The first format level whose replicated state stores incidents.
pub(crate) const INCIDENTS_SINCE: u32 = 5;

/// The first format level at which a heartbeat may come without a report.
pub(crate) const ALIVE_SINCE: u32 = 5;

/// The first format level whose replicated state stores standstills.
pub(crate) const STANDSTILLS_SINCE: u32 = 5;

/// The first format level that records whether a partition's changelog ever held a commit (`had_state`).
pub(crate) const HAD_STATE_SINCE: u32 = 5;

/// From this format level on, an operation forwarded to the Raft leader must carry the operator's token.
pub(crate) const TOKENS_SINCE: u32 = 4;

/// From this format level on, an automatic promotion is ignored if an operator's pause was committed after it was planned.
pub(crate) const STRICT_PAUSE_SINCE: u32 = 3;

/// The first level whose handshake includes the format level.
const HANDSHAKE_LEVEL_SINCE: u32 = 3;

/// Normalises a reported format level: 0 (not reported) means level 1.
pub(crate) fn level(reported: u32) -> u32 {
    reported.max(1)
}

/// The highest format level that a peer may support, given the level in its handshake (0 if absent).
pub(crate) fn level_at_handshake(reported: u32) -> u32 {
    if reported == 0 { HANDSHAKE_LEVEL_SINCE - 1 } else { reported }
}

/// Programs work together if they are at most this many minor versions apart.
pub(crate) const MINORS_APART_MAX: u64 = 2;

/// Version 0.1 refuses peers after 0.2, and can be part of a cluster below this format level.
const WITHOUT_0_1_SINCE: u32 = 5;
const FOR_0_1: &str = "0.2.0+";

/// The version to send to peers. While one of them may have version 0.1, 0.3.0 is sent as `0.2.0+0.3.0`.
pub(crate) fn announced_version(version: &str, cluster_level: u32) -> String {
    let prefix =
        if cluster_level < WITHOUT_0_1_SINCE && major_and_minor(version) == Some((0, 3)) { FOR_0_1 } else { "" };
    format!("{prefix}{version}")
}

/// Undoes [`announced_version`].
pub(crate) fn real_version(announced: &str) -> &str {
    announced.strip_prefix(FOR_0_1).unwrap_or(announced)
}

/// Whether two versions differ in the major number or are too many minor versions apart. Unparsable versions count as
/// compatible.
pub(crate) fn versions_incompatible(one: &str, other: &str) -> bool {
    match (major_and_minor(real_version(one)), major_and_minor(real_version(other))) {
        (Some(one), Some(other)) => one.0 != other.0 || one.1.abs_diff(other.1) > MINORS_APART_MAX,
        _ => false,
    }
}

/// Parses the major and minor numbers of a version.
pub(crate) fn major_and_minor(version: &str) -> Option<(u64, u64)> {
    let mut parts = version.split('.').map(str::parse);
    Some((parts.next()?.ok()?, parts.next()?.ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_that_are_three_minor_versions_apart_are_incompatible() {
        for (one, other) in
            [("1.4.0", "1.4.9"), ("1.4.0", "1.3.2"), ("0.1.0", "0.3.0"), ("simulated", "1.0.0"), ("", "1.9.0")]
        {
            assert!(!versions_incompatible(one, other), "{one} {other}");
        }
        for (one, other) in [("1.4.0", "1.1.9"), ("0.2.0+0.3.0", "0.0.1"), ("1.0.0", "2.0.0")] {
            assert!(versions_incompatible(one, other), "{one} {other}");
        }
    }
}
