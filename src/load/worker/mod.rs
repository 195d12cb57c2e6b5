//! The worker threads, and the tasks that run and pace their clients.

pub(crate) mod control;
pub(crate) mod drive;
pub(crate) mod pace;
pub(crate) mod thread;
pub(crate) mod turns;
pub(crate) mod worker_pool;
