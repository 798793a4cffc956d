//! The `Retry-After` header.

use hyper::header::{HeaderMap, RETRY_AFTER};

/// The seconds from `now`, a Unix time, that a response asks to wait, up to `max`.
#[must_use]
pub fn retry_after(headers: &HeaderMap, now: i64, max: i64) -> Option<i64> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let from_date = || Some(jiff::fmt::rfc2822::parse(text).ok()?.timestamp().as_second() - now);
    Some(text.parse::<i64>().ok().or_else(from_date)?.min(max).max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_seconds_or_a_date_and_bounded() {
        for (text, seconds) in [
            ("120", Some(120)),
            ("Thu, 01 Jan 1970 01:00:00 GMT", Some(3500)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", Some(0)),
            ("Fri, 02 Jan 1970 00:00:00 GMT", Some(5000)),
            ("99999999999", Some(5000)),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, text.parse().unwrap())]);
            assert_eq!(retry_after(&headers, 100, 5000), seconds, "{text}");
        }
    }
}
