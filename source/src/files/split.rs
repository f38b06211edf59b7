//! Splits the text of a file into documents, so that a mistake in one does not affect the others.
//!
//! The separator is a line of `---`, which cannot occur inside a document (YAML 1.2, 9.1.2). JSON objects need none, as with kubectl
//! (`YAMLOrJSONDecoder` of k8s.io/apimachinery).

use serde::de::IgnoredAny;

/// The YAML or JSON documents in a text, each with the number of its first line.
pub(super) fn documents(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let sections = between_separators(text).into_iter();
    sections.flat_map(|(line, section)| json_objects(line, section))
}

fn between_separators(text: &str) -> Vec<(usize, &str)> {
    let mut sections = Vec::new();
    let (mut begin, mut begin_line, mut offset) = (0, 1, 0);
    // Directives (%YAML) belong to the document after the next separator.
    let (mut has_directives, mut has_content) = (false, false);
    for (i, whole) in text.split_inclusive('\n').enumerate() {
        let end = offset + whole.len();
        // Concatenated files may each start with a byte order mark.
        let line = whole.trim_start_matches('\u{feff}').trim_end();
        let rest = line.strip_prefix("---");
        let rest = rest.filter(|rest| is_blank(rest) || rest.starts_with(char::is_whitespace));
        let next = match rest {
            Some(_) if has_directives && !has_content => None,
            Some(rest) if is_blank(rest) => Some((end, i + 2)),
            Some(_) => Some((offset, i + 1)),
            None => (line == "...").then_some((end, i + 2)),
        };
        if let Some(next) = next {
            sections.extend(text.get(begin..offset).map(|section| (begin_line, section)));
            (begin, begin_line) = next;
            (has_directives, has_content) = (false, begin == offset);
        } else if line.starts_with('%') {
            has_directives = true;
        } else {
            has_content |= !is_blank(line);
        }
        offset = end;
    }
    sections.extend(text.get(begin..).map(|section| (begin_line, section)));
    sections.retain(|(_, section)| !section.is_empty());
    sections
}

/// Whether a line has nothing, or only a comment.
pub(super) fn is_blank(line: &str) -> bool {
    let line = line.trim_start();
    line.is_empty() || line.starts_with('#')
}

/// Splits a section into its leading JSON objects and the remainder, each with its first line number.
fn json_objects(mut line: usize, mut rest: &str) -> impl Iterator<Item = (usize, &str)> {
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches('\u{feff}');
        let (document, after) = rest.split_at_checked(json_end(rest).unwrap_or(rest.len()))?;
        let first = line;
        (line, rest) = (line + document.matches('\n').count(), after);
        (!document.is_empty()).then_some((first, document))
    })
}

/// The end offset of the JSON object or `null` that starts `text`, after any comments. Tools print `null` for an omitted object.
fn json_end(text: &str) -> Option<usize> {
    let mut json = text.trim_start();
    while json.starts_with('#') {
        json = json.split_once('\n')?.1.trim_start();
    }
    if !json.starts_with('{') && !json.starts_with("null") {
        return None;
    }
    let mut values = serde_json::Deserializer::from_str(json).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    Some(text.len() - json.len() + values.byte_offset())
}
