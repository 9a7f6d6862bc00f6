//! The join token: one secret from which a node derives its TLS identity and the gossip key.
//!
//! A token is 256 random bits. HKDF-SHA256 derives the Ed25519 key of a CA and the gossip key from
//! it. At each start a node signs a new certificate with that CA, and keeps it in memory. Joining
//! is therefore an ordinary mutual TLS handshake on the peer port.
//!
//! **Invariants**
//!
//! 1. Authentication is mutual. A node accepts only certificates of a CA that it has derived
//!    itself, as a server and as a client, so a false cluster fails like a false node.
//! 2. Neither the token nor the CA's key is ever sent. The peer port has no request that works
//!    without them.
//! 3. All holders are equal. Any member admits new nodes, and a holder has the full rights of a
//!    node. The CA is not trusted on the client ports.
//! 4. No error and no `Debug` output contains a token. Only [`Token::reveal`] returns its text.
//! 5. A mistyped token fails its checksum, so it is not reported as another cluster's token.
//! 6. A node may have several tokens. It uses the first and accepts all, which allows a rotation.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use ring::digest::{SHA256, digest};
use ring::hkdf::{HKDF_SHA256, Salt};
use ring::hmac;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::Seal;
use crate::authority::{Authority, Term};
use crate::keyring::{AmongNodes, node_verifier};

/// The start of every token. The digit is the version of the format and of the derivation.
const PREFIX: &str = "mds1-";
const SECRET_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;

/// The most tokens that a node accepts at a time.
const TOKENS_MAX: usize = 8;

/// From 2000 to about 2200. Expiry would protect nothing, because a holder of the token can sign
/// again, and a fixed period keeps a wrong clock from breaking TLS.
const VALIDITY: Term = Term {
    from: Duration::from_secs(946_684_800),
    holds: Duration::from_secs(200 * 365 * 24 * 60 * 60),
};

/// Why a text is not a token, or why tokens cannot be used.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TokenError {
    /// It has another prefix.
    #[error("it is not a join token, which starts with `{PREFIX}`")]
    Foreign,
    /// A token has other text before or after it.
    #[error("the join token must stand alone: remove the quotes or other text around it")]
    Surrounded,
    /// Its length, digits or checksum are wrong.
    #[error("the join token is incomplete or mistyped: copy it again")]
    Mistyped,
    /// A line of a file is no token.
    #[error("line {line}: {cause}")]
    Line {
        /// Its number, from 1.
        line: usize,
        /// What is wrong with it.
        cause: Box<TokenError>,
    },
    /// A file has none, or too many.
    #[error("the file must contain 1 to {TOKENS_MAX} join tokens, one per line")]
    Count,
    /// The TLS library has failed.
    #[error("cannot derive a certificate from the join token: {0}")]
    Derivation(String),
}

/// The secret that all nodes of a cluster share.
#[derive(Clone, PartialEq, Eq)]
pub struct Token([u8; SECRET_BYTES]);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(..)")
    }
}

impl FromStr for Token {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Token, TokenError> {
        let text = text.trim().to_ascii_lowercase();
        let (_, digits) = text.split_once(PREFIX).ok_or(TokenError::Foreign)?;
        let mut secret = [0; SECRET_BYTES];
        for (index, byte) in secret.iter_mut().enumerate() {
            let pair = digits.get(2 * index..2 * index + 2);
            let value = pair.and_then(|pair| u8::from_str_radix(pair, 16).ok());
            *byte = value.ok_or(TokenError::Mistyped)?;
        }
        let token = Token(secret);
        match token.reveal() {
            whole if whole == text => Ok(token),
            whole if text.contains(&whole) => Err(TokenError::Surrounded),
            _ => Err(TokenError::Mistyped),
        }
    }
}

impl Token {
    /// A token of these random bytes.
    pub fn new(random: [u8; SECRET_BYTES]) -> Token {
        Token(random)
    }

    /// The tokens in a file, one per line. Empty lines and `#` comments are skipped.
    ///
    /// # Errors
    /// If a line is not a token, or there is none.
    pub fn all_in(file: &[u8]) -> Result<Vec<Token>, TokenError> {
        let text = encoding_rs::UTF_8.decode(file).0;
        let token = |(line, text): (usize, &str)| {
            text.parse().map_err(|cause| TokenError::Line {
                line,
                cause: Box::new(cause),
            })
        };
        let tokens = crate::text::lines(&text).map(token);
        let tokens = tokens.collect::<Result<Vec<_>, _>>()?;
        match tokens.len() {
            1..=TOKENS_MAX => Ok(tokens),
            _ => Err(TokenError::Count),
        }
    }

    /// The text that a user copies. It must not be logged.
    pub fn reveal(&self) -> String {
        let checksum = digest(&SHA256, &self.0);
        let bytes = self.0.iter().chain(&checksum.as_ref()[..CHECKSUM_BYTES]);
        let digits: String = bytes.map(|byte| format!("{byte:02x}")).collect();
        format!("{PREFIX}{digits}")
    }

    fn derive(&self, purpose: &str) -> Result<[u8; SECRET_BYTES], TokenError> {
        let mut key = [0; SECRET_BYTES];
        let extracted = Salt::new(HKDF_SHA256, PREFIX.as_bytes()).extract(&self.0);
        let info = [purpose.as_bytes()];
        let expanded = extracted.expand(&info, hmac::HMAC_SHA256);
        expanded.map_err(failed)?.fill(&mut key).map_err(failed)?;
        Ok(key)
    }

    fn authority(&self) -> Result<(Authority, CertificateDer<'static>), TokenError> {
        Authority::from_seed(self.derive("authority")?, VALIDITY).map_err(failed)
    }
}

fn failed(error: impl fmt::Display) -> TokenError {
    TokenError::Derivation(error.to_string())
}

/// Mutual TLS for a holder of these tokens. The certificate's common name is `holder`.
///
/// # Errors
/// If there is no token, or no randomness.
pub fn node_tls(tokens: &[Token], holder: &str) -> Result<AmongNodes, TokenError> {
    let mut roots = RootCertStore::empty();
    for token in tokens {
        roots.add(token.authority()?.1).map_err(failed)?;
    }
    let (authority, _) = tokens.first().ok_or(TokenError::Count)?.authority()?;
    let signed = authority
        .node(holder, Vec::new(), VALIDITY)
        .map_err(failed)?;
    let chain = CertificateDer::from_pem_slice(signed.certificate.as_bytes()).map_err(failed)?;
    let key = PrivateKeyDer::from_pem_slice(signed.key.as_bytes()).map_err(failed)?;
    let roots = Arc::new(roots);
    let verifier = node_verifier(&roots).map_err(failed)?;
    AmongNodes::new(roots, verifier, vec![chain], key).map_err(failed)
}

/// Gossip encryption for a holder of these tokens. `salt` is random.
///
/// # Errors
/// If a key cannot be derived.
pub fn gossip_seal(tokens: &[Token], salt: [u8; 16]) -> Result<Seal, TokenError> {
    let keys = tokens.iter().map(|token| token.derive("gossip"));
    Ok(Seal::with_keys(keys.collect::<Result<_, _>>()?, salt))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    fn tokens(seeds: &[u8]) -> Vec<Token> {
        seeds.iter().map(|seed| Token([*seed; 32])).collect()
    }

    #[test]
    fn a_token_is_read_back_and_any_wrong_letter_is_noticed() {
        let token = Token([7; 32]);
        let text = token.reveal();
        let saved = format!("\u{feff}# production\r\n {} \r\n", text.to_uppercase());
        assert_eq!(Token::all_in(saved.as_bytes()), Ok(vec![token.clone()]));
        for index in PREFIX.len()..text.len() {
            for letter in ["0", "f", "é", "+", ""] {
                let typed = [&text[..index], letter, &text[index + 1..]].concat();
                let is_refused = typed.parse::<Token>() == Err(TokenError::Mistyped);
                assert_eq!(is_refused, typed != text, "{typed}");
            }
        }
        assert_eq!("secret".parse::<Token>(), Err(TokenError::Foreign));
        assert_eq!(Token::all_in(b"\n"), Err(TokenError::Count));
        assert_eq!(format!("{token:?}"), "Token(..)");
    }

    #[test]
    fn a_file_has_any_line_ends_and_an_error_names_its_line() {
        let [first, second] = [1, 2].map(|seed| Token([seed; 32]).reveal());
        for between in ["\r", "\r\n", "\r\r\n", "\n\u{feff}", "\r  # the old one\r"] {
            let file = format!("{first}{between}{second}");
            assert_eq!(Token::all_in(file.as_bytes()), Ok(tokens(&[1, 2])));
        }
        for (line, cause) in [
            (format!("\"{second}\""), "stand alone"),
            (format!("MYDATASTORE_TOKEN={second}"), "stand alone"),
            (format!("{second} # the old one"), "stand alone"),
            (second[..40].to_owned(), "incomplete"),
            ("```".to_owned(), "not a join token"),
        ] {
            let file = format!("{first}\r\n\r\n{line}\r\n");
            let said = Token::all_in(file.as_bytes()).unwrap_err().to_string();
            assert!(
                said.starts_with("line 3: ") && said.contains(cause),
                "{said}"
            );
            assert!(!said.contains(&second[PREFIX.len()..][..8]), "{said}");
        }
    }

    /// Nodes of all versions have to derive the same keys. The value is from Python's `hmac`.
    #[test]
    fn the_derivation_is_hkdf_sha256() {
        let key = Token([7; 32]).derive("gossip").unwrap();
        assert_eq!(
            crate::seal::key_line(key).trim(),
            "1f61c4692479d02fe7a1bea0e9d49567b7200956e4a8685ffb7bbf78b9e14b3b"
        );
    }

    /// The subjects that the server and the client see, if they accept each other.
    async fn handshake(server: &[u8], client: &[u8]) -> [Option<String>; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let dialled = TcpStream::connect(listener.local_addr().unwrap());
        let (dialled, (accepted, _)) = (dialled.await.unwrap(), listener.accept().await.unwrap());
        let accepting = node_tls(&tokens(server), "server:1").unwrap().accepting;
        let dialling = node_tls(&tokens(client), "client:1").unwrap().dialling;
        let (server, client) = tokio::join!(
            crate::accept(accepted, Some(accepting), false),
            crate::connect(dialled, dialling)
        );
        [server, client].map(|stream| stream.ok()?.subject())
    }

    #[tokio::test]
    async fn each_side_accepts_only_holders_of_one_of_its_tokens() {
        let both = ["client:1", "server:1"].map(|name| Some(name.to_owned()));
        assert_eq!(handshake(&[1], &[1]).await, both);
        assert_eq!(handshake(&[1], &[2]).await, [None, None]);
        assert_eq!(handshake(&[1], &[2, 1]).await[0], None);
        // The steps of a rotation.
        assert_eq!(handshake(&[1], &[1, 2]).await, both);
        assert_eq!(handshake(&[1, 2], &[2, 1]).await, both);
        assert_eq!(handshake(&[2], &[2, 1]).await, both);
    }

    #[test]
    fn gossip_is_readable_only_with_the_token() {
        let seal = |seeds: &[u8]| gossip_seal(&tokens(seeds), [seeds[0]; 16]).unwrap();
        let sealed = seal(&[1]).seal(b"alive");
        assert_eq!(seal(&[2, 1]).unseal(&sealed).unwrap(), b"alive");
        assert_eq!(seal(&[2]).unseal(&sealed), None);
    }
}
