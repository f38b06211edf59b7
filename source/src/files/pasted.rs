//! Detects copy-and-paste artifacts from web pages, word processors and tools. A YAML parser reports only the symptom, often on another
//! line; this module finds the cause.

use super::split::is_blank;

/// For a Unicode character that is invisible or resembles ASCII, returns its description and its ASCII replacement.
fn lookalike(c: char) -> Option<(&'static str, &'static str)> {
    Some(match c {
        '\u{a0}' | '\u{202f}' => ("a no-break space", " "),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("a typographic space", " "),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' => ("an invisible character", ""),
        '\u{feff}' => ("a byte order mark", ""),
        '\u{85}' | '\u{2028}' | '\u{2029}' => ("a line separator", "\n"),
        '\u{2018}' | '\u{2019}' => ("a typographic quote", "'"),
        '\u{201c}'..='\u{201e}' => ("a typographic quote", "\""),
        '\u{2010}'..='\u{2014}' | '\u{2212}' => ("a typographic dash", "-"),
        '\u{ff1a}' => ("a full-width colon", ": "),
        _ => return None,
    })
}

/// A document whose Unicode lookalikes were replaced with ASCII.
pub(super) struct Plain {
    /// The text after the replacements.
    pub text: String,
    /// The line, counted from 1, of the Unicode lookalike that most likely matters.
    pub line: usize,
    /// The warning about the Unicode lookalike on `line`, with the fix.
    pub message: String,
}

/// Replaces Unicode lookalikes with ASCII. Returns `None` if the document has none outside comments.
pub(super) fn plain(document: &str) -> Option<Plain> {
    if document.is_ascii() {
        return None;
    }
    let found = document.lines().zip(1..).flat_map(|(text, line)| {
        let is_comment = text.trim_start_matches(' ').starts_with('#');
        let code = text.split(" #").next().filter(|_| !is_comment);
        let characters = code.unwrap_or_default().chars();
        characters.filter_map(move |c| Some((line, c, lookalike(c)?)))
    });
    // Prefer to report spaces and invisible characters, because quotes and dashes are common in descriptions.
    let (line, c, (name, meant)) = found.min_by_key(|(.., (_, meant))| !meant.trim().is_empty())?;
    let what = match meant {
        "" => "remove it; until then it is ignored".to_owned(),
        _ => format!("write {meant:?}, which it counts as until then"),
    };
    let mut text = String::with_capacity(document.len());
    for c in document.chars() {
        match lookalike(c) {
            Some((_, meant)) => text.push_str(meant),
            None => text.push(c),
        }
    }
    let code = u32::from(c);
    Some(Plain {
        text,
        line,
        message: format!("this line has {name} (U+{code:04X}), and others may too: {what}"),
    })
}

/// The line, counted from 1, and the likely cause of a syntax error that the parser found in line `at`.
pub(super) fn cause(document: &str, at: usize) -> Option<(usize, &'static str)> {
    let lines = document.lines().zip(1..=at);
    let mut lines = lines.filter(|(text, _)| !is_blank(text)).enumerate();
    lines.find_map(|(nth, (text, line))| {
        let cause = if text.contains('\0') {
            "it contains NUL bytes, so the file is damaged, or UTF-16 was appended to it: save it as UTF-8"
        } else if text.contains('\u{1b}') {
            "it has the colour codes of a terminal: write the file without colours"
        } else if text.starts_with("<<<<<<<") {
            "a merge conflict begins here: resolve it"
        } else if text.starts_with("```") {
            "this line is Markdown: remove it"
        } else if nth == 0 && text.contains("<<") && text.contains("EOF") {
            "this line is a shell command: remove it, and the line EOF"
        } else if nth == 0 && text.starts_with(',') {
            "JSON objects follow each other without a comma: remove it"
        } else if text.starts_with("{{") || line == at && text.contains("{{") {
            "{{ begins a template: render it first, for example with `helm template`"
        } else if text.trim_start().starts_with("{%") {
            "{% begins a Jinja template: render it first, for example with Ansible"
        } else if line == at && text.trim_start_matches(' ').starts_with('\t') {
            "this line is indented with a tab: use spaces"
        } else {
            return None;
        };
        Some((line, cause))
    })
}
