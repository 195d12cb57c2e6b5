//! The commands `bench`, `lab`, `local`, `init` and `config`.

mod admin_socket;
mod cluster_local;
mod command_line;
mod incident;
mod init;
mod lab;
pub(crate) mod load;
mod standard_streams;
