//! What a node counts on, with real files.
