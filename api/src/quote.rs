//! Escapes and truncates untrusted text for use in messages.

use std::borrow::Cow;

/// Makes a text safe for a terminal: escapes control characters and those that change the direction of writing.
pub fn harmless(text: &str) -> Cow<'_, str> {
    let acts = |c: char| {
        c.is_control()
            || matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    if !text.chars().any(acts) {
        return Cow::Borrowed(text);
    }
    let escape = |c: char| {
        if acts(c) {
            c.escape_unicode().to_string()
        } else {
            c.to_string()
        }
    };
    Cow::Owned(text.chars().map(escape).collect())
}

/// Quotes input for a message: in quotation marks, bounded, on one line.
pub fn quoted(text: &str) -> String {
    const MAX_QUOTED_CHARS: usize = 80;
    let short: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let more = if text.chars().nth(MAX_QUOTED_CHARS).is_some() {
        "..."
    } else {
        ""
    };
    format!("{:?}{more}", short)
}
