//! The texts that a Lua state keeps compiled, and the libraries that stay loaded in it.
//!
//! A call of a function may be discarded and repeated, on any thread of any node. So it must find
//! its library as that was when it had just been run. Lua [reports](super::patches) a write to a
//! table or a variable that a library has created while it was loaded.
//!
//! **Invariant**: a library stays loaded only until one of its calls has made such a write. From
//! then on, each call runs it again.

use std::collections::HashMap;

use bytes::Bytes;
use mlua::RegistryKey;
use xxhash_rust::xxh3::xxh3_64;

/// The texts of a state, at most. Beyond that, all are compiled again.
const COMPILED_BYTES_MAX: usize = 2 * super::SCRIPT_BYTES_MAX;

/// What each of them counts for besides its length.
const OVERHEAD_BYTES: usize = 512;

/// A text of this length is recognized by its address, which is faster than its hash.
const LONG_BYTES_MIN: usize = 16 * 1024;

/// Whether a library is loaded.
pub(super) enum Loaded {
    NotYet,
    /// Its globals and its functions.
    Kept(RegistryKey),
    /// Its functions change its variables.
    ForEachCall,
}

/// A compiled text. A `Function` would take a slot of mlua's small reference stack.
pub(super) struct Compiled {
    text: Bytes,
    pub(super) function: RegistryKey,
    pub(super) loaded: Loaded,
}

/// What errors call a text, and its hash.
pub(super) type TextId = (&'static str, u64);

/// See the module.
#[derive(Default)]
pub(super) struct CompiledTexts {
    texts: HashMap<TextId, Compiled>,
    pub(super) bytes: usize,
    /// The latest long text. Holding it keeps its address from being used again.
    latest: Option<(Bytes, TextId)>,
}

impl CompiledTexts {
    /// The ID of a text, and whether it is compiled.
    pub(super) fn find(&mut self, text: &Bytes, chunk: &'static str) -> (TextId, bool) {
        if let Some((latest, id)) = &self.latest
            && std::ptr::eq(&latest[..], &text[..])
            && id.0 == chunk
        {
            return (*id, true);
        }
        let id = (chunk, xxh3_64(text));
        let is_compiled = self.texts.get(&id).is_some_and(|known| known.text == *text);
        if is_compiled && text.len() >= LONG_BYTES_MIN {
            self.latest = Some((text.clone(), id));
        }
        (id, is_compiled)
    }

    pub(super) fn get_mut(&mut self, id: TextId) -> Option<&mut Compiled> {
        self.texts.get_mut(&id)
    }

    /// Keeps a compiled text. It may drop all others.
    pub(super) fn insert(&mut self, id: TextId, text: &[u8], function: RegistryKey) {
        if self.bytes > COMPILED_BYTES_MAX {
            *self = CompiledTexts::default();
        }
        self.latest = None;
        self.bytes += text.len() + OVERHEAD_BYTES;
        let compiled = Compiled {
            text: Bytes::copy_from_slice(text),
            function,
            loaded: Loaded::NotYet,
        };
        self.texts.insert(id, compiled);
    }
}
