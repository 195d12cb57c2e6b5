//! Memory per SSE stream, and the connect rate with HTTP authentication.

fn main() {}
