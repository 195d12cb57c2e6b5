//! Creates, lists and deletes channels.
