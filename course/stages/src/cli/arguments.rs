//! Takes a command's words apart. A library for this would double a student's first build.

use std::num::NonZeroUsize;

/// The words that have not been taken yet. Take the options first, and the operand last.
pub(super) struct Arguments {
    words: Vec<String>,
}

impl Arguments {
    /// Accepts both `--name value` and `--name=value`.
    pub(super) fn new(given: &[String]) -> Arguments {
        let mut words = Vec::new();
        for word in given {
            match word.split_once('=') {
                Some((name, value)) if name.starts_with("--") => {
                    words.extend([name.to_owned(), value.to_owned()]);
                }
                _ => words.push(word.clone()),
            }
        }
        Arguments { words }
    }

    pub(super) fn flag(&mut self, name: &str) -> bool {
        let count = self.words.len();
        self.words.retain(|word| word != name);
        self.words.len() < count
    }

    /// The values of an option that may be repeated.
    pub(super) fn values(&mut self, name: &str) -> Result<Vec<String>, String> {
        let mut values = Vec::new();
        while let Some(place) = self.words.iter().position(|word| word == name) {
            self.words.remove(place);
            if self
                .words
                .get(place)
                .is_none_or(|word| word.starts_with("--"))
            {
                return Err(format!("{name} needs a value"));
            }
            values.push(self.words.remove(place));
        }
        Ok(values)
    }

    pub(super) fn value(&mut self, name: &str) -> Result<Option<String>, String> {
        let mut values = self.values(name)?;
        if values.len() > 1 {
            return Err(format!("{name} is given twice"));
        }
        Ok(values.pop())
    }

    pub(super) fn count(&mut self, name: &str) -> Result<Option<usize>, String> {
        let Some(text) = self.value(name)? else {
            return Ok(None);
        };
        match text.parse::<NonZeroUsize>() {
            Ok(count) => Ok(Some(count.get())),
            Err(_) => Err(format!("{name} needs a number above 0, not `{text}`")),
        }
    }

    /// A count that fits 32 bits, so that sums of such numbers are exact in JSON.
    pub(super) fn number(&mut self, name: &str) -> Result<Option<u32>, String> {
        let number = self.count(name)?.map(u32::try_from).transpose();
        number.map_err(|_| format!("{name} is at most {}", u32::MAX))
    }

    /// The one word that is left, if any.
    pub(super) fn operand(mut self) -> Result<Option<String>, String> {
        let option = self.words.iter().find(|word| word.starts_with("--"));
        match option.or(self.words.get(1)) {
            Some(word) => Err(format!("unexpected `{word}`: see --help")),
            None => Ok(self.words.pop()),
        }
    }
}
