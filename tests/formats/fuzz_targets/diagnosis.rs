//! Fuzzes the excerpt of a log that a model gets, and the check of the answer that it returns.

use super::{Reader, framed, is_plain};
use zeta_bft_harness::question::extract_answer;
use zeta_bft_harness::{Classifier, Harness};
use zeta_bft_published::opinion::{HEADING, MAX_EVIDENCE, ModelReply, Opinion, render_with_quotes};

const SECRET: &str = "Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7";
const MAX_FIELD_CHARS: usize = 300;

/// A constructed log.
pub(crate) const LOG: &str = r#"Jan 02 03:04:05 node-1 systemd[1]: Started k3s.service - Lightweight Kubernetes.
E0102 03:04:05.000001 812 reflector.go:1] failed to list pods
E0102 03:04:06.000001 812 reflector.go:1] failed to list pods
{"MESSAGE":"level=fatal msg=\"getty@tty1 denies access\"","_PID":"812","__REALTIME_TIMESTAMP":"1767323045000000"}
panic: index out of range

goroutine 1 [running]:
main.start()
    /src/main.go:12 +0x1d
"#;

/// Named inputs for [`answer`].
pub(crate) fn answers() -> [(&'static str, Vec<u8>); 3] {
    let valid =
        r#"{"cause":"A bug.","evidence":["index out of range","getty\\u0040tty1 denies"],"next_step":"Upgrade."}"#;
    let result = format!(r#"{{"type":"result","subtype":"success","is_error":false,"structured_output":{valid}}}"#);
    let input = |cli: u8, output: &str| [&[cli], &framed(LOG.as_bytes())[..], output.as_bytes()].concat();
    [
        ("claude", input(0, &result)),
        ("fenced", input(u8::MAX, &format!("```json\n{valid}\n```"))),
        ("unknown", input(u8::MAX, r#"{"cause":"unknown"}"#)),
    ]
}

/// The input is a byte that selects the CLI, the framed evidence, and the CLI's output.
pub(crate) fn answer(data: &[u8]) {
    let mut input = Reader(data);
    let cli = Harness::ALL.get(usize::from(input.byte())).copied();
    let evidence = String::from_utf8_lossy(input.frame());
    let mut capture = Classifier::new(cli, &[], "custom", &[]).capture();
    capture.push_stdout(input.0);
    let Some(answer) = extract_answer(&capture) else { return };

    assert!(ModelReply::from_answer(&answer, "").diagnosis().is_none(), "accepted without evidence");
    let reply = ModelReply::from_answer(&answer, &evidence);
    if let Some(found) = reply.diagnosis() {
        let mut fields = found.evidence.iter().chain([&found.cause, &found.next_step]);
        assert!(fields.all(|text| is_plain(text) && text.chars().count() <= MAX_FIELD_CHARS));
        assert!(
            !found.lines.is_empty() && found.lines.iter().all(|line| (1..=evidence.lines().count()).contains(line))
        );
    }

    let lines = render_with_quotes(&[Opinion { persona: "otto".to_owned(), vendor: "custom".to_owned(), reply }]);
    assert!(lines[0] == HEADING && lines.iter().all(|line| is_plain(line) && !line.contains('|')), "{lines:?}");
}

/// The input is a log. A line with a secret is appended to it.
pub(crate) fn excerpt(data: &[u8]) {
    let document =
        zeta_bft_evidence::document_from_log(&[data, b"\nerror: bad key sk-ant-api03-", SECRET.as_bytes()].concat());
    assert!(document.len() <= MAX_EVIDENCE && document.split('\n').all(is_plain));

    let headings: Vec<_> = document.lines().filter(|line| !line.is_empty() && !line.starts_with(' ')).collect();
    assert_eq!(headings, ["# Evidence about a saved log", "## Log"]);

    // The fuzzer can learn the secret, and put it where nothing marks it as one.
    assert!(!document.contains(SECRET) || data.contains(&b'Z'));
}
