//! Edits Rust source as text. It relies on the layout of rustfmt, which CI enforces.

use std::ops::Range;

/// The message with which a blank function panics, after its name.
pub const NOT_WRITTEN: &str = "is not written yet";

const PLANTED: &str = "planted!(";

/// Where a function is, in lines from 0.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Function {
    /// The line with `fn`.
    pub line: usize,
    /// The lines between its braces.
    pub body: Range<usize>,
}

/// Finds a function outside of the file's tests.
///
/// # Errors
/// Unless exactly one function with a body has this name.
pub fn function(source: &str, name: &str) -> Result<Function, String> {
    let lines = source.lines().take_while(|line| *line != "mod tests {");
    let lines: Vec<&str> = lines.collect();
    let heads = [format!("fn {name}("), format!("fn {name}<")];
    let defines = |line: &usize| {
        let text = lines[*line].trim_start();
        !text.starts_with("//") && heads.iter().any(|head| text.contains(head))
    };
    let found: Vec<usize> = (0..lines.len()).filter(defines).collect();
    let [line] = found[..] else {
        return Err(format!("{} functions are named `{name}`", found.len()));
    };
    let closing = format!("{}}}", indentation(lines[line]));
    let open = (line..lines.len()).find(|at| lines[*at].ends_with(['{', '}', ';']));
    let open = open.filter(|at| lines[*at].ends_with('{'));
    let body = open.and_then(|open| {
        let close = (open..lines.len()).find(|at| lines[*at] == closing)?;
        Some(open + 1..close)
    });
    let body = body.ok_or_else(|| format!("`{name}` has no body"))?;
    Ok(Function { line, body })
}

/// Replaces the body of a function with `todo!`.
///
/// # Errors
/// As [`function`].
pub fn blank(source: &str, name: &str) -> Result<String, String> {
    let Function { line, body } = function(source, name)?;
    let mut lines: Vec<&str> = source.lines().collect();
    let indentation = indentation(lines[line]);
    let todo = format!("{indentation}    todo!(\"`{name}` {NOT_WRITTEN}\")");
    lines.splice(body, [&todo[..]]);
    Ok(lines.join("\n") + "\n")
}

/// Expands every `planted!` into the code that runs while only this bug is on, or none is.
///
/// # Errors
/// If the parentheses of one are not balanced.
pub fn expand_planted(source: &str, bug: Option<&str>) -> Result<String, String> {
    let mut source = source.to_owned();
    while let Some(start) = source.rfind(PLANTED) {
        let (before, rest) = (&source[..start], &source[start + PLANTED.len()..]);
        let close = unnested(rest).find(|at| rest[*at..].starts_with(')'));
        let close = close.ok_or("a `planted!` has no closing parenthesis")?;
        let (arguments, after) = (rest[..close].trim(), &rest[close + 1..]);
        source = match arguments.split_once(" =>") {
            None => expand_condition(before, bug == Some(arguments), after),
            Some((name, code)) => expand_code(before, bug == Some(name), code.trim(), after),
        };
    }
    let lines: Vec<&str> = source.lines().filter(|it| !is_left_over(it)).collect();
    Ok(lines.join("\n") + "\n")
}

/// `planted!(Bug)`. An operand that has no effect is removed.
fn expand_condition(before: &str, is_on: bool, after: &str) -> String {
    let head = before.trim_end();
    if is_on {
        return match before.strip_suffix('!') {
            Some(before) => format!("{before}false{after}"),
            None => format!("{before}true{after}"),
        };
    }
    if let Some(head) = head.strip_suffix("&& !").or(head.strip_suffix("||")) {
        return format!("{}{after}", head.trim_end());
    }
    match after.trim_start().strip_prefix("|| ") {
        Some(after) => format!("{before}{after}"),
        None => format!("{before}false{after}"),
    }
}

/// `planted!(Bug => wrong, else right)` or `planted!(Bug => statement)`.
fn expand_code(before: &str, is_on: bool, code: &str, after: &str) -> String {
    let alternatives = unnested(code).find_map(|at| {
        let right = code[at..].strip_prefix(',')?.trim_start();
        Some((&code[..at], right.strip_prefix("else ")?))
    });
    if let Some((wrong, right)) = alternatives {
        return format!("{before}{}{after}", if is_on { wrong } else { right });
    }
    let Some(next) = after.strip_prefix(';') else {
        return format!("{before}{}{after}", if is_on { code } else { "()" });
    };
    let block = code.strip_prefix('{').and_then(|it| it.strip_suffix('}'));
    if let Some(statements) = block.filter(|_| is_on) {
        let statements = statements.trim().replace("\n    ", "\n");
        return format!("{before}{statements}{next}");
    }
    match is_on {
        true if code.ends_with('}') => format!("{before}{code}{next}"),
        true => format!("{before}{code}{after}"),
        false => format!("{}{next}", before.trim_end()),
    }
}

/// The offsets of the characters that are inside of no brackets which open in the text.
fn unnested(text: &str) -> impl Iterator<Item = usize> {
    let mut depth = 0;
    text.char_indices().filter_map(move |(at, symbol)| {
        let is_outside = depth == 0;
        depth += i32::from("([{".contains(symbol)) - i32::from(")]}".contains(symbol));
        is_outside.then_some(at)
    })
}

/// Whether an expanded line does nothing: `let x = x;`, an arm that never matches, or the import.
fn is_left_over(line: &str) -> bool {
    let line = line.trim();
    let binding = line.strip_prefix("let ");
    let sides = binding.and_then(|it| it.strip_suffix(';')?.split_once(" = "));
    sides.is_some_and(|(name, value)| name == value)
        || line.starts_with("_ if false =>") && line.ends_with(',')
        || ["use mds_types::planted;", "use crate::planted;"].contains(&line)
}

fn indentation(line: &str) -> &str {
    &line[..line.len() - line.trim_start().len()]
}

#[cfg(test)]
mod tests {
    use super::*;

    const SOURCE: &str = "\
impl Clock {
    /// Unlike fn now(), it waits.
    pub fn now(
        &self,
    ) -> u64 {
        if self.is_late {
            return 0;
        }
        1
    }

    fn now_or_never() {}
    fn twice() {}
    fn twice() {}
}
mod tests {
    fn now() {}
}
";

    #[test]
    fn only_the_body_is_blanked() {
        let body = "if self.is_late {\n            return 0;\n        }\n        1";
        let expected = SOURCE.replace(body, "todo!(\"`now` is not written yet\")");
        assert_eq!(blank(SOURCE, "now"), Ok(expected));
    }

    #[test]
    fn a_name_has_to_mean_one_function() {
        for (name, why) in [
            ("renamed", "0 functions are named `renamed`"),
            ("twice", "2 functions are named `twice`"),
            ("now_or_never", "`now_or_never` has no body"),
        ] {
            assert_eq!(blank(SOURCE, name), Err(why.to_owned()));
        }
    }

    #[test]
    fn planted_bugs_become_ordinary_code() {
        for (source, correct, wrong) in [
            ("a\n  && !planted!(Bug);", "a;", "a\n  && false;"),
            ("a || planted!(Bug)", "a", "a || true"),
            ("(planted!(Bug)\n  || a)", "(a)", "(true\n  || a)"),
            ("f(planted!(Bug))", "f(false)", "f(true)"),
            ("planted!(\n Bug => f(1, 2),\n else 3\n)", "3", "f(1, 2)"),
            (
                "a;\n  planted!(Bug => b());\n  c",
                "a;\n  c",
                "a;\n  b();\n  c",
            ),
            ("a;\nplanted!(Bug => if b { c });", "a;", "a;\nif b { c }"),
            (
                "a;\nlet n = planted!(Bug => 1, else n);",
                "a;",
                "a;\nlet n = 1;",
            ),
            (
                "a;\nplanted!(Bug => {\n    b;\n    c;\n});",
                "a;",
                "a;\nb;\nc;",
            ),
            ("a,\n_ if planted!(Bug) => b,", "a,", "a,\n_ if true => b,"),
            ("a || planted!(Other)", "a", "a"),
        ] {
            let expanded = [None, Some("Bug")].map(|bug| expand_planted(source, bug).unwrap());
            assert_eq!(expanded, [correct, wrong].map(|it| format!("{it}\n")));
        }
        assert!(expand_planted("planted!(Bug => f()", None).is_err());
    }
}
