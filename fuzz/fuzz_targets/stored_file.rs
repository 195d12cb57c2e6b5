#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| troupemq::fuzzing::stored_file(data));
