//! Tests of http_auth.
