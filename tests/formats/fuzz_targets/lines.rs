//! Fuzzes the line protocol of the service manager in `zeta-bft up`.

use super::Reader;
use std::fmt::Debug;
use zeta_bft_backend::process::protocol::{
    LINE_MAX, LineError, UnitReport, UpAnswer, UpRequest, read_line, write_line,
};

pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(future)
}

/// Parses all lines of a connection, and checks that each round-trips.
fn all<T>(mut bytes: &[u8]) -> Vec<T>
where
    T: for<'de> serde::Deserialize<'de> + serde::Serialize + PartialEq + Debug,
{
    block_on(async {
        let mut found = Vec::new();
        loop {
            let next = bytes.split_inclusive(|byte| *byte == b'\n').next().map_or(0, <[u8]>::len);
            match read_line::<T, _>(&mut bytes).await {
                Ok(Some(line)) => {
                    let mut written = Vec::new();
                    write_line(&mut written, &line).await.expect("into memory");
                    let again = read_line::<T, _>(&mut written.as_slice()).await;
                    assert_eq!(again.ok().flatten().as_ref(), Some(&line), "a parsed line parses again");
                    found.push(line);
                }
                Ok(None) => return found,
                Err(LineError::TooLong) => {
                    assert!(next > LINE_MAX, "a line of {next} bytes is not too long");
                    return found;
                }
                Err(LineError::Json(_)) => {}
                Err(error) => panic!("{error} out of memory"),
            }
        }
    })
}

/// Fuzzes the line parser. The first byte selects whether the lines are requests or answers.
pub(crate) fn pid1_line(data: &[u8]) {
    let mut data = Reader(data);
    if data.byte() == 0 {
        for request in all::<UpRequest>(data.0) {
            if let UpRequest::Act(order) = request {
                let _ = (order.incarnation(), order.class());
            }
        }
        return;
    }
    for answer in all::<UpAnswer>(data.0) {
        match answer {
            UpAnswer::Units(reports) => reports.iter().for_each(unit),
            UpAnswer::Unit(report) => unit(&report),
            UpAnswer::Owner(Some(owner)) => drop(owner.read()),
            UpAnswer::Owner(None) | UpAnswer::Stopping | UpAnswer::Done { .. } | UpAnswer::Refused { .. } => {}
        }
    }
}

fn unit(report: &UnitReport) {
    let Ok((subject, state)) = report.read() else { return };
    let again = UnitReport::new(&subject, &state);
    assert_eq!(again.read().ok(), Some((subject, state)));
}
