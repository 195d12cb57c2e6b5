//! Text that an operator has typed or pasted.

/// Whether a text contains a search term. White space around the term and the case of ASCII letters
/// do not matter.
pub(super) fn contains(text: &str, term: &str) -> bool {
    let term = term.trim().as_bytes();
    let mut parts = text.as_bytes().windows(term.len().max(1));
    term.is_empty() || parts.any(|part| part.eq_ignore_ascii_case(term))
}

/// White space is a valid part of a name or a topic, but around one it was probably pasted.
pub fn padding_warning(kind: &str, text: &str) -> Option<String> {
    (text.trim() != text).then(|| {
        format!("the {kind} {text:?} begins or ends with white space, which must match too")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_ignores_case_and_pasted_spaces() {
        for term in ["dev-0777 ", "\tDEV-0777", "v-07", "", " "] {
            assert!(contains("dev-0777", term), "{term:?}");
        }
        for term in ["dev 0777", "dev-07777", "é"] {
            assert!(!contains("dev-0777", term), "{term:?}");
        }
    }
}
