use std::collections::BTreeMap;

use parking_lot::Mutex;

use super::*;
use crate::auth::principal::Refreshed;
use crate::auth::scram::Mechanism;
use crate::auth::{Answer, Authenticator, FileRbac, Refusal, Request, Verdict, password};
use crate::config::rbac::FileRbacSettings;
use crate::mqtt::QoS;

const ITERATIONS: NonZeroU32 = NonZeroU32::new(3).unwrap();

/// Counts its reads.
#[derive(Default)]
struct Table(Mutex<(BTreeMap<String, Arc<str>>, usize)>);

impl AccessRecords for Table {
    fn get(&self, key: &str) -> Option<Arc<str>> {
        let mut table = self.0.lock();
        table.1 += 1;
        table.0.get(key).cloned()
    }
}

struct Node {
    table: Arc<Table>,
    directory: FileRbac,
    authenticator: BuiltInAuthenticator,
}

impl Node {
    fn new(has_successor: bool, allows_anonymous: bool) -> Self {
        let table = Arc::new(Table::default());
        let users = Arc::new(BuiltInUsers::new(table.clone(), ITERATIONS, false));
        let directory = FileRbac::new(FileRbacSettings::detached(), None, &[1; 32]);
        directory.add_built_in(Arc::clone(&users));
        let authenticator = BuiltInAuthenticator::new(
            users,
            directory.clone(),
            move |_| has_successor,
            allows_anonymous,
        );
        let node = Self {
            table,
            directory,
            authenticator,
        };
        node.set("role/device", r#"[{"topic":"d/${{username}}/#"}]"#);
        node.set_user("pw", true);
        node
    }

    fn set(&self, key: &str, text: &str) {
        self.table.0.lock().0.insert(key.to_owned(), text.into());
    }

    fn set_user(&self, password: &str, is_enabled: bool) {
        let hashes = hashes::of_password(password.as_bytes(), &[7; 16], ITERATIONS);
        self.set(
            "user/car",
            &UserRecord {
                is_enabled,
                hashes: &hashes,
                roles: vec!["device", "deleted"],
                ..UserRecord::default()
            }
            .encode(),
        );
    }

    /// `None` if the next authenticator decides.
    fn login(
        &self,
        name: Option<&str>,
        password: &'static str,
    ) -> Option<Result<Arc<Principal>, Refusal>> {
        let request = Request {
            user_name: name.map(Into::into),
            password: Some(password.into()),
            ..Request::default()
        };
        let answer = match self.authenticator.begin(&request, &String::new) {
            Answer::Compute(computation) => computation(),
            answer => answer,
        };
        match answer {
            Answer::Decided(Verdict::Accept { principal, .. }) => Some(Ok(principal)),
            Answer::Decided(Verdict::Refuse(refusal)) => Some(Err(refusal)),
            Answer::Pass => None,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn only_an_unknown_user_is_passed_on_and_never_as_an_anonymous_client() {
    let outcomes = |node: Node| {
        let logins = [
            (Some("car"), "pw"),
            (Some("car"), "wrong"),
            (Some("other"), "pw"),
            (None, ""),
        ];
        logins.map(|(name, password)| node.login(name, password).map(|decided| decided.is_ok()))
    };
    assert_eq!(
        outcomes(Node::new(false, false)),
        [Some(true), Some(false), Some(false), Some(false)]
    );
    assert_eq!(
        outcomes(Node::new(false, true)),
        [Some(true), Some(false), Some(false), None]
    );
    assert_eq!(
        outcomes(Node::new(true, false)),
        [Some(true), Some(false), None, None]
    );
    let node = Node::new(true, true);
    node.set_user("pw", false);
    assert_eq!(
        node.login(Some("car"), "pw"),
        Some(Err(Refusal::CREDENTIALS))
    );
}

#[test]
fn a_login_reads_one_record_for_the_user_and_one_for_each_role() {
    let node = Node::new(false, false);
    (0..1000).for_each(|number| node.set(&format!("user/{number}"), "1\0"));
    node.login(Some("car"), "pw").unwrap().unwrap();
    assert_eq!(node.table.0.lock().1, 3);
}

#[test]
fn a_connected_client_follows_its_user_its_roles_and_its_certificate() {
    let node = Node::new(false, false);
    let principal = Arc::unwrap_or_clone(node.login(Some("car"), "pw").unwrap().unwrap())
        .with_certificate("ab".into());
    assert!(
        principal.may_publish("d/car/x", QoS::AtLeastOnce, false)
            && !principal.may_publish("d/bus/x", QoS::AtLeastOnce, false)
    );
    node.set_user("pw", true);
    assert_eq!(node.directory.refresh(&principal), Refreshed::Unchanged);
    node.set("role/device", r#"[{"topic":"d/${{username}}/y"}]"#);
    let Refreshed::Changed(narrowed) = node.directory.refresh(&principal) else {
        panic!("the role has changed")
    };
    assert!(!narrowed.may_publish("d/car/x", QoS::AtLeastOnce, false));
    let revoked = |reason: &str| {
        assert_eq!(
            node.directory
                .built_in()
                .unwrap()
                .revocation(&narrowed)
                .map(|it| it.reason),
            Some(reason)
        );
        assert_eq!(node.directory.refresh(&narrowed), Refreshed::UserRemoved);
    };
    node.set_user("new", true);
    revoked("the password was changed");
    node.set_user("pw", false);
    revoked("the user was disabled");
    node.table.0.lock().0.remove("user/car");
    revoked("the user was removed");
    node.set("certificate/ab", "{}");
    revoked("the client certificate is revoked");
}

#[test]
fn an_imported_hash_checks_passwords_and_scram_proofs_without_being_stored() {
    let given = password::hash(b"pw", "salt", ITERATIONS);
    let digest = given.rsplit(':').next().unwrap();
    let stored = hashes::of_text(&given).unwrap();
    assert!(
        hashes::verify(&stored, b"pw")
            && !hashes::verify(&stored, b"pW")
            && !stored.contains(digest)
    );
    assert_eq!(
        hashes::verifier(&stored, Mechanism::Sha512),
        Some(password::scram_verifier(
            Mechanism::Sha512,
            b"pw",
            b"salt",
            ITERATIONS
        ))
    );
    assert_eq!(hashes::verifier(&stored, Mechanism::Sha256), None);
    assert_eq!(
        hashes::of_text(&format!("$7$3$c2FsdA==${digest}")),
        Some(stored)
    );
    assert!(
        ["", "pw", "c2FsdA==:3:c2hvcnQ=", "$6$a b$c"]
            .iter()
            .all(|text| hashes::of_text(text).is_none())
    );
    assert!(!hashes::verify("", b""));
}

#[test]
fn the_formats_never_change() {
    let hashes = hashes::of_password(b"pw", &[0; 16], NonZeroU32::MIN);
    let text = UserRecord {
        is_enabled: true,
        hashes: &hashes,
        roles: vec!["a", "b"],
        ..UserRecord::default()
    }
    .encode();
    // The keys are from Python's hashlib and hmac.
    assert_eq!(
        text,
        "1\x00256$1:AAAAAAAAAAAAAAAAAAAAAA==:RGIj2OU8yzjHKdRpUysFTLuLlVeUcfA0bC9rGDlu5LM=:ID9QXxvkF+1diTgy3MD9s7sD/ln2wZXXTUm2VrwGhCU= \
         512$1:AAAAAAAAAAAAAAAAAAAAAA==:/Qptey4dOYG02Sh3WcUrpnHCbEUuYDDu4OFrRE52jEb0Ymaaae+4WD55k2bVgUlyrhk1mAUwCKTqKCkuTDQYfQ==:\
         +uY4yRbz4S6KPwheIIWQuSo7iFdASvT+u8YdJjHl/+RxT+ZbuS7AVtjbg/TPQArgpjuxHwjs1+f+8I1nIw8LQg==\0a\0b"
    );
    let role = r##"[{"activity":"PUBLISH","qos":"ALL","retain":"ALL","sharedGroup":"#","sharedSubscription":"ALL","topic":"a/${{clientid}}"}]"##;
    let json = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    assert_eq!(
        json(&encode_permissions(&decode_permissions(role))),
        json(role)
    );
}

#[test]
fn a_login_has_the_attributes_of_its_user_and_ends_if_they_change() {
    let node = Node::new(false, false);
    let before = node.login(Some("car"), "pw").unwrap().unwrap();
    let text = format!(
        "{}\0\u{2}team=a=b/\0\u{2}empty=",
        node.table.get("user/car").unwrap()
    );
    let record = UserRecord::decode(&text);
    assert_eq!((record.roles.len(), record.encode()), (2, text.clone()));
    node.set("user/car", &text);
    assert_eq!(node.directory.refresh(&before), Refreshed::UserRemoved);
    let by_certificate = node
        .directory
        .principal(&"car".into(), &Request::default())
        .unwrap();
    for principal in [
        node.login(Some("car"), "pw").unwrap().unwrap(),
        Arc::new(by_certificate),
    ] {
        assert_eq!(
            principal.attributes().iter().collect::<Vec<_>>(),
            [("empty", ""), ("team", "a=b/")]
        );
        assert_eq!(node.directory.refresh(&principal), Refreshed::Unchanged);
    }
}

/// The hexadecimal hashes come from Python's `hashlib`.
#[test]
fn the_stored_form_of_a_hash_of_emqx_does_not_change() {
    let bcrypt = "$2b$04$qhwh.hv4rHmguDKtsNKTNuD.B.G17AY0Ozr/F98pEqztbG4412qHi";
    let sha256_salt_first = "60a8b51cb4a1e3cc41da93fdf9119bc3fb356f6e8296daf55deb710f86e51f0c";
    let sha512_salt_last = "a252941121c824bcb7d71689020539b5d2182b04f859bb7b4f5bb3c7decc6b4447d4e00285c43b5dc472a4a21b09e6ed83a47969d0b6ef2c6640d47b164c55b0";
    let unsalted = "30c952fab122c3f9759f02a6d95c3758b246b4fee239957b2d4fee46e26170c4";
    let pbkdf2 = "af04444c243e08a77424f67fccfb75a2390b6c1c1c1b262b2199e7e609c865b2";
    for (hash, salt, start, password) in [
        (sha256_salt_first, "0f0f", "emqx$MGYwZg==$", "pw"),
        (sha512_salt_last, "0f0f", "emqx$MGYwZg==$", "pw"),
        (pbkdf2, "0f0f", "emqx$MGYwZg==$", "pw"),
        (unsalted, "", "emqx$$", "pw"),
        (bcrypt, "", "emqx$$", "secret"),
    ] {
        let stored = hashes::of_emqx(hash, salt).unwrap();
        assert_eq!(stored, [start, hash].concat());
        assert_eq!(
            [password, "other", hash].map(|given| hashes::verify(&stored, given.as_bytes())),
            [true, false, false],
            "{hash}"
        );
    }
}

const GENERATED: &str = "Zq3vT8mK1xWc7RbN5yHd0LfA";

#[test]
fn a_generated_password_adds_its_digest_to_the_older_forms() {
    let chosen = hashes::of_password(GENERATED.as_bytes(), &[7; 16], ITERATIONS);
    let generated = hashes::of_generated(GENERATED.as_bytes(), &[7; 16], ITERATIONS);
    let form = "generated$TfcqEUfmg8Nnt0KWzNO7QoWPLJsKXeAsDiXCv81PAmo=";
    assert_eq!(generated, format!("{chosen} {form}"));
    assert!(hashes::verify(&generated, GENERATED.as_bytes()));
    for mechanism in [Mechanism::Sha256, Mechanism::Sha512] {
        assert!(hashes::verifier(&generated, mechanism).is_some());
    }
    assert_eq!(hashes::of_text(form), None, "a digest cannot be imported");
}

/// The hash is from Python's `hashlib`. `verify` is all that earlier releases use.
#[test]
fn a_generated_password_without_scram_keys_takes_no_iterations() {
    let iterations = || password::ITERATIONS_DONE.replace(0);
    iterations();
    hashes::of_generated(GENERATED.as_bytes(), &[7; 16], ITERATIONS);
    assert_eq!(iterations(), 2 * ITERATIONS.get());
    let stored = hashes::of_generated_without_scram(GENERATED.as_bytes(), &[7; 16]);
    assert_eq!(
        stored,
        "$6$BwcHBwcHBwcHBwcHBwcHBw==$qTl1VM9wbsL/bz7TflWp5vI01rOXgEeT5XHVhSmfeQM7ipj+7kj66CKNHjwUUIB6/X0BRQDjhwOlejVtH7iI1Q== \
         generated$TfcqEUfmg8Nnt0KWzNO7QoWPLJsKXeAsDiXCv81PAmo="
    );
    assert!(hashes::verify(&stored, GENERATED.as_bytes()));
    assert_eq!(iterations(), 0);

    let node = Node::new(false, false);
    node.set("user/bus", &format!("1\0{stored}"));
    node.set("user/disabled", &format!("0\0{stored}"));
    iterations();
    assert!(node.login(Some("bus"), GENERATED).unwrap().is_ok());
    assert_eq!(iterations(), 0);
    for (name, given) in [
        ("bus", "Zq3vT8mK1xWc7RbN5yHd0LfB"),
        ("disabled", GENERATED),
        ("unknown", GENERATED),
        ("car", GENERATED),
    ] {
        assert!(node.login(Some(name), given).unwrap().is_err(), "{name}");
        assert_eq!(iterations(), ITERATIONS.get(), "every refusal: {name}");
    }
}

#[test]
fn only_an_accepted_generated_password_skips_the_slow_hash() {
    let node = Node::new(false, false);
    let generated = hashes::of_generated(GENERATED.as_bytes(), &[7; 16], ITERATIONS);
    node.set("user/bus", &format!("1\0{generated}"));
    node.set("user/disabled", &format!("0\0{generated}"));
    node.set_user(GENERATED, true);
    for (name, password, is_accepted, is_slow) in [
        ("bus", GENERATED, true, false),
        ("car", GENERATED, true, true),
        ("bus", "Zq3vT8mK1xWc7RbN5yHd0LfB", false, true),
        ("bus", "", false, true),
        ("disabled", GENERATED, false, true),
        ("unknown", GENERATED, false, true),
    ] {
        let request = Request {
            user_name: Some(name.into()),
            password: Some(password.into()),
            ..Request::default()
        };
        let answer = node.authenticator.begin(&request, &String::new);
        assert_eq!(matches!(answer, Answer::Compute(_)), is_slow, "{name}");
        let verdict = node.login(Some(name), password).unwrap();
        assert_eq!(verdict.is_ok(), is_accepted, "{name}");
    }
}

#[test]
fn known_and_unknown_users_have_one_salt_for_both_scram_mechanisms() {
    let node = Node::new(false, false);
    for name in ["car", "unknown"] {
        let [one, other] = ["SCRAM-SHA-256", "SCRAM-SHA-512"].map(|method| {
            let request = Request {
                method: Some(method.into()),
                data: Some(format!("n,,n={name},r=rOprNGfwEbeRWgbNEkqO").into()),
                ..Request::default()
            };
            match node.authenticator.begin(&request, &|| "n".repeat(24)) {
                Answer::Challenge { data, .. } => data.unwrap(),
                other => panic!("{other:?}"),
            }
        });
        assert_eq!(one, other, "{name}");
    }
}
