//! A cluster of real processes for tests: the lab that runs it, clients and writers that check it.

pub(crate) mod lab;
pub(crate) mod load;
pub(crate) mod timing;
