//! Writes JSON objects, for recordings and verdicts.

use std::fmt::Display;

#[derive(Default)]
pub(super) struct Object {
    fields: Vec<String>,
}

impl Object {
    /// Adds a field whose `Display` output is JSON already, such as a number or a boolean.
    pub(super) fn raw(mut self, name: &str, json: impl Display) -> Object {
        self.fields.push(format!("\"{name}\":{json}"));
        self
    }

    pub(super) fn text(self, name: &str, text: &str) -> Object {
        let mut escaped = String::new();
        for letter in text.chars() {
            if matches!(letter, '"' | '\\' | '\0'..' ') {
                escaped += &format!("\\u{:04x}", u32::from(letter));
            } else {
                escaped.push(letter);
            }
        }
        self.raw(name, format_args!("\"{escaped}\""))
    }

    pub(super) fn list(self, name: &str, items: impl Iterator<Item = Object>) -> Object {
        let items: Vec<String> = items.map(Object::finish).collect();
        self.raw(name, format_args!("[{}]", items.join(",")))
    }

    pub(super) fn finish(self) -> String {
        format!("{{{}}}", self.fields.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_students_text_cannot_break_the_line_or_the_string() {
        let json = Object::default().raw("at", 1.5).text("text", "a\"\\\né");
        assert_eq!(json.finish(), r#"{"at":1.5,"text":"a\u0022\u005c\u000aé"}"#);
    }
}
