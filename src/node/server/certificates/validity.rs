//! When a certificate expires, and from when that is a problem.

use hotspare_types::{Problem, ProblemReport, WallTime};
use rustls::pki_types::CertificateDer;

/// The warning comes in the last fifth of the lifetime, because automatic renewal usually happens in the last third.
const LIFETIME_DIVISOR: u64 = 5;
const WARNING_MS_MAX: u64 = 30 * 86_400_000;

#[derive(Clone, Copy)]
pub(super) struct Validity {
    from: WallTime,
    pub(super) until: WallTime,
}

impl Validity {
    /// The validity of the certificate that expires first.
    pub(super) fn of(chain: &[CertificateDer<'_>]) -> Option<Self> {
        let read = |certificate: &CertificateDer<'_>| {
            let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
            let [from, until] =
                [parsed.validity.not_before, parsed.validity.not_after].map(|at| WallTime(at.timestamp() * 1000));
            Some(Self { from, until })
        };
        chain.iter().filter_map(read).min_by_key(|validity| validity.until)
    }

    pub(super) fn problem(self, name: &str, now: WallTime) -> Option<ProblemReport> {
        let Self { from, until } = self;
        let repair = "Repair: replace its files; the node reads them without a restart";
        if now > until {
            return Some(
                Problem::CertificateUnusable
                    .report(format!("{name} expired at {until}, so new connections fail. {repair}")),
            );
        }
        let is_soon = until.ms_since(now) < (until.ms_since(from) / LIFETIME_DIVISOR).min(WARNING_MS_MAX);
        is_soon.then(|| Problem::CertificateExpiring.report(format!("{name} expires at {until}. {repair}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_follows_the_lifetime() {
        let code = |lifetime_h: i64, left_h: i64| {
            let validity = Validity { from: WallTime(0), until: WallTime(lifetime_h * 3_600_000) };
            validity.problem("it", WallTime((lifetime_h - left_h) * 3_600_000)).map(|problem| problem.code)
        };
        assert_eq!([code(24, 7), code(3_650 * 24, 31 * 24)], [None; 2]);
        assert_eq!([code(24, 4), code(3_650 * 24, 29 * 24)], [Some(Problem::CertificateExpiring); 2]);
        assert_eq!(code(24, -1), Some(Problem::CertificateUnusable));
    }
}
