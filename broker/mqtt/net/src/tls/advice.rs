//! Advice for errors whose message in rustls doesn't tell an operator what to do.

/// Names of errors, each with its advice. The text of an error is compared, because quinn passes on nothing else.
const ADVICE: [(&str, &str); 3] = [
    (
        "UnsupportedCertVersion",
        "the certificate does not have X.509 version 3; create it again, for openssl x509 -req with -extfile",
    ),
    (
        "UnknownRevocationStatus",
        "tls.crl has no list that covers the certificate; add one that its issuer's key has signed, without SHA-1",
    ),
    (
        "NameConstraintViolation",
        "the name constraints of an authority exclude the certificate; only those for DNS names and IP addresses are \
         supported, so remove others, such as those for URIs",
    ),
];

/// Returns the message of a rustls error, with advice if there is any.
pub(crate) fn explain(error: &impl ToString) -> String {
    let message = error.to_string();
    match ADVICE.iter().find(|(name, _)| message.contains(name)) {
        Some((name, advice)) => format!("{advice} ({name})"),
        None => message,
    }
}
