//! The crate's only source of randomness, so that the simulator can seed it.

use rand::RngExt;
use rand::distr::{Distribution, StandardUniform};

/// A hasher for maps whose iteration order is observable. It is random, but fixed in a simulated
/// node.
pub fn hasher() -> ahash::RandomState {
    #[cfg(feature = "sim")]
    if super::simulated::is_on() {
        return ahash::RandomState::with_seeds(1, 2, 3, 4);
    }
    ahash::RandomState::new()
}

/// Returns a random value.
pub fn random<T>() -> T
where
    StandardUniform: Distribution<T>,
{
    #[cfg(feature = "sim")]
    if let Some(drawn) = super::simulated::with_rng(|rng| rng.random()) {
        return drawn;
    }
    rand::rng().random()
}
