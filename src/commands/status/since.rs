//! Finds when a hold began. The warden's journal may show an earlier time than the running warden reports.

use zeta_bft_core::protocol::record::{OperatorOrder, Record};
use zeta_bft_core::protocol::statement::Codec as _;
use zeta_bft_core::protocol::types::SubjectName;
use zeta_bft_core::wire::Proto;
use zeta_bft_host::files;
use zeta_bft_host::paths::Paths;
use zeta_bft_journal::reader::RecordReader;

/// When the hold on `subject` (`None` for all subjects) was placed. Returns `None` if the journal cannot be read, which
/// on an installed node needs root.
pub(super) fn hold_start_ms(paths: &Paths, subject: Option<&str>) -> Option<u64> {
    let records = RecordReader::new(files::open_no_follow(&paths.journal()).ok()?).map_while(Result::ok);
    let placed = records.filter_map(|stored| match Proto.decode(&stored.encoded) {
        Ok(Record::Operator { order: OperatorOrder::Hold { subject: held, .. }, wall, .. })
            if held.as_ref().map(SubjectName::as_str) == subject =>
        {
            Some(wall)
        }
        _ => None,
    });
    placed.last()?.checked_mul(1000)
}
