//! Tests of the image, of `compose.yaml`, and of containers that imitate the pods of a StatefulSet.
//! Each pod has a stable host name, its own volume, a new address after every start, and
//! kubelet-style probes. These tests cover what `real_kubernetes` does not: SIGKILL of all pods, a
//! network partition and slow DNS.
//!
//! `engine` runs a private Docker engine for the duration of the tests. If it cannot start, the
//! tests are skipped, with the reason.

mod compose;
mod cut;
mod engine;
mod first_pod;
mod image;
mod killed;
mod names;
mod pods;
mod sleepers;
