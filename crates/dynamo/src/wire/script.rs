//! Script texts that commands name by a number. They need the feature level `BATCHED_REQUESTS`.

use bytes::Bytes;
use mds_exec::Program;
use mds_types::FeatureLevel;

/// A shorter text stays in its command.
const TEXT_BYTES_MIN: usize = 64;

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

impl ScriptPlace {
    /// The places of a program's texts. The link fills in their numbers.
    pub(crate) fn of(program: &Program, level: FeatureLevel) -> Vec<ScriptPlace> {
        if level < FeatureLevel::BATCHED_REQUESTS {
            return Vec::new();
        }
        let mut places = program.text_places();
        places.retain(|word| program.words()[*word].len() >= TEXT_BYTES_MIN);
        let place = |word| ScriptPlace {
            word: word as u32,
            number: 0,
        };
        places.into_iter().map(place).collect()
    }
}
