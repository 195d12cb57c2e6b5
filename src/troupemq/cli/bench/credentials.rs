//! Reads the clients' passwords from files and the environment.

use std::path::Path;

use crate::config::stdio;
use crate::load::Failure;

/// Not `TROUPEMQ_PASSWORD`, which is for the REST API and must not be sent to any broker under test.
const PASSWORD_VARIABLE: &str = "TROUPEMQ_MQTT_PASSWORD";
/// The limit of MQTT.
const PASSWORD_BYTES_MAX: u64 = 65_535;
const LOGINS_BYTES_MAX: u64 = 128 << 20;

/// The password that all clients share.
pub(super) fn password(
    given: Option<&str>,
    file: Option<&Path>,
) -> Result<Option<String>, Failure> {
    let Some(path) = file else {
        let variable = || {
            std::env::var(PASSWORD_VARIABLE)
                .ok()
                .filter(|text| !text.is_empty())
        };
        return Ok(given.map(str::to_owned).or_else(variable));
    };
    read(path, PASSWORD_BYTES_MAX, |bytes| {
        let text = troupemq_config::text::decode(&bytes).map_err(|error| error.to_string())?;
        let line = text.trim_end_matches(['\r', '\n']);
        if line.is_empty() || line.contains(['\r', '\n']) {
            return Err("the file must have one line, which is the password".into());
        }
        Ok(Some(line.to_owned()))
    })
}

/// The user name and password of each client.
pub(super) fn logins(path: &Path) -> Result<Vec<(String, String)>, Failure> {
    read(
        path,
        LOGINS_BYTES_MAX,
        troupemq_admin::service::plain_logins,
    )
}

fn read<T>(
    path: &Path,
    bytes_max: u64,
    parse: impl FnOnce(Vec<u8>) -> Result<T, String>,
) -> Result<T, Failure> {
    let parsed = match stdio::read(path, bytes_max) {
        Ok(bytes) if bytes.len() as u64 > bytes_max => {
            Err(format!("the file is larger than {bytes_max} bytes"))
        }
        Ok(bytes) => parse(bytes),
        Err(error) => Err(error.to_string()),
    };
    parsed.map_err(|reason| Failure::Plan(format!("cannot read {}: {reason}", path.display())))
}
