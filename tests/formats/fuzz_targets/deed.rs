//! Fuzzes the warden's action requests to the executor, and the executor's replies.

use super::Reader;
use super::lines::block_on;
use serde_json::Value;
use zeta_bft_backend::{ActReport, BackendError};
use zeta_bft_host::systemd::request;
use zeta_bft_host::systemd::request::ActionRequest;

/// Fuzzes the executor's protocol. The first byte selects the request parser or the reply parser.
pub(crate) fn deed(data: &[u8]) {
    let mut data = Reader(data);
    if data.byte() == 0 { asked(data.0) } else { answered(data.0) }
}

fn order(mut bytes: &[u8]) -> Option<ActionRequest> {
    block_on(request::read_request(&mut bytes)).ok()
}

/// Parses a request as the executor does. Asserts that it round-trips, and that a missing field, an extra field or a
/// missing newline makes it invalid.
fn asked(data: &[u8]) {
    let Some(deed) = order(data) else { return };
    let line = deed.to_line();
    assert_eq!(order(line.as_bytes()).as_ref(), Some(&deed), "a parsed request parses again");
    assert!(deed.class.is_votable(), "no vote can name {}", deed.class);

    let written: Value = serde_json::from_str(&line).expect("it was just read");
    let said = data.split(|byte| *byte == b'\n').next().and_then(|line| serde_json::from_slice::<Value>(line).ok());
    let said = said.expect("a parsed request is JSON");
    // The input must equal the re-encoded request, unless it is an array: serde also accepts a struct as an array of
    // its values.
    assert!(said == written || said.is_array(), "{said} was parsed as {written}");

    let none =
        |parts: Value| assert_eq!(order(format!("{parts}\n").as_bytes()), None, "{parts} is not a valid request");
    for name in written.as_object().expect("it has parts").keys() {
        let mut fewer = written.clone();
        fewer.as_object_mut().expect("it has parts").remove(name);
        none(fewer);
    }
    let mut more = written.clone();
    more["argv"] = "/bin/sh".into();
    none(more);
    assert_eq!(order(line.trim_end().as_bytes()), None, "an unterminated line may be truncated");
}

fn answer(mut bytes: &[u8]) -> Result<ActReport, BackendError> {
    block_on(request::read_result(&mut bytes))
}

/// Parses a reply as the warden does. Asserts that it round-trips, and that a truncated reply is an error.
fn answered(data: &[u8]) {
    let went = answer(data);
    let mut written = Vec::new();
    block_on(request::send_result(&mut written, answer(data))).expect("into memory");
    match (went, answer(&written)) {
        (Ok(went), Ok(again)) => assert_eq!(went, again),
        (Err(BackendError::Untouched(why)), Err(BackendError::Untouched(again)))
        | (Err(BackendError::NotAsked(why)), Err(BackendError::NotAsked(again))) => assert_eq!(why, again),
        (Err(BackendError::Refused(_)), Err(BackendError::Refused(_)))
        | (Err(BackendError::Nonsense(_)), Err(BackendError::Nonsense(_))) => {}
        (went, again) => panic!("{went:?} became {again:?}"),
    }
    written.pop();
    assert!(
        matches!(answer(&written), Err(BackendError::NotAsked(_))),
        "an executor that never started has changed nothing"
    );
    let begun = [b"{\"begun\":{}}\n", &written[..]].concat();
    assert!(
        matches!(answer(&begun), Err(BackendError::Nonsense(_))),
        "an executor that was interrupted may have acted"
    );
}
