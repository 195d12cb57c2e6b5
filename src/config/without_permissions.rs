//! `<without-permissions>` of a login that may have no other source of permissions.
//!
//! Neither value is a safe default there: `ALL` opens every topic, and `NONE` stops a fleet that
//! was set up without permissions. So the file must choose.

use crate::schema::{Rule, View};
use crate::sections::authentication;

const NAME: &str = "without-permissions";
const CHOICES: &[(&str, bool); 2] = &[("NONE", false), ("ALL", true)];

/// `lacking` says when the element applies, such as "without `acl-file`".
pub fn rule(path: &str, lacking: &str) -> Rule {
    let description = format!("What a client may do {lacking}: nothing or everything.");
    Rule {
        default: None,
        ..Rule::choice(path, CHOICES, description)
    }
    .if_absent("required where it applies")
}

/// Whether the clients of `login`, which has no other source of permissions, may do everything.
/// `remedy` says how to add such a source.
pub fn allows_all(login: &View<'_>, remedy: &str) -> bool {
    // The authorization service decides whatever the login allows.
    if !login.at(NAME).exists() && authentication::authorize(&login.document()).is_none() {
        login.error(format!(
            "nothing gives these clients permissions; {remedy}, or add <{NAME}>ALL</{NAME}> to let them do everything"
        ));
    }
    login.choice(NAME, CHOICES)
}
