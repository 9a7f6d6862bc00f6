//! The switch for planted bugs. The crate `mds-mutations` lists and describes them.
//!
//! Without the feature `mutations`, [`is_on`] is a constant false and nothing of them is compiled.
//! Only dev-dependencies enable the feature, so `cargo test` has it and `cargo build` does not.
//! With it, one bug at a time can be switched on, for one thread.
//!
//! A bug is only a name here, so that a new one does not rebuild all that depends on this crate.

/// Whether this build has the planted bugs.
pub const ARE_PLANTED: bool = cfg!(feature = "mutations");

thread_local! {
    static ON: std::cell::Cell<Option<&'static str>> = const { std::cell::Cell::new(None) };
}

/// Whether the bug of this name is switched on.
#[inline(always)]
pub fn is_on(name: &str) -> bool {
    ARE_PLANTED && matches!(ON.get(), Some(on) if on == name)
}

/// A place where a bug is planted. Reading the code, skip it: in a server it does nothing.
///
/// ```
/// use mds_types::planted;
///
/// // A value: the wrong one while the bug is switched on, else the right one.
/// let needed = planted!(WriteQuorumShort => 1, else 2);
/// // A condition that the bug overrules, with `&& !` or with `||`.
/// let is_met = needed == 2 && !planted!(UnionQuorum);
/// // An act that only the bug does.
/// planted!(HintCounts => panic!("a hint is no acknowledgement"));
/// assert!(is_met);
/// ```
///
/// What is not chosen is not evaluated, and without the feature `mutations` not even compiled in.
#[macro_export]
macro_rules! planted {
    ($bug:ident) => {
        $crate::mutation::is_on(stringify!($bug))
    };
    ($bug:ident => $wrong:expr, else $right:expr) => {
        if $crate::planted!($bug) {
            $wrong
        } else {
            $right
        }
    };
    ($bug:ident => $act:expr) => {
        if $crate::planted!($bug) {
            $act;
        }
    };
}

/// Switches one bug on, for this thread, or all off. It has no effect unless [`ARE_PLANTED`].
pub fn switch(name: Option<&'static str>) {
    ON.set(name);
}
