//! Ordinary clients against default settings.
