//! What the targets for files share.

use std::io::BufReader;

use mds_transfer::{Error, Importer, Rules, file};

/// Checks a file as `import --check` does. It must be accepted, or be called bad input.
pub fn check_file(bytes: &[u8]) {
    // A small buffer splits lengths and strings between reads.
    let mut input = BufReader::with_capacity(61, bytes);
    let outcome = file::read(&mut input, true, &mut Importer::new(Rules::default(), None));
    assert!(matches!(outcome, Ok(()) | Err(Error::Input(_))), "{outcome:?}");
}
