//! What all files of a backup share: a header, and numbered blocks behind it.
//!
//! ```text
//! header   mark 8 | format 2 | cipher 1 | salt 32, only with a cipher
//! block    length 4 | body | xxh3 of the body 8
//! body     codec 1 | content              with a cipher it is encrypted, and has a tag of 16
//! ```
//!
//! The checksum depends on the file's name, its header and the block's number, and needs no key.
//! So damage, a renamed file and a wrong key can be told apart.

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use mds_transfer::{Error, Result, bad_input, refuse};
use mds_types::format::{NEWER, is_rotten};
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::rand::{SecureRandom, SystemRandom};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::codec::{compress, expand};

const MARK: &[u8] = b"MDSBAKUP";

/// The format of new files. A release refuses a location whose rules it does not know.
const FORMAT: u16 = 4;

/// The oldest format that is read.
const FORMAT_MIN: u16 = 1;

const PLAIN: u8 = 0;
const AES_GCM: u8 = 1;
const SALT_BYTES: usize = 32;
const KEY_BYTES: usize = 32;

const LENGTH_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 8;

/// The key that encrypts the backups of a location.
#[derive(Clone)]
pub struct SecretKey([u8; KEY_BYTES]);

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretKey(..)")
    }
}

impl SecretKey {
    /// Reads 64 hexadecimal digits, with any white space around them.
    pub fn parse(text: &str) -> Option<SecretKey> {
        let digits = text.trim().chars().map(|digit| digit.to_digit(16));
        let digits: [u32; 2 * KEY_BYTES] = digits.collect::<Option<Vec<_>>>()?.try_into().ok()?;
        let byte = |at: usize| (digits[2 * at] << 4 | digits[2 * at + 1]) as u8;
        Some(SecretKey(std::array::from_fn(byte)))
    }

    fn of_file(&self, name: &str, salt: &[u8]) -> Result<LessSafeKey> {
        let secret = Salt::new(HKDF_SHA256, salt).extract(&self.0);
        let context = [MARK, name.as_bytes()];
        let key = secret.expand(&context, &AES_256_GCM).map_err(failed)?;
        Ok(LessSafeKey::new(key.into()))
    }
}

fn failed(_: ring::error::Unspecified) -> Error {
    Error::Unavailable("the encryption library has failed".to_owned())
}

fn truncated<T>() -> Result<T> {
    bad_input("the file is truncated, or a length in it is damaged")
}

/// Takes the next bytes.
pub(super) fn take(bytes: &mut Bytes, length: usize) -> Option<Bytes> {
    (length <= bytes.len()).then(|| bytes.split_to(length))
}

fn header(format: u16, cipher: u8, salt: &[u8]) -> Bytes {
    let parts = [MARK, &format.to_be_bytes(), &[cipher], salt];
    parts.concat().into()
}

fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 8..].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Writes or reads the blocks of one file.
pub(super) struct Blocks {
    pub(super) header: Bytes,
    seed: u64,
    key: Option<LessSafeKey>,
}

impl Blocks {
    fn without_key(name: &str, format: u16, cipher: u8, salt: &[u8]) -> Blocks {
        let header = header(format, cipher, salt);
        Blocks {
            seed: xxh3_64(&[&header, name.as_bytes()].concat()),
            header,
            key: None,
        }
    }

    /// For a new file. Each of its blocks must get another number.
    pub(super) fn new(name: &str, key: Option<&SecretKey>) -> Result<Blocks> {
        let Some(key) = key else {
            return Ok(Blocks::without_key(name, FORMAT, PLAIN, &[]));
        };
        let mut salt = [0; SALT_BYTES];
        SystemRandom::new().fill(&mut salt).map_err(failed)?;
        Ok(Blocks {
            key: Some(key.of_file(name, &salt)?),
            ..Blocks::without_key(name, FORMAT, AES_GCM, &salt)
        })
    }

    /// Takes the header from the start of a file. Block 0 must follow it, and stays.
    pub(super) fn open(name: &str, file: &mut Bytes, key: Option<&SecretKey>) -> Result<Blocks> {
        if !file.starts_with(&MARK[..file.len().min(MARK.len())]) {
            return bad_input("it is not a file of a backup, or its start is damaged");
        }
        let (Some(_), Ok(format), Ok(cipher)) = (
            take(file, MARK.len()),
            file.try_get_u16(),
            file.try_get_u8(),
        ) else {
            return truncated();
        };
        let salt = take(file, if cipher == PLAIN { 0 } else { SALT_BYTES }).unwrap_or_default();
        let as_format = |format| Blocks::without_key(name, format, cipher, &salt);
        let check = |blocks: &Blocks| blocks.checked(0, &mut file.clone());
        let was = |known| is_rotten(format, known, || check(&as_format(known)).is_ok());
        if format > FORMAT && !(FORMAT_MIN..=FORMAT).any(was) {
            return refuse(format!("it has format {format}, {NEWER}"));
        }
        let mut blocks = as_format(format);
        check(&blocks)?;
        match (cipher, key) {
            _ if format < FORMAT_MIN || cipher > AES_GCM => {
                return bad_input("its header is damaged");
            }
            (PLAIN, None) => {}
            // Otherwise an attacker with write access to the location could inject data.
            (PLAIN, Some(_)) => return refuse("it is not encrypted, but a key was given"),
            (_, None) => return refuse("it is encrypted: give its key with --key-file"),
            (_, Some(key)) => blocks.key = Some(key.of_file(name, &salt)?),
        }
        Ok(blocks)
    }

    fn checksum(&self, number: u64, body: &[u8]) -> u64 {
        xxh3_64_with_seed(body, self.seed.wrapping_add(number))
    }

    /// The block with this number and content.
    pub(super) fn write(&self, number: u64, content: &[u8]) -> Result<Bytes> {
        let (codec_name, compressed) = compress(content)?;
        let tag_bytes = self.key.as_ref().map_or(0, |key| key.algorithm().tag_len());
        let body_bytes = 1 + compressed.len() + tag_bytes;
        let mut block = Vec::with_capacity(LENGTH_BYTES + body_bytes + CHECKSUM_BYTES);
        block.put_u32(body_bytes as u32);
        block.put_u8(codec_name);
        block.put_slice(&compressed);
        if let Some(key) = &self.key {
            let body = &mut block[LENGTH_BYTES..];
            let tag = key.seal_in_place_separate_tag(nonce(number), Aad::from(&self.header), body);
            block.put_slice(tag.map_err(failed)?.as_ref());
        }
        block.put_u64(self.checksum(number, &block[LENGTH_BYTES..]));
        Ok(block.into())
    }

    fn checked(&self, number: u64, bytes: &mut Bytes) -> Result<Bytes> {
        let body = (bytes.try_get_u32().ok()).and_then(|length| take(bytes, length as usize));
        let (Some(body), Ok(checksum)) = (body, bytes.try_get_u64()) else {
            return truncated();
        };
        match checksum == self.checksum(number, &body) {
            true => Ok(body),
            false => bad_input(format!(
                "block {number} has a wrong checksum: the file is damaged, or was renamed"
            )),
        }
    }

    /// Takes a block from the start of `bytes`, and returns its content.
    pub(super) fn read(&self, number: u64, bytes: &mut Bytes, bytes_max: usize) -> Result<Bytes> {
        let mut body = self.checked(number, bytes)?;
        if let Some(key) = &self.key {
            let mut sealed = Vec::from(body);
            let opened = key.open_in_place(nonce(number), Aad::from(&self.header), &mut sealed);
            let Ok(length) = opened.map(|it| it.len()) else {
                return refuse("it was encrypted with another key, or altered since");
            };
            body = Bytes::from(sealed).slice(..length);
        }
        let content = expand(body, bytes_max);
        content.map_or_else(|| bad_input(format!("block {number} is malformed")), Ok)
    }
}
