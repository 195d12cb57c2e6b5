//! Tests of mongodb.
