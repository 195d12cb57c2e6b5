//! Public items of `troupemq::auth` at commit 5cd2421.

items! { troupemq: auth }
items! {
    troupemq::auth: Answer Authenticator CertificateNames Chain Computation Exchange FileRbac Jwt Principal Refusal Request
    Verdict bans certificate chain failures file_rbac jwt password principal scram unstable
}
items! { troupemq::auth::bans: BANS_MAX Ban Bans Whom }
items! { troupemq::auth::certificate: ClientCertificate }
items! { troupemq::auth::chain: Chain }
items! { troupemq::auth::failures: ENTRIES_MAX Failures }
items! { troupemq::auth::file_rbac: FileRbac }
items! { troupemq::auth::jwt: Jwt is_token }
items! { troupemq::auth::password: PASSWORD_LEN_MAX hash pretend scram_text scram_verifier verify }
items! { troupemq::auth::principal: Principal }
items! { troupemq::auth::scram: Directory Exchange Mechanism made_up }
items! { troupemq::auth::unstable: Cause Detection ENTRIES_MAX Limits Unstable }

variants! { troupemq::auth::Answer: Decided(_), Challenge { data: _, exchange: _ }, Compute(_), Pass }
trait_items! { troupemq::auth::Authenticator: begin serves user_name_is_secret }
fields! { troupemq::auth::CertificateNames: common_name subject_alternative_name }
associated! { troupemq::auth::Chain: new begin user_name_is_secret }
associated! { troupemq::auth::Exchange: new step }
associated! { troupemq::auth::FileRbac: new replace settings guards principal roles_of role }
associated! { troupemq::auth::Jwt: new replace settings key_names last_word }
associated! {
    troupemq::auth::Principal: anonymous unlimited with_roles new until hiding_the_claimed_name expires_at_ms
    hides_claimed_name user_name may_everything may_publish may_subscribe
}
fields! { troupemq::auth::Refusal: code reason }
associated! { troupemq::auth::Refusal: CREDENTIALS METHOD BUSY TOO_MANY_FAILURES }
fields! { troupemq::auth::Request: client_id user_name password method data listener certificate wall_ms }
variants! { troupemq::auth::Verdict: Accept { principal: _, data: _ }, Refuse(_), Continue { data: _ } }
fields! { troupemq::auth::bans::Ban: since_ms until_ms cause }
associated! { troupemq::auth::bans::Bans: add find remove list is_empty len }
variants! { troupemq::auth::bans::Whom: ClientId(_), Address(_) }
associated! { troupemq::auth::certificate::ClientCertificate: new }
associated! { troupemq::auth::failures::Failures: is_blocked failed succeeded }
trait_items! { troupemq::auth::scram::Directory: verifier admit }
variants! { troupemq::auth::scram::Mechanism: Sha256, Sha512 }
associated! { troupemq::auth::scram::Mechanism: named key_len }
variants! { troupemq::auth::unstable::Cause: Flapping, Fight }
fields! { troupemq::auth::unstable::Detection: cause count addresses }
fields! { troupemq::auth::unstable::Limits: window_ms connects takeovers }
associated! { troupemq::auth::unstable::Unstable: new connected }
