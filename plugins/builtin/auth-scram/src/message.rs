//! Parsers for client messages (RFC 5802, section 7).

use base64::{Engine, prelude::BASE64_STANDARD};

/// Maximum length of a client message in bytes.
const MAX_MESSAGE: usize = 4096;

/// Parsed `client-first-message`.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientFirst<'a> {
    /// GS2 header, which the client must repeat as channel binding data.
    pub gs2_header: &'a str,
    /// Whether the client requires channel binding.
    pub binds_channel: bool,
    /// Authorization identity (`authzid`), if it is given.
    pub authorize_as: Option<String>,
    /// Message without the GS2 header.
    pub bare: &'a str,
    /// Claimed user name.
    pub username: String,
    /// Client nonce.
    pub nonce: &'a str,
}

/// Parsed `client-final-message`.
#[derive(Debug, PartialEq, Eq)]
pub struct ClientFinal<'a> {
    /// Channel binding data. Must be the GS2 header of the first message.
    pub channel_binding: Vec<u8>,
    /// Client and server nonce.
    pub nonce: &'a str,
    /// Message without the proof.
    pub without_proof: &'a str,
    /// Proof that the client knows the password.
    pub proof: [u8; 32],
}

impl<'a> ClientFirst<'a> {
    /// Parses the message. Returns `None` if it is invalid or requires an unknown extension.
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let text = message_text(message)?;
        let (flag, rest) = text.split_once(',')?;
        let (authorize_as, bare) = rest.split_once(',')?;
        let binds_channel = match flag {
            "n" | "y" => false,
            _ => flag.strip_prefix("p=").map(|_| true)?,
        };
        let authorize_as = match authorize_as {
            "" => None,
            name => Some(decode_name(name.strip_prefix("a=")?)?),
        };
        // A leading `m=` field would be a mandatory extension, which the plugin doesn't support.
        let mut fields = bare.split(',');
        let username = decode_name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = nonce(fields.next()?)?;
        Some(ClientFirst {
            gs2_header: &text[..text.len() - bare.len()],
            binds_channel,
            authorize_as,
            bare,
            username,
            nonce,
        })
    }
}

impl<'a> ClientFinal<'a> {
    /// Parses the message. Returns `None` if it is invalid.
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let (without_proof, proof) = message_text(message)?.rsplit_once(",p=")?;
        let mut fields = without_proof.split(',');
        let channel_binding = fields.next()?.strip_prefix("c=")?;
        Some(ClientFinal {
            channel_binding: BASE64_STANDARD.decode(channel_binding).ok()?,
            nonce: nonce(fields.next()?)?,
            without_proof,
            proof: BASE64_STANDARD.decode(proof).ok()?.try_into().ok()?,
        })
    }
}

fn message_text(message: &[u8]) -> Option<&str> {
    let text = str::from_utf8(message).ok()?;
    (text.len() <= MAX_MESSAGE && !text.contains('\0')).then_some(text)
}

/// Parses a nonce, which may contain all printable ASCII characters except the comma.
fn nonce(field: &str) -> Option<&str> {
    let nonce = field.strip_prefix("r=")?;
    let printable = nonce.bytes().all(|byte| byte.is_ascii_graphic());
    (printable && !nonce.is_empty()).then_some(nonce)
}

/// Decodes a `saslname`, in which `=2C` stands for a comma and `=3D` for an equals sign.
fn decode_name(text: &str) -> Option<String> {
    let mut name = String::new();
    let mut pieces = text.split('=');
    name.push_str(pieces.next()?);
    for piece in pieces {
        let (letter, rest) = match piece.strip_prefix("2C") {
            Some(rest) => (',', rest),
            None => ('=', piece.strip_prefix("3D")?),
        };
        name.push(letter);
        name.push_str(rest);
    }
    (!name.is_empty()).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_first_message() {
        let first = ClientFirst::parse(b"y,a=a=2Cb,n=a=3Db=2C,r=xyz,k=more").unwrap();
        let expected = ClientFirst {
            gs2_header: "y,a=a=2Cb,",
            binds_channel: false,
            authorize_as: Some("a,b".into()),
            bare: "n=a=3Db=2C,r=xyz,k=more",
            username: "a=b,".into(),
            nonce: "xyz",
        };
        assert_eq!(first, expected);
        assert!(
            ClientFirst::parse(b"p=tls-exporter,,n=a,r=x")
                .unwrap()
                .binds_channel
        );
    }

    #[test]
    fn invalid_messages_are_rejected() {
        let first: [&[u8]; 11] = [
            b"",
            b"n,,",
            b"n,,n=a",
            b"n,,n=,r=x",
            b"n,,n=a,r=",
            b"n,,n=a=b,r=x",
            b"x,,n=a,r=x",
            b"n,b=c,n=a,r=x",
            b"n,,m=x,n=a,r=x",
            b"n,,n=a\0,r=x",
            b"n,,n=\xff,r=x",
        ];
        for message in first {
            assert_eq!(ClientFirst::parse(message), None, "{message:?}");
        }
        let last: [&[u8]; 5] = [
            b"",
            b"c=biws,r=x",
            b"c=biws,r=x,p=AAAA",
            b"c=!,r=x,p=AA==",
            b"r=x,c=biws,p=",
        ];
        for message in last {
            assert_eq!(ClientFinal::parse(message), None, "{message:?}");
        }
        let long = format!("n,,n=a,r={}", "x".repeat(MAX_MESSAGE));
        assert_eq!(ClientFirst::parse(long.as_bytes()), None);
    }
}
