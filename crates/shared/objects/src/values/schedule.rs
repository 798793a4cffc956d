//! Cron schedules of CronJobs, in the syntax that Kubernetes accepts: five fields or a descriptor
//! such as `@hourly`, evaluated in a time zone, or an interval such as `@every 90m`.

use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

/// The highest value of each field: minute, hour, day of month, month, day of week.
const FIELD_MAX: [u8; 5] = [59, 23, 31, 12, 6];

/// A parsed schedule.
#[derive(Clone, Debug)]
pub struct Schedule {
    rule: Rule,
    zone: TimeZone,
}

#[derive(Clone, Debug)]
enum Rule {
    Cron(Box<Cron>),
    /// An interval in seconds, at least 1.
    Every(i64),
    /// A date such as 31 February, the usual schedule of a CronJob that is only run by hand.
    Never,
}

/// The text is not a valid schedule.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    /// The fields are wrong.
    #[error("{0}")]
    Syntax(String),
    /// There is no such time zone.
    #[error("unknown time zone {0}")]
    TimeZone(String),
}

impl Schedule {
    /// Parses a schedule. Without a time zone it is UTC, wherever the leader happens to run.
    ///
    /// # Errors
    /// [`ScheduleError`]
    pub fn parse(text: &str, zone: Option<&str>) -> Result<Self, ScheduleError> {
        if text.contains("TZ=") {
            let text = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            return Err(ScheduleError::Syntax(text.into()));
        }
        let rule = match text.strip_prefix("@every ") {
            Some(interval) => parse_interval(interval)?,
            None => parse_cron(text)?,
        };
        let zone = match zone.filter(|zone| !zone.is_empty()) {
            None => TimeZone::UTC,
            Some("Local") => return Err(ScheduleError::TimeZone("Local".into())),
            Some(name) => {
                TimeZone::get(name).map_err(|_| ScheduleError::TimeZone(name.to_owned()))?
            }
        };
        Ok(Self { rule, zone })
    }

    /// The first time after `after`; `None` when there is none. Intervals count from `origin`.
    #[must_use]
    pub fn next_after(&self, origin: Timestamp, after: Timestamp) -> Option<Timestamp> {
        match &self.rule {
            Rule::Cron(cron) => {
                let after = after.to_zoned(self.zone.clone());
                cron.find_next_occurrence(&after, false).ok().map(|next| next.timestamp())
            }
            Rule::Every(seconds) => {
                let last = self.last_before(origin, after)?;
                Timestamp::from_second(last.as_second().checked_add(*seconds)?).ok()
            }
            Rule::Never => None,
        }
    }

    /// The last time at or before `now`; `None` when there is none. Intervals count from `origin`.
    #[must_use]
    pub fn last_before(&self, origin: Timestamp, now: Timestamp) -> Option<Timestamp> {
        match &self.rule {
            Rule::Cron(cron) => {
                let now = now.to_zoned(self.zone.clone());
                cron.find_previous_occurrence(&now, true).ok().map(|last| last.timestamp())
            }
            Rule::Every(seconds) => {
                let elapsed = (now.as_second() - origin.as_second()).rem_euclid(*seconds);
                Timestamp::from_second(now.as_second().checked_sub(elapsed)?).ok()
            }
            Rule::Never => None,
        }
    }
}

/// Parses a Go duration, and rounds it to whole seconds as Kubernetes does.
fn parse_interval(text: &str) -> Result<Rule, ScheduleError> {
    if text == "0" {
        return Ok(Rule::Every(1));
    }
    // jiff also reads forms that Go does not, such as `2 hours` and `PT2H`.
    let go_syntax = text.chars().all(|c| c.is_ascii_digit() || "+-.hmnsu\u{b5}".contains(c));
    match text.parse::<SignedDuration>() {
        Ok(interval) if go_syntax => Ok(Rule::Every(interval.as_secs().max(1))),
        _ => Err(ScheduleError::Syntax(format!(
            "failed to parse duration {text:?}; use the units h, m and s, as in 1h30m"
        ))),
    }
}

fn parse_cron(text: &str) -> Result<Rule, ScheduleError> {
    let pattern = if text == "@midnight" {
        "@daily".to_owned()
    } else if text.starts_with('@') {
        text.to_owned()
    } else {
        let (count, expected) = (text.split_whitespace().count(), FIELD_MAX.len());
        if count != expected {
            let text = format!("expected exactly {expected} fields, found {count}: {text:?}");
            return Err(ScheduleError::Syntax(text));
        }
        let fields = text.split_whitespace().zip(FIELD_MAX);
        fields.map(|(field, max)| normalize_field(field, max)).collect::<Vec<_>>().join(" ")
    };
    let parser = CronParser::builder().seconds(Seconds::Disallowed).year(Year::Disallowed);
    let cron =
        parser.build().parse(&pattern).map_err(|error| ScheduleError::Syntax(error.to_string()))?;
    let epoch = Timestamp::UNIX_EPOCH.to_zoned(TimeZone::UTC);
    let fires = cron.find_next_occurrence(&epoch, false).is_ok();
    Ok(if fires { Rule::Cron(Box::new(cron)) } else { Rule::Never })
}

/// Rewrites the forms that croner refuses or reads differently from Kubernetes.
fn normalize_field(field: &str, max: u8) -> String {
    let field = field.replace('?', "*");
    // Only a plain `*` in one of the two day fields leaves the decision to the other.
    if field.split(',').any(|item| item == "*" || item == "*/1") {
        return "*".to_owned();
    }
    let items =
        field.split(',').filter(|item| !item.is_empty()).map(|item| match item.split_once('/') {
            Some((start, step)) if !start.contains(['*', '-']) => format!("{start}-{max}/{step}"),
            _ => item.to_owned(),
        });
    items.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
#[path = "schedule_test.rs"]
mod tests;
