//! The hashes come from Python's `hashlib` and `crypt`, and from the test suite of Argon2's
//! reference implementation.

use super::*;

fn parse(text: &str) -> Option<Hash> {
    Hash::parse(
        text,
        b"pepper",
        Pbkdf2 {
            algorithm: pbkdf2::PBKDF2_HMAC_SHA256,
            iterations: NonZeroU32::new(10).unwrap(),
        },
    )
}

#[test]
fn each_format_fits_its_password_only() {
    let of_secret = [
        "$2b$04$qhwh.hv4rHmguDKtsNKTNuD.B.G17AY0Ozr/F98pEqztbG4412qHi",
        "37ed63206cdbaf3f6675549dadf40ba61f411d59ec57ec7c12e439a317d5d39b",
        "744A9101F7182A6AE0D978121FF74E33CAC8D2832579C0637C1C37E9BBB6C065",
        "203068ab1f9e7bc94f14ba33a2be98c14c6479f0fdd5d353e222ef6c10f66127180eea1b549da697aa01aa3da45b1c45",
        "0ced1527c7c249d779fb3b6e3d054f3241951b077cfb42988b674c11ca4b038fa0a0459c26caa2507c23401da272fc0b20e3fbccfab87d3d31f27ced1d706437",
        "2df52bfed46225bb1f3b7efc417a75efc553e1131e7685dda9efc75ad763a89d",
        "$pbkdf2-sha256$20$cGVwcGVy$LxFlNgjiUC7sA70ZV45ikhcb//D.ARNqjzhh7wiq/HI",
        "$pbkdf2-sha512$i=20,l=32$cGVwcGVy$zm2CPUExMGuyKdfNvZWkppsJgTLP1ukFK+UFaeAOYZs",
        "pbkdf2_sha256$20$pepper$LxFlNgjiUC7sA70ZV45ikhcb//D+ARNqjzhh7wiq/HI=",
        "PBKDF2$sha512$20$cGVwcGVy$zm2CPUExMGuyKdfNvZWkppsJgTLP1ukFK+UFaeAOYZs=",
        "PBKDF2$sha256$20$pepper$LxFlNgjiUC7sA70ZV45ikhcb//D+ARNqjzhh7wiq/HI=",
        "cGVwcGVy:20:zm2CPUExMGuyKdfNvZWkppsJgTLP1ukFK+UFaeAOYZvk9E4tepelebx/sInwc1PuIWObACIitpKSWsCWJ8gdNg==",
    ];
    let argon2 = [
        "$argon2id$v=19$m=256,t=2,p=1$c29tZXNhbHQ$nf65EOgLrQMR/uIPnA4rEsF5h7TKyQwu9U1bMCHGi/4",
        "$argon2i$v=19$m=256,t=2,p=1$c29tZXNhbHQ$iekCn0Y3spW+sCcFanM2xBT63UP2sghkUoHLIUpWRS8",
    ];
    for (text, password) in of_secret
        .map(|text| (text, "secret"))
        .into_iter()
        .chain(argon2.map(|text| (text, "password")))
    {
        let hash = parse(text).unwrap_or_else(|| panic!("{text}"));
        assert_eq!(
            [password, "Secret", "", text].map(|given| hash.verify(given.as_bytes())),
            [true, false, false, false],
            "{text}"
        );
    }
}

#[test]
fn weak_short_and_costly_hashes_are_unknown() {
    for text in [
        "",
        "secret",
        "5ebe2294ecd0e0f08eab7690d2a6ee69",
        "e5e9fa1ba31ecd1ae84f75caaa474f3a663f05f4",
        "$2b$31$qhwh.hv4rHmguDKtsNKTNuD.B.G17AY0Ozr/F98pEqztbG4412qHi",
        "$pbkdf2-sha256$20$cGVwcGVy$YQ",
        "$pbkdf2-sha256$4000000000$cGVwcGVy$LxFlNgjiUC7sA70ZV45ikhcb//D+ARNqjzhh7wiq/HI",
        "$argon2i$v=19$m=4000000000,t=2,p=1$c29tZXNhbHQ$iekCn0Y3spW+sCcFanM2xBT63UP2sghkUoHLIUpWRS8",
    ] {
        assert!(parse(text).is_none(), "{text}");
    }
}
