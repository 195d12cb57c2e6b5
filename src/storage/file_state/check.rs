//! Reads every state record to find damage.

use super::FileStates;
use super::view::{Detail, View};
use crate::interface::error::StorageError;

impl FileStates {
    /// Reads all records of a group, reports each damaged record or run, and returns the number of
    /// readable records. Stops early if the engine cannot continue.
    pub(crate) fn check(&self, group: u16, found: &mut dyn FnMut(StorageError)) -> u64 {
        let mut records = 0;
        let mut count = |_: &[u8], _: &[u8]| {
            records += 1;
            Ok(true)
        };
        let mut report = |error| {
            found(error);
            Ok(())
        };
        if let Err(error) = View::current(&self.shared, group).and_then(|view| view.load(Detail::Value, &mut count, &mut report))
        {
            found(error);
        }
        records
    }
}
