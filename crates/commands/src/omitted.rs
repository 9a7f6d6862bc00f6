//! The families of Redis' data commands that are left out on purpose.

/// The prefixes of the commands of modules, each with what they are for.
const MODULES: [(&str, &str); 9] = [
    ("FT.", "this search command"),
    ("JSON.", "this JSON command"),
    ("TS.", "time series"),
    ("BF.", "Bloom filters"),
    ("CF.", "cuckoo filters"),
    ("CMS.", "count-min sketches"),
    ("TOPK.", "top-k sketches"),
    ("TDIGEST.", "t-digests"),
    ("GRAPH.", "graphs"),
];

const VECTOR_SETS: &str = "VADD VCARD VDIM VEMB VGETATTR VINFO VISMEMBER VLINKS VRANDMEMBER VRANGE \
    VREM VSETATTR VSIM";

const ARRAYS: &str = "ARCOUNT ARDEL ARDELRANGE ARGET ARGETRANGE ARGREP ARINFO ARINSERT ARLASTITEMS \
    ARLEN ARMGET ARMSET ARNEXT AROP ARRING ARSCAN ARSEEK ARSET";

/// The error for a command of such a family. It begins like that for any unknown command, because
/// libraries detect a missing module by these words.
pub fn omitted(name: &str) -> Option<String> {
    if crate::find(name.as_bytes()).is_some() {
        return None;
    }
    let upper = name.to_ascii_uppercase();
    let is_among = |names: &str| names.split(' ').any(|known| known == upper);
    let mut modules = MODULES.into_iter();
    let family = match modules.find(|(prefix, _)| upper.trim_start_matches('_').starts_with(prefix))
    {
        Some((_, family)) => family,
        None if is_among(VECTOR_SETS) => "vector sets",
        None if is_among(ARRAYS) => "arrays",
        None => return None,
    };
    Some(format!(
        "ERR unknown command '{name}', because MyDataStore does not support {family}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_error_names_the_family_and_no_served_command_has_one() {
        let expected = "ERR unknown command 'ft.alter', because MyDataStore does not support this \
                        search command";
        assert_eq!(omitted("ft.alter").as_deref(), Some(expected));
        assert!(omitted("vsim").is_some_and(|why| why.ends_with("vector sets")));
        assert!(omitted("ARSET").is_some_and(|why| why.ends_with("arrays")));
        assert!(crate::all().iter().all(|it| omitted(it.name).is_none()));
    }
}
