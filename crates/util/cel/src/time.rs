//! Timestamp accessors such as `getHours`, in UTC or in a given time zone.

use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::shortened;

/// The function that reads the named part of a date and time.
pub(super) fn accessor(name: &str) -> Option<fn(DateTime) -> i64> {
    let read: fn(DateTime) -> i64 = match name {
        "getFullYear" => |time| i64::from(time.year()),
        "getMonth" => |time| i64::from(time.month()) - 1,
        "getDayOfYear" => |time| i64::from(time.day_of_year()) - 1,
        "getDayOfMonth" => |time| i64::from(time.day()) - 1,
        "getDate" => |time| i64::from(time.day()),
        "getDayOfWeek" => |time| i64::from(time.weekday().to_sunday_zero_offset()),
        "getHours" => |time| i64::from(time.hour()),
        "getMinutes" => |time| i64::from(time.minute()),
        "getSeconds" => |time| i64::from(time.second()),
        "getMilliseconds" => |time| i64::from(time.millisecond()),
        _ => return None,
    };
    Some(read)
}

/// The local time at `millis` after the Unix epoch. `zone` is an IANA name or `[+-]HH:MM`.
pub(super) fn local(millis: i64, zone: Option<&str>) -> Result<DateTime, String> {
    let offset = match zone {
        None => Some(0),
        Some(zone) if zone.contains(':') => fixed_offset(zone),
        Some(zone) => {
            // CEL's range of timestamps ends a day after jiff's.
            let instant = Timestamp::from_millisecond(millis).unwrap_or(Timestamp::MAX);
            TimeZone::get(zone).ok().map(|zone| i64::from(zone.to_offset(instant).seconds()))
        }
    };
    let unknown = || shortened(format!("unknown time zone '{}'", zone.unwrap_or_default()));
    let elapsed = SignedDuration::from_millis(millis + offset.ok_or_else(unknown)? * 1000);
    date(1970, 1, 1).at(0, 0, 0, 0).checked_add(elapsed).map_err(shortened)
}

/// Seconds east of UTC.
fn fixed_offset(zone: &str) -> Option<i64> {
    let (hours, minutes) = zone.strip_prefix(['+', '-']).unwrap_or(zone).split_once(':')?;
    let (hours, minutes) = (hours.parse::<u8>().ok()?, minutes.parse::<u8>().ok()?);
    let seconds = i64::from(hours) * 3600 + i64::from(minutes) * 60;
    let sign = if zone.starts_with('-') { -1 } else { 1 };
    (hours < 24 && minutes < 60).then_some(sign * seconds)
}
