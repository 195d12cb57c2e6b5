//! Tests the limits, failure tracking and logging that `AuthService` adds to its authenticators.

use std::assert_matches;

use crate::auth::scram::Directory;
use crate::auth::{Authenticator, Principal};
use crate::config::rbac::ScramVerifier;
use crate::mqtt::ReasonCode;

use super::*;

/// Accepts the password `right`, on a hashing thread.
struct PasswordCheck;

impl Authenticator for PasswordCheck {
    fn begin(&self, request: &Request, _: &dyn Fn() -> String) -> Answer {
        let right = request.password.as_deref() == Some(b"right");
        Answer::Compute(Box::new(move || match right {
            true => Answer::Decided(Verdict::Accept {
                principal: Arc::new(Principal::unlimited("u".into())),
                data: None,
            }),
            false => Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS)),
        }))
    }

    fn serves(&self, _: &str) -> bool {
        false
    }
}

fn service() -> Arc<AuthService> {
    let chain = Chain::new(vec![Box::new(PasswordCheck)], false);
    Arc::new(AuthService::new(chain, Arc::new(Metrics::new().unwrap())).unwrap())
}

fn request(user: &str, password: &str) -> Request {
    let password = Some(Bytes::copy_from_slice(password.as_bytes()));
    Request {
        user_name: Some(user.into()),
        password,
        ..Request::default()
    }
}

async fn outcome(
    service: &Arc<AuthService>,
    user: &str,
    password: &str,
    address: [u8; 4],
) -> Option<ReasonCode> {
    let request = request(user, password);
    let mut login = service.open(&request, Some(address.into())).expect("room");
    let outcome = match login.begin(request) {
        Reply::Now(outcome) => outcome,
        Reply::Later(outcome) => outcome.await,
    };
    match outcome.verdict {
        Verdict::Refuse(refusal) => Some(refusal.code),
        _ => None,
    }
}

#[actix_rt::test]
async fn only_a_user_that_keeps_failing_is_refused_without_a_check() {
    let service = service();
    let here = [192, 0, 2, 1];
    for guess in ["a", "b", "c", "d", "e"] {
        assert_eq!(
            outcome(&service, "u", guess, here).await,
            Some(ReasonCode::NotAuthorized)
        );
    }
    assert_eq!(
        outcome(&service, "u", "right", here).await,
        Some(ReasonCode::ConnectionRateExceeded)
    );
    assert_eq!(
        outcome(&service, "u", "right", [192, 0, 2, 2]).await,
        None,
        "from elsewhere"
    );
    assert_eq!(
        outcome(&service, "v", "right", here).await,
        None,
        "another user from the same address"
    );
    assert_eq!(
        service.in_progress.load(Ordering::Relaxed),
        0,
        "all that began have ended"
    );
}

#[actix_rt::test]
async fn logins_in_progress_are_bounded() {
    let service = service();
    let request = request("u", "right");
    let logins: Vec<Login> = (0..IN_PROGRESS_MAX)
        .map(|_| service.open(&request, None).expect("room"))
        .collect();
    assert!(service.open(&request, None).is_none());
    drop(logins);
    assert!(service.open(&request, None).is_some());
}

/// Asks for the first SCRAM message, which the test's clients never send.
struct ScramChallenge;

impl Directory for ScramChallenge {
    fn verifier(&self, _: Mechanism, _: &str) -> ScramVerifier {
        unreachable!("no client names a user")
    }

    fn admit(&self, _: &bytestring::ByteString) -> Result<Principal, Refusal> {
        Err(Refusal::CREDENTIALS)
    }
}

impl Authenticator for ScramChallenge {
    fn begin(&self, _: &Request, nonce: &dyn Fn() -> String) -> Answer {
        Exchange::new(Mechanism::Sha256, Arc::new(Self), nonce()).step(None)
    }

    fn serves(&self, _: &str) -> bool {
        true
    }
}

/// Begins more logins from one address than may be in progress, and finishes none.
fn unfinished_logins(authenticator: Box<dyn Authenticator>) -> Vec<(Reply, Login)> {
    let chain = Chain::new(vec![authenticator], false);
    let service = Arc::new(AuthService::new(chain, Arc::new(Metrics::new().unwrap())).unwrap());
    let begin = |_| {
        let request = request("u", "wrong");
        let mut login = service.open(&request, None).expect("room");
        (login.begin(request), login)
    };
    (0..2 * IN_PROGRESS_MAX).map(begin).collect()
}

#[actix_rt::test]
async fn logins_that_wait_for_their_client_do_not_block_others() {
    for (reply, _) in unfinished_logins(Box::new(ScramChallenge)) {
        assert!(matches!(reply, Reply::Now(outcome) if outcome.exchange.is_some()));
    }
}

#[actix_rt::test]
async fn delayed_refusals_do_not_block_other_logins() {
    let logins = unfinished_logins(Box::new(RefuseAll {
        by_user_name: false,
    }));
    let delayed = logins
        .iter()
        .filter(|(reply, _)| matches!(reply, Reply::Later(_)));
    assert!(delayed.count() > IN_PROGRESS_MAX);
}

#[test]
fn neighbours_in_an_ipv6_network_count_as_one() {
    let key = |text: &str| network(text.parse().unwrap());
    assert_eq!(key("2001:db8::1"), key("2001:db8::ffff:1"));
    assert_ne!(key("2001:db8::1"), key("2001:db8:0:1::1"));
    assert_ne!(key("192.0.2.1"), key("192.0.2.2"));
    assert_eq!(key("::ffff:192.0.2.1"), key("192.0.2.1"));
}

#[test]
fn a_nonce_is_new_each_time_and_fit_for_scram() {
    let a = nonce();
    let b = nonce();
    assert_ne!(a, b);
    assert_eq!(a.len(), 24);
    assert!(
        a.bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b',')
    );
}

#[actix_rt::test]
async fn nameless_clients_behind_one_address_do_not_fail_for_each_other() {
    let service = service();
    let of = |client_id: &str, password: &str| Request {
        client_id: client_id.into(),
        user_name: None,
        ..request("", password)
    };
    let outcome = async |request: Request| {
        let mut login = service
            .open(&request, Some([192, 0, 2, 1].into()))
            .expect("room");
        match login.begin(request) {
            Reply::Now(outcome) => outcome,
            Reply::Later(outcome) => outcome.await,
        }
        .verdict
    };
    for guess in ["a", "b", "c", "d", "e"] {
        assert_eq!(
            outcome(of("a", guess)).await,
            Verdict::Refuse(Refusal::CREDENTIALS)
        );
    }
    assert_eq!(
        outcome(of("a", "right")).await,
        Verdict::Refuse(Refusal::TOO_MANY_FAILURES)
    );
    assert_matches!(outcome(of("b", "right")).await, Verdict::Accept { .. });
}

/// Refuses every client at once, for any method.
struct RefuseAll {
    by_user_name: bool,
}

impl Authenticator for RefuseAll {
    fn begin(&self, _: &Request, _: &dyn Fn() -> String) -> Answer {
        Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS))
    }

    fn serves(&self, _: &str) -> bool {
        true
    }

    fn user_name_is_secret(&self) -> bool {
        self.by_user_name
    }
}

#[actix_rt::test]
async fn failures_by_method_or_by_user_name_are_throttled_too() {
    let of = |client_id: &str| Request {
        client_id: client_id.into(),
        ..Request::default()
    };
    let by_method = |client_id: &str, _| Request {
        method: Some("SCRAM-SHA-256".into()),
        ..of(client_id)
    };
    let with_user_name = |client_id: &str, n| Request {
        user_name: Some("fleet".into()),
        ..by_method(client_id, n)
    };
    let by_user_name = |client_id: &str, n: usize| Request {
        user_name: Some(format!("ey{n}.e30.AAAA").into()),
        ..of(client_id)
    };
    let cases: [(bool, &dyn Fn(&str, usize) -> Request); 3] = [
        (false, &by_method),
        (false, &with_user_name),
        (true, &by_user_name),
    ];
    for (in_user_name, request) in cases {
        let chain = Chain::new(
            vec![Box::new(RefuseAll {
                by_user_name: in_user_name,
            })],
            false,
        );
        let service = Arc::new(AuthService::new(chain, Arc::new(Metrics::new().unwrap())).unwrap());
        let code = |request: Request| {
            let mut login = service
                .open(&request, Some([192, 0, 2, 1].into()))
                .expect("room");
            match login.begin(request) {
                Reply::Now(Outcome {
                    verdict: Verdict::Refuse(refusal),
                    ..
                }) => refusal.code,
                _ => panic!("neither late nor accepted"),
            }
        };
        for n in 0..5 {
            assert_eq!(code(request("a", n)), ReasonCode::NotAuthorized);
        }
        assert_eq!(
            code(request("a", 5)),
            ReasonCode::ConnectionRateExceeded,
            "by its user name: {in_user_name}"
        );
        assert_eq!(code(request("b", 0)), ReasonCode::NotAuthorized);
    }
}

#[test]
fn a_token_in_place_of_a_user_name_is_not_kept_to_be_logged() {
    let service = service();
    let name = |user: &str| {
        service
            .open(&request(user, "x"), None)
            .expect("room")
            .subject
            .user_name
    };
    assert_eq!(name("ann").as_deref(), Some("ann"));
    assert_eq!(name("eyJhbGciOiJIUzI1NiJ9.e30.AAAA"), None);
}
