//! The options `INDENT`, `NEWLINE` and `SPACE` of `JSON.GET`.

use bytes::Bytes;

use crate::Refusal;
use crate::work::Work;

#[derive(Default)]
pub(super) struct Format {
    pub(super) indent: Bytes,
    pub(super) newline: Bytes,
    pub(super) space: Bytes,
}

impl Format {
    /// Inserts the white space into a JSON text that has none.
    pub(super) fn apply(&self, text: Bytes, work: &Work) -> Result<Bytes, Refusal> {
        if self.indent.is_empty() && self.newline.is_empty() && self.space.is_empty() {
            return Ok(text);
        }
        work.allow(super::WORK_PER_BYTE * text.len());
        let break_line = |out: &mut Vec<u8>, depth: usize| -> Result<(), Refusal> {
            work.spend(self.newline.len() + depth * self.indent.len() + self.space.len())?;
            out.extend_from_slice(&self.newline);
            out.extend(self.indent.repeat(depth));
            Ok(())
        };
        let mut out = Vec::with_capacity(text.len());
        let mut depth = 0_usize;
        let mut is_in_string = false;
        let mut bytes = text.iter().copied().peekable();
        while let Some(byte) = bytes.next() {
            if !is_in_string && b"]}".contains(&byte) {
                depth = depth.saturating_sub(1);
                break_line(&mut out, depth)?;
            }
            out.push(byte);
            match byte {
                b'"' => is_in_string = !is_in_string,
                b'\\' => out.extend(bytes.next()),
                _ if is_in_string => {}
                b'[' | b'{' => match bytes.next_if(|next| b"]}".contains(next)) {
                    Some(closing) => out.push(closing),
                    None => {
                        depth += 1;
                        break_line(&mut out, depth)?;
                    }
                },
                b',' => break_line(&mut out, depth)?,
                b':' => out.extend_from_slice(&self.space),
                _ => {}
            }
        }
        Ok(out.into())
    }
}
