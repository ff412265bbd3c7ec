//! Unless a comment says otherwise, the outputs are constructed after those of Debian 12's programs.

use super::*;
use crate::MAX_LINE;
use proptest::prelude::*;

/// Recorded from PostgreSQL 15.18 on Debian 12.
const PG_CTL: &str = "Error: /usr/lib/postgresql/15/bin/pg_ctl /usr/lib/postgresql/15/bin/pg_ctl start \
    -D /var/lib/postgresql/15/main -l /var/log/postgresql/postgresql-15-main.log -s -o  \
    -c config_file=\"/etc/postgresql/15/main/postgresql.conf\"  exited with status 1:\n";

fn quote(output: &str, always: AlwaysQuote) -> String {
    error_excerpt(output, always, MAX_LINE).unwrap_or_default()
}

fn postgres(lines: &[&str]) -> String {
    let log = lines.iter().map(|line| format!("2027-01-01 03:10:15.081 UTC [4711] {line}\n")).collect::<Vec<_>>();
    quote(
        &format!("{PG_CTL}{}pg_ctl: could not start server\nExamine the log output.\n", log.concat()),
        AlwaysQuote::LastLine,
    )
}

#[test]
fn a_refused_configuration_is_quoted_with_the_line_that_names_the_option() {
    for (log, expected) in [
        (
            "[Warning] Could not increase number of max_open_files\n[Note] InnoDB: started\n\
             [ERROR] mariadbd: unknown variable 'max_conections=500'\n[ERROR] Aborting\n",
            "[ERROR] mariadbd: unknown variable 'max_conections=500' / [ERROR] Aborting",
        ),
        (
            "nginx: [emerg] unknown directive \"lsten\" in nginx.conf:3\nnginx: configuration file test failed\n",
            "nginx: [emerg] unknown directive \"lsten\" in nginx.conf:3 / nginx: configuration file test failed",
        ),
        (
            "*** FATAL CONFIG FILE ERROR (Redis 7.0.15) ***\nReading the configuration file, at line 9\n\
             >>> 'maxmemroy 1gb'\nBad directive\n",
            "*** FATAL CONFIG FILE ERROR (Redis 7.0.15) *** / Reading the configuration file, at line 9 / \
             >>> 'maxmemroy 1gb' / Bad directive",
        ),
    ] {
        assert_eq!(quote(log, AlwaysQuote::LastLine), expected);
    }
}

#[test]
fn a_lines_own_level_outranks_its_words() {
    for (line, is_error) in [
        ("[2027-01-05 12:06:58 +0000] [811] [CRITICAL] WORKER TIMEOUT (pid:812)", true),
        ("[Tue Jan 05 12:06:58 2027] [core:crit] [pid 7] no memory", true),
        ("2027-01-05 12:06:58 SEVERE pool is empty", true),
        ("[ERROR] no info about user 7; warning: retrying", true),
        ("failed to get info from db", true),
        (r#"{"msg":"pool is empty","level":"crit"}"#, true),
        ("E0105 12:06:58.123456 7 pool.go:9] pool is empty", true),
        ("I0105 12:06:58.123456 7 pool.go:9] 0 jobs failed", false),
        ("[2027-01-05 12:06:58 +0000] [811] [INFO] Error log reopened", false),
        ("INFO:root:0 jobs failed", false),
        ("2027-01-05T12:06:58Z\tinfo\t0 jobs failed", false),
        (r#"{"level":"info","msg":"GET /error"}"#, false),
        ("level=warning msg=\"FATAL is no level\"", false),
        ("Warning: cannot read the cache", false),
    ] {
        assert_eq!(is_error_line(line), is_error, "{line}");
    }
}

#[test]
fn the_most_repeated_line_is_found_whatever_its_numbers() {
    let log: String =
        (1..=3).map(|n| format!("12:0{n} worker {n} is gone\n12:0{n} [INFO] worker {n} boots\n")).collect();
    assert_eq!(most_repeated_line(&(log + "reloaded"), MAX_LINE).unwrap(), "12:03 worker 3 is gone");
    assert_eq!(most_repeated_line("using password=swordfish", MAX_LINE).unwrap(), "using password=[masked]");
    assert_eq!(most_repeated_line("\n", MAX_LINE), None);
}

#[test]
fn a_launchers_command_line_loses_its_options_before_an_error_is_cut() {
    let typo = postgres(&[
        "LOG:  unrecognized configuration parameter \"shared_bufers\" in file \"/etc/postgresql/15/main/postgresql.conf\" line 816",
        "FATAL:  configuration file \"/etc/postgresql/15/main/postgresql.conf\" contains errors",
    ]);
    assert_eq!(
        typo,
        "Error: …/pg_ctl …/pg_ctl start … exited with status 1: / \
         LOG: unrecognized configuration parameter \"shared_bufers\" in file \"…/postgresql.conf\" line 816 / \
         FATAL: configuration file \"…/postgresql.conf\" contains errors / \
         pg_ctl: could not start server / Examine the log output."
    );

    let short = "error: `tar -c -z -f x.tgz` failed";
    assert_eq!(quote(short, AlwaysQuote::LastLine), short);
}

#[test]
fn an_indented_cause_is_quoted_and_a_usage_text_is_not() {
    for (log, expected) in [
        (
            "\"command failed\" err=<\n\tyaml: errors:\n\t  line 3: password=hunter2\n > output=<\n\tprivate\n >\n",
            "\"command failed\" err=< yaml: errors: line 3: password=[masked] >",
        ),
        (
            "Error: cannot start\n\nCaused by:\n    0: open db\n    1: disk is full\n",
            "Error: cannot start / Caused by: 0: open db 1: disk is full",
        ),
        (
            "flag provided but not defined: -old\nUsage of app:\n  -new string\n",
            "flag provided but not defined: -old / Usage of app:",
        ),
    ] {
        assert_eq!(quote(log, AlwaysQuote::LastLine), expected);
    }
}

#[test]
fn a_heading_and_a_banner_do_not_displace_the_fatal_line() {
    let fatal = "FATAL: could not write lock file \"postmaster.pid\": No space left on device";
    let quote = postgres(&[
        "LOG:  starting PostgreSQL 15.8 (Debian 15.8-0+deb12u1) on x86_64-pc-linux-gnu, compiled by gcc, 64-bit",
        "LOG:  listening on IPv4 address \"127.0.0.1\", port 5432",
        "LOG:  listening on Unix socket \"/var/run/postgresql/.s.PGSQL.5432\"",
        fatal,
        "LOG:  database system is shut down",
    ]);
    assert!(quote.contains(fatal) && !quote.contains("starting PostgreSQL"), "{quote}");
}

#[test]
fn earlier_errors_do_not_hide_the_one_that_ended_the_run() {
    let calm = "error: client went away\n".to_owned() + &"served a request\n".repeat(20);
    assert_eq!(
        quote(&format!("{calm}panic: bad page\n"), AlwaysQuote::LastLine),
        "error: client went away / panic: bad page"
    );
    assert_eq!(quote(&format!("{calm}port in use\n"), AlwaysQuote::LastLine), "error: client went away / port in use");

    let noisy = "error: a\nerror: b\nerror: c\nerror: d\npanic: bad page\n";
    assert_eq!(quote(noisy, AlwaysQuote::Nothing), "error: a / error: b / error: d / panic: bad page");
}

#[test]
fn a_commands_first_line_is_quoted_although_only_its_help_sounds_like_an_error() {
    let curl = "  % Total    % Received\n\r  0     0    0\r  0     0    0\n\
                curl: (60) SSL certificate problem: self-signed certificate\n\
                More details here: https://curl.se/docs/sslcerts.html\n\n\
                curl failed to verify the legitimacy of the server and therefore could not\n\
                establish a secure connection to it. To learn more about this situation and\n\
                how to fix it, please visit the web page mentioned above.\n";
    let quote = quote(curl, AlwaysQuote::FirstAndLastLine);
    assert!(quote.starts_with("curl: (60) SSL certificate problem: self-signed certificate / "), "{quote}");
}

#[test]
fn a_repeated_line_is_quoted_once_and_hides_no_other_error() {
    let retries = String::from_iter((8..13).map(|second| format!("04:18:{second} error: db is locked\n")));
    assert_eq!(quote(&retries, AlwaysQuote::FirstAndLastLine), "04:18:12 error: db is locked");
    assert_eq!(
        quote(&format!("{retries}fatal: bad page\n{retries}bye\n"), AlwaysQuote::LastLine),
        "fatal: bad page / 04:18:12 error: db is locked / bye"
    );
    assert_eq!(quote("error: got 401\nerror: got 503\n", AlwaysQuote::LastLine), "error: got 401 / error: got 503");
}

#[test]
fn stack_frames_are_skipped() {
    let log = "starting\nError: Cannot find module 'x'\n    at onError (a.js:1)\n\nNode.js v22.1.0\n";
    assert_eq!(quote(log, AlwaysQuote::Nothing), "Error: Cannot find module 'x'");
    assert_eq!(quote("panic: bad page\nlog.(*L).Panicf(0xc0, 1)\n", AlwaysQuote::LastLine), "panic: bad page");
    assert_eq!(quote("  only indented\n", AlwaysQuote::LastLine), "only indented");
    assert_eq!(error_excerpt("starting\n", AlwaysQuote::Nothing, MAX_LINE), None);
    assert_eq!(error_excerpt("\n", AlwaysQuote::LastLine, MAX_LINE), None);
}

#[test]
fn a_cut_exposes_no_part_of_a_secret() {
    for padding in 0..120 {
        let line = format!("error {} password=zqjzqjzqj {}", "x".repeat(padding), "y".repeat(120 - padding));
        let quote = error_excerpt(&line, AlwaysQuote::LastLine, 80).unwrap();
        assert!(!quote.contains(['z', 'q', 'j']), "{quote}");
    }
}

proptest! {
    #[test]
    fn the_first_and_the_last_error_are_quoted_within_the_limit(
        between in prop::collection::vec("(error )?([a-z漢]{1,9} ){1,60}", 0..30),
        rest in "([a-z]{1,9} ){0,90}",
    ) {
        // The level `info` marks a line as no error.
        prop_assume!(!rest.split(' ').any(|word| word == "info"));

        let output = format!("error one {rest}\n{}\nerror two {rest}\nbye", between.join("\n"));
        let quote = quote(&output, AlwaysQuote::LastLine);
        prop_assert!(quote.starts_with("error one") && quote.contains("error two"), "{}", quote);
        prop_assert!(quote.ends_with("bye") && quote.chars().count() <= MAX_LINE, "{}", quote);
    }
}
