//! The cookies of a login, and of an attempt to log in with single sign-on.

use actix_web::HttpRequest;
use actix_web::http::header::COOKIE;

pub(super) const LOGIN: &str = "troupemq_login";

pub(super) fn get<'a>(request: &'a HttpRequest, name: &str) -> Option<&'a str> {
    // Other applications on the same host may have cookies that are not ASCII.
    let cookies = request
        .headers()
        .get_all(COOKIE)
        .flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies
        .filter_map(|cookie| str::from_utf8(cookie).ok())
        .find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
}

/// The `Set-Cookie` value for a login.
pub(in crate::rest) fn login(token: &str, lifetime_s: u64, is_secure: bool) -> String {
    set(LOGIN, token, lifetime_s, "Strict", is_secure)
}

/// The `Set-Cookie` value for an attempt. It is `Lax`, because the browser returns from another
/// site.
pub(super) fn attempt(state: &str, value: &str, lifetime_s: u64, is_secure: bool) -> String {
    set(
        &attempt_name(state, is_secure),
        value,
        lifetime_s,
        "Lax",
        is_secure,
    )
}

/// Each attempt has its own name, so that several tabs can log in at once. With the prefix,
/// browsers do not let another host of the domain set the cookie.
pub(super) fn attempt_name(state: &str, is_secure: bool) -> String {
    format!(
        "{}troupemq_attempt_{state:.8}",
        if is_secure { "__Host-" } else { "" }
    )
}

fn set(name: &str, value: &str, lifetime_s: u64, same_site: &str, is_secure: bool) -> String {
    let secure = if is_secure { "; Secure" } else { "" };
    format!("{name}={value}; Path=/; Max-Age={lifetime_s}; HttpOnly; SameSite={same_site}{secure}")
}
