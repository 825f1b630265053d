//! HTTP requests to the admin address of a test broker.

use std::io::{Read, Write};

use super::{Daemon, WAIT, dial};

impl Daemon {
    /// Sends a request, and returns the status and body of the answer.
    pub fn http(&self, method: &str, path: &str, body: &str) -> (u16, String) {
        let head = "Content-Type: application/json\r\n";
        let (status, _, body) = self.http_with(method, path, head, body);
        (status, body)
    }

    /// Sends a request with these headers, and returns the status, headers and body of the answer. Adds the
    /// admin token that the broker has created, unless the headers have an authorization.
    pub fn http_with(
        &self,
        method: &str,
        path: &str,
        headers: &str,
        body: &str,
    ) -> (u16, String, String) {
        let host = if headers.to_ascii_lowercase().contains("host:") {
            String::new()
        } else {
            format!("Host: {}\r\n", self.admin())
        };
        let length = body.len();
        let token = if headers.to_ascii_lowercase().contains("authorization:") {
            String::new()
        } else {
            self.authorization()
        };
        let request = format!(
            "{method} {path} HTTP/1.1\r\n{host}{headers}{token}Connection: close\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        let mut stream = dial(self.admin());
        stream.write_all(request.as_bytes()).expect("it reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("it answers");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head");
        let status = head.split(' ').nth(1).and_then(|code| code.parse().ok());
        (status.expect("a status"), head.to_owned(), body.to_owned())
    }

    /// Returns the current value of a metric.
    pub fn metric(&self, name: &str) -> u64 {
        let (status, text) = self.http("GET", "/metrics", "");
        assert_eq!(status, 200, "{text}");
        let start = format!("dunlin_{name} ");
        let line = text.lines().find_map(|line| line.strip_prefix(&start));
        let value = line.unwrap_or_else(|| panic!("no {name} in {text}"));
        value.parse::<f64>().expect("a number") as u64
    }

    /// Waits until a metric has exactly this value.
    pub fn expect_metric(&self, name: &str, expected: u64) {
        self.wait_for_metric(name, |value| value == expected);
    }

    /// Waits until a metric has at least this value. Use this only if the value can increase further meanwhile.
    pub fn expect_metric_at_least(&self, name: &str, least: u64) {
        self.wait_for_metric(name, |value| value >= least);
    }

    fn wait_for_metric(&self, name: &str, is_expected: impl Fn(u64) -> bool) {
        WAIT.matching(
            || (name, self.metric(name)),
            |(_, value)| is_expected(*value),
        );
    }

    /// Waits until a GET request for `path` returns this HTTP status.
    pub fn expect_status(&self, path: &str, status: u16) {
        let what = format!("{path} is {status}");
        WAIT.until(&what, || self.http("GET", path, "").0 == status);
    }
}
