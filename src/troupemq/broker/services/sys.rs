//! Starts the `$SYS` topics.

use crate::service::ServiceContext;
use crate::sys_topics::{self, SysTopicsSettings};

pub(super) fn start(context: &ServiceContext) {
    if let Some(settings) = context.config().section::<SysTopicsSettings>() {
        sys_topics::start(context, *settings);
    }
}
