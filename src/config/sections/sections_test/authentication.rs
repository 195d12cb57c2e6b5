//! File RBAC and certificate authentication.

use std::path::{Path, PathBuf};

use super::*;
use crate::render;
use crate::settings::CertificateName;

/// Creates the extension's folder under `home`, with a credentials file.
fn extension(home: &Path, credentials: &str) -> PathBuf {
    let folder = home.join("extensions").join(crate::rbac::FOLDER);
    std::fs::create_dir_all(folder.join("conf")).unwrap();
    std::fs::write(folder.join("conf/credentials.xml"), credentials).unwrap();
    folder
}

const CREDENTIALS: &str = "<file-rbac><users><user><name>u</name><password>c2FsdA==:1:aGFzaA==</password><roles><id>r</id></roles>\
    </user></users><roles><role><id>r</id><permissions><permission><topic>#</topic></permission></permissions></role></roles></file-rbac>";

fn load_in(
    home: &Path,
    xml: &str,
    env: &dyn Fn(&str) -> Option<String>,
) -> Result<crate::Loaded, Vec<String>> {
    let file = home.join("conf/config.xml");
    std::fs::create_dir_all(home.join("conf")).unwrap();
    std::fs::write(&file, xml).unwrap();
    crate::load(&file, env)
        .map_err(|errors| errors.errors.iter().map(ToString::to_string).collect())
}

#[test]
fn file_rbac_is_on_where_its_folder_lies_or_its_element_stands() {
    let home = tempfile::tempdir().unwrap();
    let element = |inside: &str| file(&nest("security/authentication/file-rbac", inside));
    let is_on = |xml: &str, env: &dyn Fn(&str) -> Option<String>| {
        let loaded = load_in(home.path(), xml, env).unwrap();
        loaded
            .settings
            .security
            .authentication
            .file_rbac
            .map(|rbac| rbac.folder)
    };
    assert_eq!(is_on(&file(""), &|_| None), None);
    let elsewhere = tempfile::tempdir().unwrap();
    let other = extension(elsewhere.path(), CREDENTIALS);
    let variable = elsewhere.path().join("extensions").display().to_string();
    let env = |name: &str| (name == "HIVEMQ_EXTENSION_FOLDER").then(|| variable.clone());
    assert_eq!(is_on(&file(""), &env), Some(other.clone()));
    assert_eq!(
        is_on(
            &element(&format!("<folder>{}</folder>", other.display())),
            &|_| None
        ),
        Some(other)
    );
    let folder = extension(home.path(), CREDENTIALS);
    let default = home
        .path()
        .join("conf/../extensions")
        .join(crate::rbac::FOLDER);
    assert_eq!(is_on(&file(""), &|_| None), Some(default.clone()));
    assert_eq!(is_on(&element("<enabled>false</enabled>"), &|_| None), None);
    std::fs::write(folder.join("DISABLED"), "").unwrap();
    assert_eq!(is_on(&file(""), &|_| None), None);
    assert_eq!(is_on(&element(""), &|_| None), Some(default));
}

#[test]
fn unusable_credentials_are_reported_and_do_not_prevent_the_start() {
    let home = tempfile::tempdir().unwrap();
    extension(home.path(), "<file-rbac>\n<users/></file-rbac>");
    let loaded = load_in(home.path(), &file(""), &|_| None).unwrap();
    let reported: Vec<String> = loaded.warnings.iter().map(ToString::to_string).collect();
    assert_eq!(reported.len(), 2, "{reported:?}");
    assert!(
        reported[0].contains("credentials.xml:1: there is no role")
            || reported[1].contains("credentials.xml:1: there is no role"),
        "{reported:?}"
    );
    assert!(
        reported
            .iter()
            .all(|line| line.contains("every client is refused")),
        "{reported:?}"
    );
}

#[test]
fn an_authenticator_makes_a_listener_that_others_reach_a_safe_one() {
    let home = tempfile::tempdir().unwrap();
    let folder = extension(home.path(), CREDENTIALS);
    let open = |security: &str| {
        format!(
            "<hivemq>\n<listeners><tcp-listener><port>1883</port><bind-address>0.0.0.0</bind-address></tcp-listener></listeners>\n\
             <security>{security}</security></hivemq>"
        )
    };
    let anonymous = nest("allow-anonymous/enabled", "true");
    let off = nest("authentication/file-rbac/enabled", "false");
    let warnings =
        |xml: &str| load_in(home.path(), xml, &|_| None).map(|loaded| loaded.warnings.len());
    assert_eq!(warnings(&open("")), Ok(0));
    assert_eq!(
        warnings(&open(&anonymous)),
        Ok(0),
        "File RBAC decides about every client"
    );
    assert!(warnings(&open(&off)).unwrap_err()[0].contains("no authenticator"));
    assert_eq!(warnings(&open(&(off + &anonymous))), Ok(1));
    let names = "<extension-configuration><listener-names><listener-name>tcp-listener-1883</listener-name></listener-names>\
        </extension-configuration>";
    std::fs::write(folder.join("conf/config.xml"), names).unwrap();
    assert_eq!(warnings(&open("")), Ok(0), "undecided clients are refused");
    assert_eq!(
        warnings(&open(&anonymous)),
        Ok(1),
        "undecided clients are accepted"
    );
    std::fs::write(
        folder.join("conf/config.xml"),
        names.replace("1883", "1884"),
    )
    .unwrap();
    assert_eq!(warnings(&open("")), Ok(1), "there is no such listener");
}

const ALL: &str = "<without-permissions>ALL</without-permissions>";

#[test]
fn a_login_without_a_source_of_permissions_must_choose_all_or_none() {
    let parse = |xml: &str| {
        let schema = Schema::new();
        schema.parse(file(xml).as_bytes(), "c.xml", &|_| None)
    };
    let certificate = |inside: &str| nest("security/authentication/client-certificate", inside);
    let policy = |inside: &str| {
        let identity = "<use-identity-as-username>true</use-identity-as-username>";
        nest("mosquitto-access/policy", &format!("{identity}{inside}"))
    };
    for xml in [certificate(""), policy("")] {
        let errors = parse(&xml).unwrap_err().to_string();
        assert!(errors.contains(ALL), "{errors}");
    }
    for (inside, allows_all) in [(ALL.to_owned(), true), (ALL.replace("ALL", "NONE"), false)] {
        let config = parse(&(certificate(&inside) + &policy(&inside))).unwrap();
        let authentication = &config.loaded.settings.security.authentication;
        assert_eq!(authentication.certificate_allows_all, allows_all);
        let access = &config.loaded.settings.mosquitto_access;
        assert_eq!(access.policies[0].allows_nothing, !allows_all);
    }
}

#[test]
fn certificates_identify_users_if_configured() {
    let outcome = |inside: &str| {
        check_text(&file(&nest(
            "security/authentication/client-certificate",
            &format!("{inside}{ALL}"),
        )))
    };
    let name = |inside: &str| {
        outcome(inside)
            .settings
            .unwrap()
            .security
            .authentication
            .client_certificate
    };
    assert_eq!(name(""), Some(CertificateName::CommonName));
    assert_eq!(
        name("<user-name>COMMON_NAME</user-name>"),
        Some(CertificateName::CommonName)
    );
    assert_eq!(
        name("<user-name>SUBJECT_ALTERNATIVE_NAME</user-name>"),
        Some(CertificateName::SubjectAlternativeName)
    );
    assert_eq!(name("<enabled>false</enabled>"), None);
    assert_eq!(
        settings("").security.authentication.client_certificate,
        None
    );
    let warnings: Vec<_> = outcome("")
        .warnings
        .iter()
        .map(ToString::to_string)
        .collect();
    assert!(
        warnings[0].contains("no listener requests client certificates"),
        "{warnings:?}"
    );
    assert_eq!(outcome("<user-name>SERIAL</user-name>").errors.len(), 1);
    let rendered = render(&settings(&nest(
        "security/authentication/client-certificate",
        ALL,
    )));
    assert!(
        rendered.contains("authentication/client-certificate/user-name"),
        "{rendered}"
    );
}
