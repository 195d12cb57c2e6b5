//! Parses a JSON Web Key Set (RFC 7517). Unsupported and invalid keys are skipped with a warning.
//!
//! The `JwkSet` of jsonwebtoken would fail as a whole for one malformed key, and could not say what
//! is wrong with it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Map, Value};

use super::algorithm::algorithm_named;
use super::key::{Key, Material};
use crate::diagnostic::quote;
use crate::limits::JWT_KEYS_MAX;

/// Bytes in one coordinate of a point.
const P256_LEN: usize = 32;
const P384_LEN: usize = 48;
/// How many skipped keys the error lists if no key is usable.
const WARNINGS_MAX: usize = 5;

/// The outcome for one entry.
enum Read {
    Key(Key),
    Skipped(String),
}

pub(super) fn parse(raw: &[u8]) -> Result<(Vec<Key>, Vec<String>), String> {
    // The error gives only the position, because a key set may contain secrets.
    let value: Value = serde_json::from_slice(raw).map_err(|error| {
        format!(
            "is not valid JSON at line {}, column {}",
            error.line(),
            error.column()
        )
    })?;
    let Some(list) = value.get("keys").and_then(Value::as_array) else {
        return Err("is not a key set; allowed: {\"keys\": [..]}".to_owned());
    };
    if list.len() > JWT_KEYS_MAX {
        return Err(format!("has {} keys; allowed: {JWT_KEYS_MAX}", list.len()));
    }
    let mut keys = Vec::new();
    let mut warnings = Vec::new();
    for (index, entry) in list.iter().enumerate() {
        let Some(entry) = entry.as_object() else {
            warnings.push(format!("key {} is skipped: it is not an object", index + 1));
            continue;
        };
        let text = |name: &str| entry.get(name).and_then(Value::as_str);
        let name = text("kid").map_or_else(
            || format!("key {}", index + 1),
            |kid| format!("key {} {}", index + 1, quote(kid)),
        );
        // One unusable key must not disable the others, which the issuer also signs with.
        match key(entry).unwrap_or_else(|why| Read::Skipped(format!("it {why}"))) {
            Read::Key(key) => {
                if text("kty") != Some("oct") && entry.contains_key("d") {
                    warnings.push(format!(
                        "{name} is a private key, which only the issuer should have"
                    ));
                }
                keys.push(key);
            }
            Read::Skipped(why) => warnings.push(format!("{name} is skipped: {why}")),
        }
    }
    if keys.is_empty() {
        const NONE: &str = "contains no key that verifies signatures; allowed: kty RSA, EC (P-256, P-384), OKP (Ed25519), oct";
        let reasons: Vec<&str> = [NONE]
            .into_iter()
            .chain(warnings.iter().map(String::as_str).take(WARNINGS_MAX))
            .collect();
        return Err(reasons.join("; "));
    }
    Ok((keys, warnings))
}

fn key(entry: &Map<String, Value>) -> Result<Read, String> {
    let text = |name: &str| entry.get(name).and_then(Value::as_str);
    let bytes = |name: &str| {
        let text = text(name).ok_or_else(|| format!("has no {name}"))?;
        URL_SAFE_NO_PAD
            .decode(text)
            .map_err(|_| format!("has a {name} that is not base64url"))
    };
    let skip = |why: String| Ok(Read::Skipped(why));
    if let Some(other) = text("use").filter(|usage| *usage != "sig") {
        return skip(format!("its use is {}", quote(other)));
    }
    let operations = entry.get("key_ops").and_then(Value::as_array);
    // Some issuers list "sign", their own side of the operation.
    if operations.is_some_and(|all| !all.iter().any(|one| one == "verify" || one == "sign")) {
        return skip("its key_ops lack \"verify\"".to_owned());
    }
    let point = |len: usize| {
        let x = bytes("x")?;
        let y = bytes("y")?;
        if x.len() != len || y.len() != len {
            return Err(format!("has coordinates that are not {len} bytes long"));
        }
        Ok([&[4][..], &x, &y].concat())
    };
    let curve = text("crv").unwrap_or_default();
    let material = match text("kty").ok_or("has no kty")? {
        "RSA" => Material::rsa(&bytes("n")?, &bytes("e")?)?,
        "EC" if curve == "P-256" => Material::p256(&point(P256_LEN)?)?,
        "EC" if curve == "P-384" => Material::p384(&point(P384_LEN)?)?,
        "OKP" if curve == "Ed25519" => Material::ed25519(&bytes("x")?)?,
        "oct" => Material::Secret(
            Some(bytes("k")?)
                .filter(|k| !k.is_empty())
                .ok_or("has an empty k")?
                .into(),
        ),
        kind => {
            return skip(format!(
                "kty {} with curve {} is not supported",
                quote(kind),
                quote(curve)
            ));
        }
    };
    let algorithm = match text("alg") {
        None => None,
        Some(name) => match algorithm_named(name) {
            Some(algorithm) if material.algorithms().contains(&algorithm) => Some(algorithm),
            Some(_) => {
                return Err(format!(
                    "has alg {}, which does not match its kty",
                    quote(name)
                ));
            }
            None => return skip(format!("alg {} is not supported", quote(name))),
        },
    };
    Ok(Read::Key(Key {
        id: text("kid").map(str::to_owned),
        material,
        algorithm,
    }))
}
