//! Cargo joins our features of rustls with those of a program that embeds the broker. rustls picks
//! a default provider only if exactly one is turned on, so a change here can make that program
//! panic.

use std::process::Command;

#[test]
fn rustls_has_the_features_of_the_last_release() {
    let output = Command::new(env!("CARGO"))
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["tree", "--offline", "--locked", "--package=troupemq"])
        .args(["--edges=normal", "--invert=rustls", "--depth=0"])
        .arg("--format={f}")
        .output()
        .unwrap();
    assert_eq!(
        String::from_utf8_lossy(&output.stdout).trim(),
        "aws-lc-rs,aws_lc_rs,log,logging,std,tls12",
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
