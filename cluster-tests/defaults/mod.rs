//! Ordinary clients against default settings.

mod acknowledgements;
mod bursts;
mod logins;
mod refusals;
mod startup;
mod will_order;
