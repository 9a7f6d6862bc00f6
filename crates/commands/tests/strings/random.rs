//! Random commands, right ones and wrong ones. The same seed makes the same commands.

use std::fmt::Write;

use bytes::Bytes;

use super::redis::Words;

/// A command in each line, and behind it options, of which up to three follow. [`Random::word`]
/// says what stands for a letter behind a `%`.
const SHAPES: &str = "\
SET k %v
SET k %v
SET k %i
SET k %f
SET k %v | EX %m | PX %m | EXAT %m | PXAT %m | NX | XX | GET | KEEPTTL | X
SET k %v | EX %m | PX %m | NX | XX | GET | KEEPTTL
SETNX k %v
SETEX k %m %v
PSETEX k %m %v
GETSET k %v
GETDEL k
GETEX k | EX %m | PX %m | EXAT %m | PXAT %m | PERSIST
GET k
DEL k
STRLEN k
GETRANGE k %n %n
SUBSTR k %n %i
APPEND k %v
SETRANGE k %n %v
SETRANGE k %o %v
INCR k
DECR k
INCRBY k %i
DECRBY k %i
INCRBYFLOAT k %f
INCRBYFLOAT k %v
SETBIT k %o %b
GETBIT k %o
BITCOUNT k
BITCOUNT k %n %n
BITCOUNT k %n %n BIT
BITCOUNT k %n %n byte
BITPOS k %b
BITPOS k %b %n
BITPOS k %b %n %n
BITPOS k %b %n %n BIT
BITPOS k %b %n %n BYTE
BITFIELD k | GET %t %o | SET %t %o %w | SET %t %o %n | INCRBY %t %o %i | OVERFLOW SAT
BITFIELD k | INCRBY %t %o %n | INCRBY i8 #1 %n | SET u4 #3 %n | OVERFLOW FAIL | OVERFLOW wrap
BITFIELD_RO k | GET %t %o | GET u8 %o | SET u8 %o 1
EXPIRE k %m | NX | XX | GT | LT | gt | AB
PEXPIRE k %m | NX | XX | GT | LT | gt | AB
EXPIREAT k %m | NX | XX | GT | LT | gt | AB
PEXPIREAT k %m | NX | XX | GT | LT | gt | AB
PERSIST k
TTL k
PTTL k
EXPIRETIME k
PEXPIRETIME k
PFADD k %v %v
PFCOUNT k";

const INTEGERS: &str = "0,1,-1,10,-7,1000,9223372036854775807,-9223372036854775808,\
                        9223372036854775808,-0,+1,01,1.0,, 1,one";
/// For seconds and milliseconds, from now on or from 1970. None ends while the tests run.
const MOMENTS: &str = "100000,200000,300000,0,-1,-5,4000000000,4000000000000,1000000000,\
                       9223372036854775807,-9223372036854775808,9223372036854775,a";
const TEXTS: &str = ",a,foobar,\0\0\0,\x7f\x01,v w,HYLL";
const TYPES: &str = "u1,u8,u63,u64,i1,i8,i5,i64,i65,u0,i,x8,u31,i17";

/// SplitMix64 by Sebastiano Vigna.
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ mixed >> 31) % bound as u64) as usize
    }

    /// One of the texts between commas.
    pub(super) fn among(&mut self, choices: &'static str) -> &'static str {
        let choices: Vec<&str> = choices.split(',').collect();
        choices[self.below(choices.len())]
    }

    /// Up to so many characters, each one of the choices.
    pub(super) fn text(&mut self, length_max: usize, choices: &'static str) -> String {
        let length = self.below(length_max + 1);
        (0..length).map(|_| self.among(choices)).collect()
    }

    /// A decimal number of any length, with a point or not, or something like it.
    fn float(&mut self) -> String {
        let mut text = self.among(",,-,+").to_owned();
        text += &self.text(24, "0,0,1,4,5,9,9");
        text += self.among(",.,.");
        text += &self.text(29, "0,0,1,4,5,9,9");
        if self.below(5) == 0 {
            write!(text, "e{}", self.below(60) as i32 - 30).unwrap();
        }
        text
    }

    fn word(&mut self, letter: &str) -> String {
        match letter {
            "i" => self.among(INTEGERS).to_owned(),
            "f" => self.float(),
            "m" => self.among(MOMENTS).to_owned(),
            // A place in a string.
            "n" => (self.below(24) as i64 - 12).to_string(),
            // The offset of a bit.
            "o" if self.below(30) == 0 => self.among("-1,8388544,8388608,1048576,a").to_owned(),
            "o" => self.below(100).to_string(),
            // A number for a bitfield. Redis takes the lowest ones for too great, not too small.
            "w" => self
                .among("0,1,-1,200,9223372036854775807,-4611686018427387904,x")
                .to_owned(),
            "t" => self.among(TYPES).to_owned(),
            "b" => self.among("0,1,0,1,0,1,0,1,2,-1").to_owned(),
            "v" => match self.below(4) {
                0 => self.among(INTEGERS).to_owned(),
                1 => self.float(),
                _ => self.among(TEXTS).to_owned(),
            },
            _ => panic!("{letter}"),
        }
    }

    /// The words of one shape, without options.
    pub(super) fn words(&mut self, shape: &str) -> Words {
        let words = shape.split_whitespace();
        let words = words.map(|word| match word.strip_prefix('%') {
            Some(letter) => self.word(letter),
            None => word.to_owned(),
        });
        words.map(Bytes::from).collect()
    }

    pub(super) fn command(&mut self) -> Words {
        let lines: Vec<&str> = SHAPES.lines().collect();
        let mut parts = lines[self.below(lines.len())].split('|');
        let mut words = self.words(parts.next().unwrap_or_default());
        let options: Vec<&str> = parts.collect();
        for _ in 0..self.below(4).min(options.len()) {
            let option = options[self.below(options.len())];
            words.extend(self.words(option));
        }
        if self.below(50) == 0 {
            words.pop();
        }
        words
    }
}
