//! What must hold for every CLI's adapter.

use crate::preset::adapters;
use crate::wordings::FILE_ERROR;

#[test]
fn a_missing_file_in_any_clis_own_directory_is_a_file_error() {
    for adapter in adapters() {
        let error = format!("ENOENT: no such file or directory, open '/home/otto/{}/a'", adapter.files.user_dir.name);
        assert!(FILE_ERROR.is_match(&error), "add the directory of {} to FILE_ERROR", adapter.name);
    }
}
