//! Authentication by HTTP, and JSON Web Key Sets by URL.
