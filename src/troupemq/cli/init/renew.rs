//! `troupemq init renew`: signs the certificates of `init` again, with the same CAs and names.
//!
//! The keys stay too. So a renewal replaces single files that hold no secret, and a running node
//! never finds a certificate beside the wrong key.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use rcgen::{Issuer, KeyPair};
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use super::certificates::{NODE, Profile, SERVER, ca_parameters};
use super::files::CONFIG;
use super::{Error, random_text};
use crate::cli::{sections, write_line};
use crate::config::process_env;
use crate::config::tls::{names, pem_text};

const NEXT_STEP: &str = "
If a node reads a copy of these files, replace that copy. Running nodes load them within ten seconds.
Devices need no change.";

/// Prints a line for each certificate, and returns the next step. A failure does not stop the
/// others, so that the loss of one CA's key leaves the other CA usable.
pub(super) fn run(folder: &Path, ca_keys: &[PathBuf]) -> Result<String, Error> {
    let key_folders = [ca_keys, &[folder.to_owned()]].concat();
    let (mut renewed, mut failed) = (0, 0);
    for folder in with_node_folders(folder) {
        for profile in [&SERVER, &NODE] {
            let path = folder.join(profile.certificate);
            if matches!(path.try_exists(), Ok(false)) {
                continue;
            }
            let path = path.display();
            match renew(&folder, profile, &key_folders) {
                Ok(Some(end)) => {
                    renewed += 1;
                    write_line(&mut io::stdout(), format!("Renewed {path} until {end}."));
                }
                Ok(None) => write_line(
                    &mut io::stdout(),
                    format!("Skipped {path}, which is not from a CA of `troupemq init`."),
                ),
                Err(cause) => {
                    failed += 1;
                    write_line(
                        &mut io::stderr(),
                        format!("troupemq: cannot renew {path}: {cause}"),
                    );
                }
            }
        }
    }
    match (renewed, failed) {
        (0, 0) => Err(Error::NothingToRenew(folder.to_owned())),
        (_, 0) => Ok(NEXT_STEP.to_owned()),
        _ => Err(Error::NotRenewed {
            failed,
            total: renewed + failed,
        }),
    }
}

fn with_node_folders(folder: &Path) -> Vec<PathBuf> {
    let is_of_node = |name: &str| {
        name.strip_prefix("node")
            .is_some_and(|number| number.parse::<u32>().is_ok())
    };
    let mut folders = vec![folder.to_owned()];
    // The caller reports a folder in which it finds nothing.
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.file_name().to_str().is_some_and(is_of_node) {
            folders.push(entry.path());
        }
    }
    folders.sort();
    folders
}

/// Returns the new end, or `None` if the certificate is from another CA.
fn renew(
    folder: &Path,
    profile: &Profile,
    key_folders: &[PathBuf],
) -> Result<Option<String>, String> {
    let path = folder.join(profile.certificate);
    let text = read(&path)?;
    let chain = certificates(&text);
    let (der, old) = chain
        .first()
        .and_then(|der| Some((der, parse(der)?)))
        .ok_or("it contains no certificate in PEM; restore it from a copy")?;
    let ca_name = common_name(old.issuer());
    let is_issuer = |it: &&Profile| ca_name.starts_with(it.ca_name);
    let Some(issued_as) = [&SERVER, &NODE].into_iter().find(is_issuer) else {
        return Ok(None);
    };
    if issued_as.certificate != profile.certificate {
        return Err(format!(
            "it is a copy of a {}; restore the right file",
            issued_as.certificate
        ));
    }
    let own_names = names::of(der);
    if profile.certificate == NODE.certificate {
        check_node_name(folder, &own_names)?;
    }
    let ca_path = folder.join(profile.ca_certificate);
    let trusted = certificates(&read(&ca_path)?);
    let ca = trusted
        .iter()
        .filter_map(|der| parse(der))
        .find(|ca| ca.subject() == old.issuer())
        .ok_or_else(|| {
            format!(
                "{} lacks its CA, {ca_name:?}; restore that file",
                ca_path.display()
            )
        })?;
    let ca_end = ca.validity().not_after.to_datetime();
    if !ca.validity().is_valid() {
        return Err(format!(
            "its CA, which ends on {}, is not valid now; correct the clock, or create new CAs with `troupemq init`",
            ca_end.date()
        ));
    }
    let key = read_key(&folder.join(profile.key), &old)?;
    let ca_key = find_ca_key(key_folders, profile, &ca)?;

    let failed = |error: rcgen::Error| error.to_string();
    let issuer = Issuer::new(ca_parameters(ca_name).map_err(failed)?, ca_key);
    let mut subject = profile
        .subject(common_name(old.subject()), own_names)
        .map_err(failed)?;
    let note = if subject.not_after > ca_end {
        subject.not_after = ca_end;
        ", when its CA expires"
    } else {
        ""
    };
    let certificate = subject.signed_by(&key, &issuer).map_err(failed)?;
    replace(&path, &with_first_certificate(&text, &certificate.pem()))
        .map_err(|error| format!("cannot replace the file: {error}"))?;
    Ok(Some(format!("{}{note}", subject.not_after.date())))
}

/// Refuses the certificate of another node. The configuration says whose folder it is, because a
/// node's own copy can have any name. A configuration that does not load here says nothing.
fn check_node_name(folder: &Path, found: &[String]) -> Result<(), String> {
    if found.iter().any(|name| folder.ends_with(name)) {
        return Ok(());
    }
    let Ok(config) = sections::schema().load(&folder.join(CONFIG), process_env) else {
        return Ok(());
    };
    let cluster = &config.loaded.settings.cluster;
    let node = &cluster.node_name;
    match &cluster.tls {
        Some(tls) if tls.hostname_verification && !names::is_for(found, &tls.names_of(node)) => {
            Err(format!(
                "it is for {}, but {CONFIG} is that of {node}; restore the {} and {} of {node}",
                names::listed(found),
                NODE.certificate,
                NODE.key
            ))
        }
        _ => Ok(()),
    }
}

/// Keeps what a user has added to the file, such as the CA or the key.
fn with_first_certificate(text: &str, certificate: &str) -> String {
    let around = text
        .split_once("-----BEGIN CERTIFICATE-----")
        .and_then(|(before, rest)| Some((before, rest.split_once("-----END CERTIFICATE-----")?.1)));
    let (before, after) = around.unwrap_or_default();
    [before, certificate, after.trim_start()].concat()
}

fn find_ca_key(
    folders: &[PathBuf],
    profile: &Profile,
    ca: &X509Certificate<'_>,
) -> Result<KeyPair, String> {
    let mut causes = Vec::new();
    for folder in folders {
        match read_key(&folder.join(profile.ca_key), ca) {
            Ok(key) => return Ok(key),
            Err(cause) => causes.push(cause),
        }
    }
    Err(format!(
        "{}; name the folder of the CA's key with --ca-keys",
        causes.join("; ")
    ))
}

fn read_key(path: &Path, certificate: &X509Certificate<'_>) -> Result<KeyPair, String> {
    let public = &*certificate.public_key().subject_public_key.data;
    KeyPair::from_pem(&read(path)?)
        .ok()
        .filter(|key| key.public_key_raw() == public)
        .ok_or_else(|| {
            let name = common_name(certificate.subject());
            format!("{} is not the key of {name:?}", path.display())
        })
}

fn certificates(text: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(text.as_bytes())
        .map_while(Result::ok)
        .collect()
}

/// Reads a PEM file as a node does. Any other file counts as empty.
fn read(path: &Path) -> Result<String, String> {
    let bytes =
        fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;
    let text = pem_text(&bytes).unwrap_or_default();
    // To `KeyPair::from_pem`, an empty line is the end of a header.
    Ok(String::from_utf8_lossy(&text)
        .split_inclusive('\n')
        .filter(|line| *line != "\n")
        .collect())
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(X509Certificate::from_der(der).ok()?.1)
}

fn common_name<'a>(name: &'a X509Name<'_>) -> &'a str {
    name.iter_common_name()
        .find_map(|part| part.as_str().ok())
        .unwrap_or_default()
}

/// Replaces a file atomically. It keeps its owner and mode, so that the node can still read it.
fn replace(path: &Path, content: &str) -> io::Result<()> {
    let path = path.canonicalize()?;
    let old = fs::metadata(&path)?;
    let temporary = path.with_extension(random_text(8));
    let mut file = File::create_new(&temporary)?;
    let mut write = || {
        file.write_all(content.as_bytes())?;
        fchown(&file, Some(old.uid()), Some(old.gid()))?;
        file.set_permissions(old.permissions())?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    write().inspect_err(|_| _ = fs::remove_file(&temporary))
}
