//! The lines are constructed, unless they name a source.

use super::*;
use crate::log::ErrorTally;
use crate::settings::pods::IgnoredWorkload;
use proptest::prelude::*;

const HEADER: &str = "E0102 03:04:05.678901 1 kuberuntime_manager.go:790]";

fn failed(error: &str, pod: &str) -> String {
    format!("{HEADER} {SANDBOX_FAILURE_MESSAGE:?} err={error:?} pod={pod:?}")
}

fn watching() -> PodSettings {
    PodSettings { namespaces: vec!["kube-system".into()], ..PodSettings::default() }
}

fn read(settings: PodSettings, log: &str) -> Option<SandboxFailures> {
    let mut tally = ErrorTally::new(settings);
    log.lines().for_each(|line| tally.add_line(line, Duration::ZERO, None));
    tally.summary(Duration::ZERO).sandboxes
}

#[test]
fn each_format_gives_one_attempt_with_its_error_and_its_pod() {
    // Recorded in June 2021, when v1.21 was current: https://github.com/kubernetes/kubernetes/issues/103110
    let old = r#"E0623 18:33:35.148415   32141 kuberuntime_manager.go:790] "CreatePodSandbox for pod failed" err="open /etc/resolv.conf: no such file or directory" pod="kube-system/kube-scheduler-10-6-150-51""#;
    let json = r#"{"ts":1,"msg":"CreatePodSandbox for pod failed","pod":{"name":"dns","namespace":"kube-system"},"err":"no IP"}"#;
    let padded = format!("rpc error: code = Unknown desc = no network for sandbox {:?}: no IP", "d6".repeat(32));
    let several = format!(
        "{HEADER} {SANDBOX_FAILURE_MESSAGE:?} err=<\n\tno shim:\n\ttoo many open files\n > pod=\"kube-system/dns\""
    );

    for (log, error) in [
        (old, "open /etc/resolv.conf: no such file or directory"),
        (json, "no IP"),
        (&failed(&padded, "kube-system/dns"), "no network for sandbox: no IP"),
        (&several, "no shim: too many open files"),
    ] {
        let found = read(watching(), log).unwrap();
        assert_eq!((found.count, found.error.as_deref(), found.pods.len()), (1, Some(error), 1), "{log}");
    }
}

#[test]
fn neither_an_unwatched_pod_nor_a_secret_is_published() {
    let line = failed("[hr/payroll-0] payroll-0_hr: no route to https://cni:hunter2@ipam", "hr/payroll-0");
    let found = read(watching(), &line).unwrap();
    assert!(found.error.as_ref().unwrap().starts_with("[NAMESPACE/POD] POD_NAMESPACE: no route"), "{found:?}");
    assert!(found.pods.is_empty() && !format!("{found:?}").contains("hunter2"), "{found:?}");

    let long = read(watching(), &failed(&"payroll-0 ".repeat(999), "hr/payroll-0")).unwrap();
    assert!(long.count == 1 && !format!("{long:?}").contains("payroll"), "{long:?}");
}

#[test]
fn errors_about_containers_and_what_the_operator_turned_off_are_not_counted() {
    let line = failed("no IP", "dev/web");
    let quoted = format!("{HEADER} \"Error syncing pod, skipping\" err={line:?} pod=\"dev/web\"");

    assert_eq!(read(watching(), &quoted), None);
    assert_eq!(
        read(PodSettings { ignored: vec![IgnoredWorkload::Namespace("dev".into())], ..watching() }, &line),
        None
    );
    assert_eq!(read(PodSettings { warns_of_sandboxes: false, ..watching() }, &line), None);
}

#[test]
fn the_count_outlasts_a_restart_of_k3s_and_ends_after_ten_quiet_minutes() {
    let line = failed("no IP", "dev/web");
    let count = |tally: &ErrorTally, minute| tally.summary(Duration::from_mins(minute)).sandboxes.map(|it| it.count);
    let mut tally = ErrorTally::default();

    tally.add_line(&line, Duration::ZERO, None);
    tally.begin_run();
    tally.add_line(r#"level=info msg="Starting k3s v1.34.3+k3s1""#, Duration::from_mins(1), None);
    tally.add_line(&line, Duration::from_mins(9), None);
    assert_eq!([18, 19].map(|minute| count(&tally, minute)), [Some(2), None]);

    tally.add_line(&line, Duration::from_mins(19), None);
    assert_eq!(count(&tally, 19), Some(1));
}

proptest! {
    #[test]
    fn any_fields_give_one_short_line(fields in r#"( err=| pod="|kube-system/|a/b"|[<>"\\/ ]|\PC{0,40}){0,30}"#) {
        let error = read(watching(), &format!("{HEADER} {SANDBOX_FAILURE_MESSAGE:?}{fields}")).and_then(|found| found.error);
        prop_assert!(error.is_none_or(|error| error.chars().count() <= MAX_LINE && !error.contains(char::is_control)));
    }
}
