//! The file of logins that the load generator reads.

use std::fs;
use std::path::Path;

use troupemq_load::{TargetPlan, TlsPlan};

use crate::Failure;

pub(crate) const FILE: &str = "logins.csv";
const HEADER: &str = "username,password";

/// Neither part has a character that needs quoting.
pub(crate) struct Login {
    pub name: String,
    pub password: String,
}

/// Writes the file with random passwords, for a broker that does not generate its own.
pub(crate) fn generate(directory: &Path, count: usize) -> Result<Vec<Login>, Failure> {
    let login = |number| Login {
        name: format!("u{number}"),
        password: format!("{:032x}", rand::random::<u128>()),
    };
    let logins: Vec<Login> = (0..count).map(login).collect();
    write(&directory.join(FILE), &logins)?;
    Ok(logins)
}

pub(crate) fn write(file: &Path, logins: &[Login]) -> Result<(), Failure> {
    let row = |login: &Login| format!("{},{}\n", login.name, login.password);
    let rows: String = logins.iter().map(row).collect();
    Ok(fs::write(file, format!("{HEADER}\n{rows}"))?)
}

pub(crate) fn read(directory: &Path) -> Result<Vec<Login>, Failure> {
    let text = fs::read_to_string(directory.join(FILE))?;
    let mut rows = text.lines();
    if rows.next() != Some(HEADER) {
        return Err(format!("{FILE} does not begin with {HEADER:?}").into());
    }
    rows.map(|row| {
        let (name, password) = row.split_once(',').ok_or("a login has no password")?;
        Ok(Login {
            name: name.to_owned(),
            password: password.to_owned(),
        })
    })
    .collect()
}

/// The settings of a client that logs in over TLS.
pub(crate) fn client(login: Option<&Login>) -> TargetPlan {
    TargetPlan {
        tls: Some(TlsPlan {
            ca_file: None,
            insecure: true,
            identity: None,
            server_name: None,
            resume: false,
        }),
        username: login.map(|login| login.name.clone()),
        password: login.map(|login| login.password.clone()),
        ..TargetPlan::default()
    }
}
