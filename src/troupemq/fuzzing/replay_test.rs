//! Replays every input in `fuzz/corpus` (for coverage) and `fuzz/regressions` (past failures),
//! and a fixed series of mutations of the corpus.

use std::fs;
use std::path::{Path, PathBuf};
use std::{panic, thread};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

/// The mutated inputs of each target.
const MUTATIONS: usize = 100;

/// Runs a target on all its stored inputs, and on mutations of them.
fn replay(name: &str, target: fn(&[u8])) {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz");
    let corpus = inputs(&fuzz.join("corpus").join(name));
    assert!(
        !corpus.is_empty(),
        "the corpus of {name} is missing: fuzz/corpus/{name}"
    );
    let regressions = inputs(&fuzz.join("regressions").join(name));
    println!(
        "{name}: {} inputs of the corpus, {} regressions",
        corpus.len(),
        regressions.len()
    );
    for path in regressions.iter().chain(&corpus) {
        let _named = Named(path);
        target(&fs::read(path).unwrap());
    }
    let mut random = StdRng::seed_from_u64(1);
    for number in 0..MUTATIONS {
        let input = mutated(
            fs::read(&corpus[number * corpus.len() / MUTATIONS]).unwrap(),
            &mut random,
        );
        if panic::catch_unwind(|| target(&input)).is_err() {
            let folder = fuzz.join("artifacts").join(name);
            let path = folder.join(format!("mutation-{number}"));
            fs::create_dir_all(&folder)
                .and_then(|()| fs::write(&path, &input))
                .unwrap();
            panic!("{name} fails with the input {}", path.display());
        }
    }
}

/// Makes one to three changes. Most keep the length, so that length fields stay valid.
fn mutated(mut input: Vec<u8>, random: &mut StdRng) -> Vec<u8> {
    for _ in 0..random.random_range(1..=3_u8) {
        if input.is_empty() {
            break;
        }
        let at = random.random_range(0..input.len());
        match random.random_range(0..8_u8) {
            0 => input.truncate(at),
            1 => _ = input.remove(at),
            2 => input.insert(at, random.random()),
            3 => input[at] = 0,
            4 => input[at] = 0xFF,
            5 => input[at] = input[random.random_range(0..input.len())],
            _ => input[at] ^= 1_u8 << random.random_range(0..8_u8),
        }
    }
    input
}

/// Lists the files of a folder, or none if it does not exist.
fn inputs(folder: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(folder) else {
        return Vec::new();
    };
    let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Prints the input's path if the target panics.
struct Named<'a>(&'a Path);

impl Drop for Named<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("with the input {}", self.0.display());
        }
    }
}

macro_rules! replayed {
    ($($target:ident)*) => {
        $(
            #[test]
            fn $target() {
                replay(stringify!($target), super::$target);
            }
        )*

        const TARGETS: &[&str] = &[$(stringify!($target)),*];
    };
}

replayed! {
    decode_v3_1 decode_v3_1_1 decode_v5 session topic_match config websocket proxy replica peer_frame stored_record reassembly
    capture backup mosquitto user_import credentials http_head bridge_packet kubemq_topic stored_file key_store short_text
}

/// Every cargo-fuzz target must be replayed, and every input folder must have a target.
#[test]
fn all_targets_and_all_inputs_are_replayed() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz");
    let stem = |path: &PathBuf| path.file_stem().unwrap().to_str().unwrap().to_owned();
    let mut replayed: Vec<String> = TARGETS.iter().map(|&name| name.to_owned()).collect();
    replayed.sort();
    let of_cargo_fuzz: Vec<String> = inputs(&fuzz.join("fuzz_targets"))
        .iter()
        .map(stem)
        .collect();
    assert_eq!(of_cargo_fuzz, replayed);
    for kind in ["corpus", "regressions"] {
        for folder in inputs(&fuzz.join(kind)) {
            assert!(replayed.contains(&stem(&folder)), "{}", folder.display());
        }
    }
}
