//! Refuses other systems than Linux, and links jemalloc's settings into the binaries.
//!
//! jemalloc reads its options from the global `malloc_conf`. Exporting that symbol from Rust needs
//! `unsafe`, and the build variable `JEMALLOC_SYS_WITH_MALLOC_CONF` does not reach `cargo install`,
//! so a one-line C file defines it. `_RJEM_MALLOC_CONF` in the environment still overrides each
//! option.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

const OPTIONS: &[&str] = &[
    // Return freed memory to the system within half a second, even when the process is idle.
    "background_thread:true",
    "dirty_decay_ms:500",
    "muzzy_decay_ms:0",
    // Keep thread caches small: a broker has a dozen threads that allocate in turn.
    "tcache_max:4096",
    // These size classes would cache more than 64 objects each.
    "tcache_ncached_max:1-224:64|320-448:64",
    // One remaining connection would pin a whole 2 MiB huge page.
    "thp:never",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed=src/troupemq/build.rs");
    println!("cargo::rustc-check-cfg=cfg(troupemq_system_allocator)");
    if env::var("CARGO_CFG_TARGET_OS")? != "linux" {
        println!(
            "cargo::error=TroupeMQ needs Linux. On this system, run it in containers: docker compose up --build"
        );
        return Ok(());
    }
    let source = PathBuf::from(env::var("OUT_DIR")?).join("malloc_conf.c");
    fs::write(
        &source,
        format!(
            "const char *_rjem_malloc_conf = \"{}\";\n",
            OPTIONS.join(",")
        ),
    )?;
    // Linked as an object, not an archive: jemalloc has a weak definition, so the linker would not
    // search an archive for this one.
    for object in cc::Build::new().file(source).try_compile_intermediates()? {
        println!("cargo::rustc-link-arg={}", object.display());
    }
    Ok(())
}
