//! Script texts that commands name by a number. They need the feature level `BATCHED_REQUESTS`.

use bytes::Bytes;

/// A text that later commands on this link name by its number. It has no answer.
#[derive(Clone, PartialEq, ::prost::Message)]
pub struct ScriptText {
    /// One above the previous number, or 0 to replace all earlier texts.
    #[prost(uint32, tag = "1")]
    pub number: u32,
    /// The script, or the library of a function.
    #[prost(bytes = "bytes", tag = "2")]
    pub text: Bytes,
}

/// A word of a command that stands for a [`ScriptText`].
#[derive(Clone, Copy, PartialEq, ::prost::Message)]
pub struct ScriptPlace {
    /// The index of the word, which is sent empty.
    #[prost(uint32, tag = "1")]
    pub word: u32,
    /// The number of the text.
    #[prost(uint32, tag = "2")]
    pub number: u32,
}
