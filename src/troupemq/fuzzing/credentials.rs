//! Fuzzes what a login reads: SCRAM messages, tokens, key sets and the password hashes of other
//! programs. Each input is read as all of them.

use std::assert_matches;
use std::num::NonZeroU32;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;

use crate::auth::foreign_hash::{DIGESTS, Hash, ITERATIONS_MAX, Pbkdf2};
use crate::auth::scram::{Directory, Exchange, Mechanism};
use crate::auth::{Answer, Principal, Refusal, Verdict, jwt};
use crate::config::jwt::parse_key_set;
use crate::config::rbac::ScramVerifier;

pub fn credentials(data: &[u8]) {
    check_scram(data);
    let text = String::from_utf8_lossy(data);
    if jwt::is_token(&text) {
        assert!(text.is_ascii() && text.split('.').count() == 3);
    }
    // These go into the log.
    let messages = parse_key_set(data).map_or_else(|error| vec![error], |(_, warnings)| warnings);
    assert!(
        !messages.concat().contains(char::is_control),
        "{messages:?}"
    );
    let defaults = Pbkdf2 {
        algorithm: *DIGESTS[0].1,
        iterations: NonZeroU32::MIN,
    };
    if let Some(
        Hash::Pbkdf2 {
            parameters, hash, ..
        }
        | Hash::Hex {
            parameters, hash, ..
        },
    ) = Hash::parse(&text, b"salt", defaults)
    {
        assert!(parameters.iterations.get() <= ITERATIONS_MAX && hash.len() >= 16);
    }
}

/// Users whose passwords nobody knows.
struct Unknown;

impl Directory for Unknown {
    fn verifier(&self, _: Mechanism, _: &str) -> ScramVerifier {
        ScramVerifier {
            iterations: 4096,
            salt: [1; 16].into(),
            stored_key: [2; 32].into(),
            server_key: [3; 32].into(),
        }
    }

    fn admit(&self, _: &ByteString) -> Result<Principal, Refusal> {
        Ok(Principal::default())
    }
}

/// Each line is a message of the client. The second must be refused at the latest.
fn check_scram(data: &[u8]) {
    let mut waiting = Exchange::new(Mechanism::Sha256, Arc::new(Unknown), "server".to_owned());
    for (number, line) in data.split(|byte| *byte == b'\n').enumerate() {
        match waiting.step(Some(&Bytes::copy_from_slice(line))) {
            Answer::Challenge { exchange, .. } if number == 0 => waiting = exchange,
            answer => {
                assert_matches!(answer, Answer::Decided(Verdict::Refuse(_)));
                return;
            }
        }
    }
}
