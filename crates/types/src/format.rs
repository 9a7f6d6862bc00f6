//! What is said of bytes whose format a later version has numbered.
//!
//! Each kind of file begins with a mark of its own and then the number of its format, and so does
//! each record. A change that this version could not read takes the next number. Whoever meets a
//! number above those it knows has whole data in front of it: it says so in these words, changes
//! nothing, and never advises to begin anew.

/// Whether a number above those that are known is one of them in which a bit has changed: then the
/// file's checksum is right again with the `known` number in its place, which `is_sound_with` finds
/// out. Only then is it damage.
pub fn is_rotten(found: u16, known: u16, is_sound_with: impl FnOnce() -> bool) -> bool {
    (found ^ known).is_power_of_two() && is_sound_with()
}

/// The end of the sentence, for people: what it is that they have, and what to do.
pub const NEWER: &str = "written by a newer version: upgrade to that version";
