//! When a certificate counts as expiring. Times are in Unix seconds.

use quorate_objects::time;

/// The earliest that an expiry is reported.
const MAX_NOTICE_SECONDS: i64 = 30 * 24 * 3600;
/// Nothing renews the CA, and its rotation must reach every user.
const MAX_CA_NOTICE_SECONDS: i64 = 180 * 24 * 3600;

/// Whether it has expired, or has less left than both 30 days and a quarter of its lifetime.
/// Automatic renewals are due earlier, so they have failed. An unknown `issued` is 0.
#[must_use]
pub fn is_near(issued: i64, expires: i64, now: i64) -> bool {
    is_within(MAX_NOTICE_SECONDS, issued, expires, now)
}

/// [`is_near`] with 180 days instead of 30.
#[must_use]
pub fn is_near_for_ca(issued: i64, expires: i64, now: i64) -> bool {
    is_within(MAX_CA_NOTICE_SECONDS, issued, expires, now)
}

fn is_within(max_notice: i64, issued: i64, expires: i64, now: i64) -> bool {
    let notice = (expires.saturating_sub(issued) / 4).clamp(1, max_notice);
    expires.saturating_sub(now) < notice
}

/// "expires in 3d" or "has expired".
#[must_use]
pub fn describe(expires: i64, now: i64) -> String {
    match expires.saturating_sub(now) {
        left if left > 0 => format!("expires in {}", time::duration(left)),
        _ => "has expired".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 24 * 3600;

    #[test]
    fn the_notice_is_a_quarter_of_the_lifetime_and_at_most_30_days() {
        for (lifetime, notice) in [(60, 15), (8 * DAY, 2 * DAY), (365 * DAY, 30 * DAY)] {
            assert!(!is_near(0, lifetime, lifetime - notice));
            assert!(is_near(0, lifetime, lifetime - notice + 1));
        }
    }

    #[test]
    fn an_expired_certificate_counts_whatever_its_start() {
        assert!(is_near(i64::MAX, 10, 10) && is_near(0, i64::MIN, 10));
        assert_eq!(describe(10, 10), "has expired");
        assert_eq!(describe(40, 10), "expires in 30s");
    }
}
