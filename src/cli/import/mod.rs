//! `troupemq config import`.
