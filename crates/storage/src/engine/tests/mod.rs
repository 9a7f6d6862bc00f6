//! Tests that all engines share.

mod conformance;
