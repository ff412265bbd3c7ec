//! Builds the advice to change a file's owner or mode.

use std::os::unix::fs::FileTypeExt as _;
use std::path::Path;

/// Advises running each of `commands`, such as `chmod 600`, on `path` if `condition` holds.
///
/// The condition comes first, so that a shortened message never has the command without it. `chmod` and `chown` follow
/// links, so a link's target is named. A device such as `/dev/null` gets no command, because the whole machine uses it.
pub fn change_advice(path: &Path, condition: &str, commands: &[&str]) -> String {
    let quoted_path = shell_quote_path(path);
    let kind = path.metadata().map(|meta| meta.file_type());
    if kind.is_ok_and(|kind| kind.is_char_device() || kind.is_block_device()) {
        return format!("{quoted_path} leads to a device, whose permissions must stay as they are; use a regular file");
    }

    let link_condition = match path.read_link() {
        Ok(target) => format!(" and its link to {} is intended", shell_quote_path(&target)),
        Err(_) => String::new(),
    };
    let commands: Vec<_> = commands.iter().map(|command| format!("{command} {quoted_path}")).collect();
    format!(
        "if {condition}{link_condition}, note its owner and mode with `ls -ld`, then run `{}`",
        commands.join(" && ")
    )
}

/// Quotes `path` for a shell, if it needs that. The root program uses this in its refusals, and does not link `shlex`.
pub fn shell_quote_path(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-+@:".contains(c));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_to_a_device_gets_no_command_and_any_other_link_is_named() {
        let dir = tempfile::tempdir().unwrap();
        let for_link = |name: &str, target: &str| {
            let link = dir.path().join(name);
            std::os::unix::fs::symlink(target, &link).unwrap();
            change_advice(&link, "it is private", &["chmod 600"])
        };

        assert!(!for_link("masked", "/dev/null").contains("chmod"));
        assert!(for_link("moved", "elsewhere").starts_with("if it is private and its link to elsewhere is intended"));
    }

    #[test]
    fn a_path_is_quoted_so_that_the_shell_reads_it_back() {
        for path in ["/tmp/plain-1.0+a@b:c", "/tmp/two words", "/tmp/it's $HOME; `id`"] {
            let script = format!("printf %s {}", shell_quote_path(path.as_ref()));
            let output = std::process::Command::new("sh").args(["-c", &script]).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout), path);
        }
    }

    #[test]
    fn a_path_with_a_space_stays_one_argument() {
        assert!(change_advice("/no such".as_ref(), "so", &["chmod 600"]).ends_with("`chmod 600 '/no such'`"));
    }
}
