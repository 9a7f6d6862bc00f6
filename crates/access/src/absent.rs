//! The commands and categories of Redis 8 that do not exist here, and that are not in the catalog.
//!
//! A rule can name them, so that users written for Redis are accepted. It allows and forbids
//! nothing. It is stored all the same, so it takes effect if a later version has the command.

/// Arrays, vector sets, and administration.
const COMMANDS: &str = "arcount ardel ardelrange arget argetrange argrep arinfo arinsert \
    arlastitems arlen armget armset arnext arop arring arscan arseek arset \
    vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    cluster|migration cluster|slot-stats cluster|syncslots trimslots \
    hotkeys hotkeys|get hotkeys|help hotkeys|reset hotkeys|start hotkeys|stop";

/// What stands before the dot in the commands of the modules that come with Redis 8.
const MODULES: &str = "bf cf cms ft _ft json search tdigest timeseries topk ts";

const CATEGORIES: &str = "array bloom cms cuckoo tdigest timeseries topk";

/// Whether a rule without its sign, in lower case, names one of them.
pub(crate) fn is_absent(name: &str) -> bool {
    let is_in = |list: &str, name: &str| list.split(' ').any(|listed| listed == name);
    if let Some(category) = name.strip_prefix('@') {
        return is_in(CATEGORIES, category);
    }
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || b"_-|".contains(&byte);
    match name.split_once('.') {
        Some((module, command)) => {
            let (whole, _) = name.split_once('|').unwrap_or((name, ""));
            let served = mds_commands::find(whole.as_bytes());
            served.is_none()
                && is_in(MODULES, module)
                && !command.is_empty()
                && command.bytes().all(is_of_name)
        }
        None => is_in(COMMANDS, name),
    }
}

#[cfg(test)]
mod tests {
    use mds_commands::Categories;

    use super::*;
    use crate::catalog;

    /// A rule that names an existing command must never be without effect.
    #[test]
    fn nothing_that_exists_is_absent() {
        for entry in catalog::all() {
            assert!(!is_absent(&entry.name.to_lowercase()), "{}", entry.name);
        }
        for category in CATEGORIES.split(' ') {
            assert_eq!(Categories::named(category), None);
        }
    }
}
