//! The script texts that have crossed a link, so that each crosses it once.
//!
//! The dialling side numbers the texts, and sends each in a [`ScriptText`] before its first use. A
//! command then carries the number in place of the text. Both sides forget all with the connection.
//!
//! **Invariants**
//!
//! 1. A number reaches the receiver after its text, and before it is given to another text.
//! 2. Each side holds at most [`TEXT_BYTES_MAX`]. A text that does not fit travels in its command.

use bytes::Bytes;
use foldhash::HashMap;

use crate::wire::{Message, ScriptPlace, ScriptText, WireError};

/// The texts of one link, at most.
const TEXT_BYTES_MAX: usize = 2 * 1024 * 1024;

/// What a text counts for besides its length.
const OVERHEAD_BYTES: usize = 256;

/// The words and the script places of the commands in a message.
fn commands_of(
    message: &mut Message,
) -> impl Iterator<Item = (&mut Vec<Bytes>, &mut Vec<ScriptPlace>)> {
    let (forwarded, sequenced) = match message {
        Message::Forward(it) => (Some((&mut it.words, &mut it.scripts)), &mut [][..]),
        Message::Commands(it) => (None, &mut it.commands[..]),
        _ => (None, &mut [][..]),
    };
    let sequenced = sequenced.iter_mut();
    (forwarded.into_iter()).chain(sequenced.map(|it| (&mut it.words, &mut it.scripts)))
}

/// The dialling side. Nothing iterates over the map.
#[derive(Debug, Default)]
pub(super) struct SentScripts {
    numbers: HashMap<Bytes, u32>,
    bytes: usize,
    is_full: bool,
}

impl SentScripts {
    /// Replaces the texts at the script places of a message by their numbers. Returns the texts
    /// that have to be sent before it. `is_drained`: no earlier message can be overtaken by these.
    pub(super) fn shorten(&mut self, message: &mut Message, is_drained: bool) -> Vec<ScriptText> {
        if self.is_full && is_drained {
            *self = SentScripts::default();
        }
        let mut new = Vec::new();
        for (words, places) in commands_of(message) {
            places.retain_mut(|place| {
                let word = &mut words[place.word as usize];
                let Some(number) = self.number_of(word, &mut new) else {
                    return false;
                };
                (place.number, *word) = (number, Bytes::new());
                true
            });
        }
        new
    }

    fn number_of(&mut self, text: &Bytes, new: &mut Vec<ScriptText>) -> Option<u32> {
        if let Some(number) = self.numbers.get(text) {
            return Some(*number);
        }
        if self.bytes + text.len() + OVERHEAD_BYTES > TEXT_BYTES_MAX {
            self.is_full = true;
            return None;
        }
        self.bytes += text.len() + OVERHEAD_BYTES;
        // The copy does not keep a client's input buffer alive.
        let (number, text) = (self.numbers.len() as u32, Bytes::copy_from_slice(text));
        self.numbers.insert(text.clone(), number);
        new.push(ScriptText { number, text });
        Some(number)
    }
}

/// The accepting side.
#[derive(Debug, Default)]
pub(super) struct ReceivedScripts {
    texts: Vec<Bytes>,
    bytes: usize,
}

impl ReceivedScripts {
    /// Keeps a text. Number 0 replaces all earlier ones.
    ///
    /// # Errors
    /// If the number is out of order, or the texts exceed their limit.
    pub(super) fn insert(&mut self, script: &ScriptText) -> Result<(), WireError> {
        if script.number == 0 {
            *self = ReceivedScripts::default();
        }
        self.bytes += script.text.len() + OVERHEAD_BYTES;
        if script.number as usize != self.texts.len() || self.bytes > TEXT_BYTES_MAX {
            return Err(WireError::Script(script.number));
        }
        self.texts.push(Bytes::copy_from_slice(&script.text));
        Ok(())
    }

    /// Puts the texts back into the commands of a message.
    ///
    /// # Errors
    /// If a number or a place is unknown.
    pub(super) fn restore(&self, message: &mut Message) -> Result<(), WireError> {
        for (words, places) in commands_of(message) {
            for ScriptPlace { word, number } in places.drain(..) {
                match (
                    words.get_mut(word as usize),
                    self.texts.get(number as usize),
                ) {
                    (Some(word), Some(text)) => *word = text.clone(),
                    _ => return Err(WireError::Script(number)),
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use mds_types::random::SplitMix64;

    use super::*;
    use crate::wire::{Forward, encoded_len};

    fn forward(text: &Bytes) -> Message {
        Message::Forward(Forward {
            words: vec!["mds.eval".into(), text.clone(), "0".into()],
            scripts: vec![ScriptPlace { word: 1, number: 0 }],
            ..Forward::default()
        })
    }

    fn text_of(message: &Message) -> &Bytes {
        match message {
            Message::Forward(forward) => &forward.words[1],
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_text_crosses_once() {
        let (mut sent, text) = (SentScripts::default(), Bytes::from(vec![b'x'; 10_000]));
        for new_texts in [1, 0] {
            let mut message = forward(&text);
            assert_eq!(sent.shorten(&mut message, true).len(), new_texts);
            assert!(encoded_len(&message) < 40);
        }
    }

    #[test]
    fn every_command_gets_its_own_text_although_new_texts_overtake_it() {
        let texts: Vec<Bytes> = (0..40).map(|it| vec![it; 100_000].into()).collect();
        let mut random = SplitMix64::new(1);
        let (mut sent, mut received) = (SentScripts::default(), ReceivedScripts::default());
        let (mut waiting, mut restarts) = (VecDeque::new(), 0);
        for _ in 0..500 {
            let text = &texts[random.below(40) as usize];
            let mut message = forward(text);
            for script in sent.shorten(&mut message, waiting.is_empty()) {
                restarts += usize::from(script.number == 0);
                received.insert(&script).unwrap();
            }
            waiting.push_back((message, text));
            if random.below(4) == 0 {
                for (mut message, text) in waiting.drain(..) {
                    received.restore(&mut message).unwrap();
                    assert_eq!(text_of(&message), text);
                }
            }
        }
        assert!(restarts > 3);
    }

    #[test]
    fn an_unknown_number_is_an_error() {
        let mut received = ReceivedScripts::default();
        let restored = received.restore(&mut forward(&Bytes::new()));
        assert_eq!(restored, Err(WireError::Script(0)));
        let (number, text) = (1, Bytes::new());
        let inserted = received.insert(&ScriptText { number, text });
        assert_eq!(inserted, Err(WireError::Script(1)));
    }
}
