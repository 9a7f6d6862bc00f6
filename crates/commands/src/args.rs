//! Reading the arguments of a command, with Redis' rules for numbers and its error texts.

use bytes::Bytes;

use crate::Refusal;
use crate::number::{integer, parse_double};

/// Redis' error for an unknown, misplaced or incomplete option.
pub const SYNTAX_ERROR: &str = "ERR syntax error";
/// Redis' error for an argument or a value that is not a 64-bit integer.
pub const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(crate) const NOT_A_FLOAT: &str = "ERR value is not a valid float";
pub(crate) const NOT_NEGATABLE: &str =
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
pub(crate) const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";

/// The arguments of a command. Index 0 is its name.
#[expect(clippy::len_without_is_empty, reason = "a command has a name")]
pub trait Args {
    /// The number of arguments, including the name.
    fn len(&self) -> usize;

    /// The argument at `index`; empty if there is none.
    fn arg(&self, index: usize) -> &[u8];

    /// Whether the argument is this option, ignoring case.
    fn is(&self, index: usize, option: &str) -> bool {
        self.arg(index).eq_ignore_ascii_case(option.as_bytes())
    }

    /// The value of the option that the argument names, ignoring case.
    fn choice<T: Copy>(&self, index: usize, options: &[(&str, T)]) -> Option<T> {
        let named = options.iter().find(|(name, _)| self.is(index, name));
        named.map(|(_, value)| *value)
    }

    /// The argument as an integer.
    ///
    /// # Errors
    /// It is not one.
    fn integer(&self, index: usize) -> Result<i64, Refusal> {
        integer(self.arg(index)).ok_or(NOT_AN_INTEGER.into())
    }

    /// The argument as a floating-point number.
    ///
    /// # Errors
    /// It is not one.
    fn float(&self, index: usize) -> Result<f64, Refusal> {
        parse_double(self.arg(index)).ok_or(NOT_A_FLOAT.into())
    }

    /// The command's name in lower case, as error texts have it.
    fn name(&self) -> String {
        String::from_utf8_lossy(self.arg(0)).to_lowercase()
    }

    /// The error for a wrong number of arguments.
    fn wrong_number(&self) -> Refusal {
        wrong_number(&self.name())
    }
}

impl Args for [Bytes] {
    fn len(&self) -> usize {
        <[Bytes]>::len(self)
    }

    fn arg(&self, index: usize) -> &[u8] {
        self.get(index).map_or(&[], |word| word)
    }
}

/// The error for a wrong number of arguments to the command or subcommand with this name.
pub fn wrong_number(name: &str) -> Refusal {
    let name = name.to_lowercase();
    format!("ERR wrong number of arguments for '{name}' command").into()
}
