//! Parses durations as people write them.

use std::time::Duration;

/// Parses a duration such as `90d`, `15m`, `1h 30m` or `1 day`. The error never quotes the input.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    if let Some(count) = text
        .trim()
        .strip_suffix('M')
        .filter(|count| count.parse::<u64>().is_ok())
    {
        return Err(format!(
            "M may mean minutes or months; write {count}m for minutes, or days, as 90d"
        ));
    }
    let duration = humantime::parse_duration(text).map_err(|error| match error {
        // The library's message quotes the input, which may be a value in the wrong place.
        humantime::DurationError::UnknownUnit { .. } => "unknown unit; write it as 15m, 12h or 90d".to_owned(),
        error => format!("{error}; write it as 15m, 12h or 90d"),
    })?;
    if duration.is_zero() {
        return Err("the duration must be greater than zero; write it as 15m, 12h or 90d".to_owned());
    }
    Ok(duration)
}
