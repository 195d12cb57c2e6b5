//! Checks a connection string. The driver's messages quote parts of it, so they are not shown.

use mongodb::options::ConnectionString;

/// The error says what is wrong and how to correct it, without any value from the URI.
pub(super) fn check(uri: &str) -> Result<(), String> {
    let Some((scheme, rest)) = uri.split_once("://").filter(|(scheme, _)| matches!(*scheme, "mongodb" | "mongodb+srv")) else {
        return Err("it must start with mongodb:// or mongodb+srv://".to_owned());
    };
    let parses = |rest: &str| ConnectionString::parse(format!("{scheme}://{rest}")).is_ok();
    let (before_options, options) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, database) = before_options.split_once('/').unwrap_or((before_options, ""));
    // With an unescaped character, part of a password can pass for a host and reach the log.
    let is_password_cut =
        database.contains('@') || (!authority.contains('@') && options.split('=').next().is_some_and(|key| key.contains('@')));
    if !is_password_cut && parses(rest) {
        return Ok(());
    }
    let hosts = authority.rsplit('@').next().unwrap_or(authority);
    if is_password_cut || (parses(hosts) && !parses(authority)) {
        return Err("percent-encode the characters : / ? # [ ] @ % in the user name and password, such as %40 for @".to_owned());
    }
    if !parses(hosts) {
        return Err("a host or port is invalid; write host:port, with commas between several hosts".to_owned());
    }
    if !parses(before_options) {
        return Err("the database name after the hosts is invalid".to_owned());
    }
    let options: Vec<&str> = options.split('&').collect();
    let is_valid_up_to = |count: &usize| parses(&format!("{authority}/{database}?{}", options[..*count].join("&")));
    let valid = (1..options.len()).rev().find(is_valid_up_to).unwrap_or(0);
    Err(format!("option {} after the ? is unknown, has an invalid value or conflicts with another", valid + 1))
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn usual_uris_are_accepted() {
        for uri in [
            "mongodb://127.0.0.1",
            "mongodb://ann:p%40ss@a:1,b:2/iot?replicaSet=rs&authSource=admin",
            "mongodb+srv://ann:pass@cluster0.example.net/?retryWrites=true&w=majority&appName=x",
        ] {
            assert_eq!(check(uri), Ok(()), "{uri}");
        }
    }

    #[test]
    fn an_error_names_the_part_and_no_value() {
        for (uri, expected) in [
            ("postgres://ann:hunter2@db", "must start with"),
            ("mongodb://ann:hun@ter2@db", "percent-encode"),
            ("mongodb://ann:22/hunter2@db", "percent-encode"),
            ("mongodb://ann:hunter2?@db", "percent-encode"),
            ("mongodb://ann:hunter2", "host or port"),
            ("mongodb://ann:hunter2@db/?tls=true&hunter2=1", "option 2"),
        ] {
            let error = check(uri).unwrap_err();
            assert!(error.contains(expected) && !error.contains("ter2"), "{uri}: {error}");
        }
    }
}
