//! Format levels and version compatibility, which make rolling upgrades and rollbacks safe.

/// The first format level whose versions allow for the age of a report.
pub const RARE_REPORTS_SINCE: u32 = 8;

/// The first format level whose history records when the cluster was protected again.
pub(crate) const PROTECTION_SINCE: u32 = 8;

/// The first format level at which every node reports the standstills of its actives, and when they have caught up with the input.
pub const DOWNTIME_REPORTS_SINCE: u32 = 7;

/// The first format level whose versions serve the queries of their peers.
pub const QUERIES_SINCE: u32 = 7;

/// The first format level at which a leader takes several reports in one request.
pub const REPORTS_SINCE: u32 = 6;

/// The first format level whose replicated state stores incidents.
pub const INCIDENTS_SINCE: u32 = 5;

/// The first format level at which a heartbeat may come without a report.
pub const ALIVE_SINCE: u32 = 5;

/// The first format level whose replicated state stores standstills.
pub const STANDSTILLS_SINCE: u32 = 5;

/// The first format level that records whether a partition's changelog ever held a commit (`had_state`).
pub const HAD_STATE_SINCE: u32 = 5;

/// From this format level on, an operation forwarded to the Raft leader must carry the operator's token.
pub const TOKENS_SINCE: u32 = 4;

/// From this format level on, an automatic promotion is ignored if an operator's pause was committed after it was planned.
pub(crate) const STRICT_PAUSE_SINCE: u32 = 3;

/// The first level whose handshake includes the format level.
const HANDSHAKE_LEVEL_SINCE: u32 = 3;

/// Normalises a reported format level: 0 (not reported) means level 1.
pub fn level(reported: u32) -> u32 {
    reported.max(1)
}

/// The highest format level that a peer may support, given the level in its handshake (0 if absent).
pub fn level_at_handshake(reported: u32) -> u32 {
    if reported == 0 { HANDSHAKE_LEVEL_SINCE - 1 } else { reported }
}

/// The first releases refuse peers that are too many minor versions ahead, and read only the beginning of a version.
struct Disguise {
    /// From this format level on, no such peer can be part of the cluster.
    until_level: u32,
    refused_from_minor: u64,
    prefix: &'static str,
}

/// For 0.1 and 0.2, and for 0.3, which removes the first prefix.
const DISGUISES: [Disguise; 2] = [
    Disguise { until_level: 6, refused_from_minor: 3, prefix: "0.2.0+" },
    Disguise { until_level: 7, refused_from_minor: 6, prefix: "0.5.0+" },
];

/// The version to send to peers. While one of them may have version 0.3, 0.6.0 is sent as `0.5.0+0.6.0`.
pub fn announced_version(version: &str, cluster_level: u32) -> String {
    let Some((0, minor)) = major_and_minor(version) else { return version.to_owned() };
    let needed = DISGUISES.iter().filter(|it| cluster_level < it.until_level && minor >= it.refused_from_minor);
    needed.map(|disguise| disguise.prefix).chain([version]).collect()
}

/// Undoes [`announced_version`].
pub fn real_version(announced: &str) -> &str {
    DISGUISES.iter().fold(announced, |version, disguise| version.strip_prefix(disguise.prefix).unwrap_or(version))
}

/// Whether `version` is a major version behind `other`. Within a major version, the format level alone decides which programs
/// work together. Unparsable versions count as compatible.
pub fn is_too_old(version: &str, other: &str) -> bool {
    major_and_minor(version).zip(major_and_minor(other)).is_some_and(|(version, other)| version.0 < other.0)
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
    fn only_an_earlier_major_version_is_too_old() {
        for (version, other) in [("0.1.0", "0.4.0"), ("2.0.0", "1.0.0"), ("simulated", "1.0.0"), ("", "1.9.0")] {
            assert!(!is_too_old(version, other), "{version} {other}");
        }
        assert!(is_too_old("0.2.0+0.4.0", "1.0.0"));
    }

    #[test]
    fn the_real_version_is_announced_once_no_peer_can_refuse_it() {
        assert_eq!([5, 6].map(|level| announced_version("0.4.0", level)), ["0.2.0+0.4.0", "0.4.0"]);
        assert_eq!(real_version("0.2.0+0.4.0"), "0.4.0");
        let announced = [5, 6, 7].map(|level| announced_version("0.6.0", level));
        assert_eq!(announced, ["0.2.0+0.5.0+0.6.0", "0.5.0+0.6.0", "0.6.0"]);
        assert!(announced.iter().all(|version| real_version(version) == "0.6.0"));
    }
}
