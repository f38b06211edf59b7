//! Timestamps in the API server's format: RFC 3339, for example `2026-11-26T01:02:03Z`.

use k8s_openapi::jiff::Timestamp;

/// Seconds since 1970 UTC; fractions are discarded. `None` if the text is not a timestamp.
pub(super) fn seconds(text: &str) -> Option<i64> {
    // Unlike Go, jiff takes a space in place of the T.
    let text = Some(text.trim()).filter(|text| !text.contains(' '))?;
    let seconds = text.parse::<Timestamp>().ok()?.as_second();
    (seconds >= 0).then_some(seconds)
}

#[cfg(test)]
mod tests {
    use super::seconds;

    #[test]
    fn a_timestamp_is_read_to_the_second() {
        for (text, expected) in [
            ("1970-01-01T00:00:00Z", Some(0)),
            ("2000-02-29T12:00:00Z", Some(951_825_600)),
            ("2024-12-31T23:59:59Z", Some(1_735_689_599)),
            ("2026-11-26T01:02:03.456Z", Some(1_795_654_923)),
            ("2026-11-26T02:02:03+01:00", Some(1_795_654_923)),
            ("2026-11-25T20:32:03-04:30", Some(1_795_654_923)),
            ("", None),
            ("yesterday", None),
            ("2026-13-01T00:00:00Z", None),
            ("2026-11-26T01:02:03", None),
            ("2026-11-26 01:02:03Z", None),
            ("99999-01-01T00:00:00Z", None),
        ] {
            assert_eq!(seconds(text), expected, "{text}");
        }
    }
}
