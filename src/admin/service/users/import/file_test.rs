use std::num::NonZeroU32;

use troupemq_session::auth::built_in::hashes;
use troupemq_session::auth::password;

use super::file::{self, Contents, ImportOptions, Problems};
use crate::service::users::user::Secret;

fn read_with(raw: impl Into<Vec<u8>>, options: &ImportOptions) -> Result<Contents, String> {
    let mut problems = Problems::default();
    let contents = file::read(
        raw.into(),
        options,
        &["device", "read all"].map(str::to_owned).into(),
        &mut problems,
    );
    problems.into_text().map_or(Ok(contents), Err)
}

/// `line name password roles enabled` of each row.
fn read(raw: impl Into<Vec<u8>>) -> Result<Vec<String>, String> {
    let rows = read_with(raw, &ImportOptions::default())?
        .rows
        .into_iter()
        .map(|row| {
            let password = match &row.change.secret {
                Some(Secret::Password(password)) => str::from_utf8(password).unwrap(),
                Some(Secret::Hashes(hashes)) if hashes::verify(hashes, b"pw") => "hash of pw",
                _ => "-",
            };
            let enabled = row
                .change
                .is_enabled
                .map(|it| format!(" {it}"))
                .unwrap_or_default();
            format!(
                "{} {} {password} {}{enabled}",
                row.line,
                row.name,
                row.change.roles.unwrap_or_default().join("+")
            )
        });
    Ok(rows.collect())
}

#[test]
fn csv_is_read_as_spreadsheets_save_it() {
    let utf16: Vec<u8> = "\u{feff}User Name\tPassword\tRoles\r\njörg\tpä\tdevice\r\n"
        .encode_utf16()
        .flat_map(u16::to_le_bytes)
        .collect();
    assert_eq!(read(utf16).unwrap(), ["2 jörg pä device"]);
    for (text, expected) in [
        (
            "\u{feff}USERNAME,password,roles\r\na,\"p,\"\"w\",\"device, read all\"\r\n",
            "2 a p,\"w device+read all",
        ),
        (
            "sep=;\nDevices of plant 7;;\n\n;;\nusername;password;roles\n;;\n007;p,w;device\n\n",
            "7 007 p,w device",
        ),
        (
            "password,Remarks,username,notes,enabled\rpw,Ann,a,\"two\rlines\",WAHR",
            "2 a pw  true",
        ),
        (
            "username, password, roles\na, pw, device read\n",
            "2 a pw device+read",
        ),
        (
            "username,password,,\n=\"007\",5\"x,,\nusername,password,,\n",
            "2 007 5\"x ",
        ),
        ("username,password,enabled\na,pw,f\n", "2 a pw  false"),
        (",username,password\n,a,$5$short\n", "2 a $5$short "),
        ("username,password\nTotal,1\n", "2 Total 1 "),
        ("username,password,roles\na,pw,device,\n", "2 a pw device"),
        ("username\nuser\n", "2 user - "),
    ] {
        assert_eq!(read(text).unwrap(), [expected], "{text}");
    }
    assert_eq!(
        read(b"username,password,notes\na,pw,K\xF6ln\n").unwrap(),
        ["2 a pw "]
    );
}

#[test]
fn a_bad_row_is_named_by_its_line_and_without_its_password() {
    for (row, why) in [
        (&b"b,se,cret,device,x"[..], "more cells"),
        (b"b", "only 1 of"),
        (b"b,\"secret,device,\nc,pw,device,", "not closed"),
        (b"b,secret,device,\"note\nc,pw,device,\"x\"", "not closed"),
        (b"b,secret ,device,", "ends with a space"),
        (b"8.61234E+14,secret,device,", "changed by a spreadsheet"),
        (b"b,#NAME?,device,", "stands for a missing value"),
        (b"b,secret\xE4,device,", "not UTF-8"),
        (b"a,secret,device,", "is on line 2"),
    ] {
        let error = read(
            [
                b"username,password,roles,notes\r\na,pw,device,\"x\r\ny\"\r\n\r\n",
                row,
            ]
            .concat(),
        )
        .unwrap_err();
        assert!(
            error.starts_with("On line 5: ") && error.contains(why) && !error.contains("cret"),
            "{why}: {error}"
        );
    }
    let many = read(format!("username,password\n{}", "a\n".repeat(25))).unwrap_err();
    assert!(
        many.contains("line 11:") && many.ends_with("And 15 more."),
        "{many}"
    );
    for (text, why) in [
        ("a,pw\n", "no header"),
        ("username,password\n", "no user"),
        ("PK\x03\x04", "workbook"),
        ("username,password,Password\n", "repeats"),
    ] {
        assert!(read(text).unwrap_err().contains(why), "{text}");
    }
}

#[test]
fn the_files_of_file_rbac_and_mosquitto_keep_their_hashes() {
    let hash = password::hash(b"pw", "salt", NonZeroU32::MIN);
    let xml = |password: &str| {
        format!(
            "<file-rbac><users><user><name>a</name><password>{password}</password><roles><id>r</id></roles></user></users>\n\
             <roles><role><id>r</id><permissions><permission><topic>t/#</topic></permission></permissions></role></roles></file-rbac>"
        )
    };
    assert_eq!(
        [read(xml(&hash)).unwrap(), read(xml("pw")).unwrap()],
        [["0 a hash of pw r"], ["0 a pw r"]]
    );
    assert!(
        read_with(xml("pw"), &ImportOptions::default())
            .unwrap()
            .roles["r"]
            .contains("t/#")
    );
    assert!(
        read(xml("pw").replace("t/#", "#/t"))
            .unwrap_err()
            .starts_with("On line 2: ")
    );
    let [salt, iterations, digest] = hash.split(':').collect::<Vec<_>>()[..] else {
        panic!("{hash}")
    };
    let passwords = format!("# devices\nuser:$7${iterations}${salt}${digest}\n");
    assert_eq!(read(passwords.clone()).unwrap(), ["2 user hash of pw "]);
    let limited = read_with(
        format!("{passwords}{}", passwords.replace("user:", "b:")),
        &ImportOptions {
            users_max: Some(1),
            ..ImportOptions::default()
        },
    );
    assert!(limited.unwrap().has_too_many);
    assert!(
        read(passwords + "b:secret\n")
            .unwrap_err()
            .starts_with("On line 3: there is no valid hash")
    );
}

#[test]
fn a_row_that_would_give_a_wrong_login_is_refused() {
    for (text, why) in [
        (
            "username,password\na,NULL\n",
            "line 2: the password stands for",
        ),
        (
            "username,password\na,\\N\n",
            "line 2: the password stands for",
        ),
        (
            "username,password\na,$2b$12$secretsecretsecretsecret\n",
            "line 2: the password is a hash",
        ),
        (
            "user_id,password_hash,salt,is_superuser\na,88dd,0f",
            "line 2: the row has only 3",
        ),
        (
            "username,password,salt\na,secret,x\n",
            "line 1: the file has salts",
        ),
        (
            "username,password,notes\na,se,cret,\n",
            "line 2: the row has more cells",
        ),
        (
            "username,password,status\na,secret,Disabled\n",
            "line 1: column 3 (\"status\") is unknown",
        ),
        (
            "username,password\na,pw\npassword,device\nsecret,b\n",
            "line 3: the row is a header",
        ),
        (
            "username,password,blocked\na,secret,yes\n",
            "line 1: column 3 (\"blocked\") is unknown; rename or remove it",
        ),
        ("username,secret\nb,other\n", "line 1: column 2 is unknown"),
    ] {
        let error = read(text).unwrap_err();
        assert!(
            error.contains(why) && !error.contains("cret"),
            "{text}: {error}"
        );
    }
}

#[test]
fn a_hash_or_a_placeholder_is_no_password_and_a_value_needs_a_title() {
    let error = |text: String| read(text).unwrap_err();
    for prefix in [
        "$apr1$",
        "{SSHA}",
        "$6$rounds=5000$",
        "pbkdf2_sha256$600000$",
    ] {
        let found = error(format!("username,password\na,{prefix}{}\n", "x".repeat(24)));
        assert!(found.contains("the password is a hash"), "{found}");
    }
    for password in ["(null)", "<NULL>", "********"] {
        let found = error(format!("username,password\na,{password}\n"));
        assert!(found.contains("the password stands for"), "{found}");
    }
    for attribute in ["None", "n.a.", "-", "??"] {
        let found = error(format!("username,attr.team\na,{attribute}\n"));
        assert!(found.contains("the attribute team stands for"), "{found}");
    }
    let found = error("username,password,\na,pw,\nb,pw,blocked\n".to_owned());
    assert!(
        found.starts_with("On line 3: column 3 has a value but no title"),
        "{found}"
    );
}

#[test]
fn what_is_not_imported_is_named_without_a_password() {
    let warnings = |text: &str| read_with(text, &ImportOptions::default()).unwrap().warnings;
    assert!(
        warnings("a,pw\nb,pw\nusername,password\nv,pw\n")[0].contains("not imported (line 1, 2)")
    );
    assert!(warnings("Devices,\nusername,password\nv,pw\n").is_empty());
}

#[test]
fn a_column_sets_an_attribute_unless_its_cell_is_empty() {
    let contents = read_with(
        "username;Attr.teamId\na;acme/\nb;\nc;=\"\"\n",
        &ImportOptions::default(),
    )
    .unwrap();
    let attributes: Vec<_> = contents
        .rows
        .into_iter()
        .map(|row| row.change.attributes)
        .collect();
    assert_eq!(
        attributes,
        [
            vec![("teamId".to_owned(), "acme/".to_owned())],
            vec![],
            vec![]
        ]
    );
    assert!(contents.warnings.is_empty());
    for (text, why) in [
        ("username,attr.a b\na,x\n", "line 1: the attribute name"),
        (
            "username,attr.a,attr.a\na,x,y\n",
            "line 1: column 3 repeats",
        ),
        (
            "username,attr.a\na,NULL\n",
            "line 2: the attribute stands for",
        ),
        (
            "username,password,attr.a\na,se,cret,\n",
            "line 2: the row has more cells",
        ),
    ] {
        assert!(read(text).unwrap_err().contains(why), "{text}");
    }
}

#[test]
fn a_row_is_limited_but_the_empty_lines_before_it_are_not() {
    for piece in [",", "ä", "€", "\"\n\","] {
        let row = piece.repeat(1_100_000 / piece.len());
        let error = read(format!("username,password\na,pw\n{row}\nb,pw\n")).unwrap_err();
        assert!(
            error.starts_with("On line 3: the row is longer than 1 MiB"),
            "{error}"
        );
    }
    let gap = "\n".repeat(1_100_000);
    assert_eq!(
        read(format!("username,password\na,pw\n{gap}b,pw\n"))
            .unwrap()
            .len(),
        2
    );
}

#[test]
fn the_file_of_dynamic_security_is_answered_with_the_way_to_import_it() {
    let file = r#"{"clients": [{"username": "ann", "password": "hunter2"}], "roles": []}"#;
    let problem = read(file).unwrap_err();
    assert!(
        problem.contains("NAME:$7$ITERATIONS$SALT$PASSWORD") && !problem.contains("hunter2"),
        "{problem}"
    );
}
