//! Tests the shipped command that pages through GitHub's issues. It only ever meets the mock.

mod mock;

use crate::{LOGIN, QUOTA, start, write};
use mock::{APP_TOKEN, GitHub, Issue, REPOSITORY, RateLimit, TOKEN};
use std::process::{Command, Output};
use std::time::{Duration, SystemTime};
use testkit::local::Node;
use testkit::local::wait_until;

const SCRIPT: &str = "deploy/paging/page-github";

/// What zeta-bft gives the command.
#[derive(Clone, Copy)]
struct Page<'a> {
    repository: &'a str,
    token: &'a str,
    key: &'a str,
    status: &'a str,
    text: &'a str,
}

const PAGE: Page<'static> =
    Page { repository: REPOSITORY, token: TOKEN, key: "zeta/a/shop", status: "firing", text: "a: shop is down" };

impl Page<'_> {
    fn run(self, github: &GitHub) -> Output {
        let token = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&token, format!("{}\n", self.token)).unwrap();

        // No file can grow, as on a full disk.
        let mut command = Command::new("sh");
        command.args(["-c", r#"trap '' XFSZ; ulimit -f 0; exec "$0" "$@""#, &testkit::in_repository(SCRIPT)]);
        command.args([self.repository, &github.url, self.text]).env("ZETA_BFT_PAGE_TOKEN_FILE", token.path());
        let fixed = [("NODE", "a"), ("SUBJECT", "shop"), ("CAUSE", "crash_loop")];
        for (name, value) in [("KEY", self.key), ("STATUS", self.status), ("TEXT", self.text)].iter().chain(&fixed) {
            command.env(format!("ZETA_BFT_PAGE_{name}"), value);
        }
        command.output().unwrap()
    }

    #[track_caller]
    fn deliver(self, github: &GitHub) {
        let output = self.run(github);
        assert!(output.status.success(), "{output:?}");
    }
}

const RESOLVED: Page<'static> = Page { status: "resolved", ..PAGE };
const LISTING_DELAY: Duration = Duration::from_secs(3);

fn node_that_pages(github: &GitHub) -> Node {
    let node = start("command_resolved = true\n");
    let command = format!("command = ['{}', '{REPOSITORY}', '{}']", testkit::in_repository(SCRIPT), github.url);
    let config = node.read("etc/node.toml");
    let old = config.lines().rfind(|line| line.starts_with("command = ")).unwrap();
    write(&node, "etc/node.toml", &config.replace(old, &command));
    write(&node, "etc/keys/page-command-token", TOKEN);
    node
}

#[test]
fn an_outage_is_one_github_issue_despite_a_lost_response_and_a_changed_cause() {
    let github = GitHub::start();
    github.repository().listing_delay = LISTING_DELAY;
    let node = node_that_pages(&github);

    assert_eq!(node.ask(&["test-page"]), "command: delivered\n");
    assert!(matches!(&github.issues()[..], [test] if test.is_closed), "{:?}", github.issues());

    let comments = || github.issues().get(1).map(|issue| issue.comments.join("\n")).unwrap_or_default();
    github.repository().loses_next_creation = true;
    write(&node, "error", QUOTA);
    wait_until("the issue is opened", || {
        github.issues().get(1).is_some_and(|it| it.body.as_ref().unwrap().contains(QUOTA))
    });
    write(&node, "error", LOGIN);
    wait_until("the new cause is a comment", || comments().contains("not logged in"));
    write(&node, "error", "");
    wait_until("the issue is closed", || github.issues()[1].is_closed);

    let [_, issue] = &github.issues()[..] else { panic!("{:?}", github.issues()) };
    assert_eq!(issue.title, "a: otto (environment)");
    assert!(issue.comments.last().unwrap().contains("resolved: otto works again"), "{issue:?}");
    assert!(!node.read("log").contains(TOKEN));

    write(&node, "error", QUOTA);
    wait_until("the next outage has its own issue", || github.issues().len() == 3);
}

#[test]
fn each_line_of_a_page_is_inside_a_code_block_on_github() {
    let github = GitHub::start();
    let page = Page { text: "a: \"@octocat #1 ```\" | Next step: `ls` $(id)\n@acme/all\r<img src=x> -->", ..PAGE };
    page.deliver(&github);
    page.deliver(&github);

    let block = "    a: \"@octocat #1 ```\"\n    Next step: `ls` $(id)\n    @acme/all\n    <img src=x> -->";
    let issue = github.issues().remove(0);
    assert_eq!(issue.title, "a: shop (crash_loop)");
    assert_eq!(issue.body.unwrap(), format!("<!-- zeta-bft zeta%2Fa%2Fshop -->\n\n{block}"));
    assert_eq!(issue.comments, [block]);
}

#[test]
fn only_the_problems_own_github_issue_is_closed_among_hundreds() {
    let github = GitHub::start();
    PAGE.deliver(&github);
    let own = github.issues().remove(0);
    let other = Issue { body: Some("text ".repeat(400)), ..own.clone() };
    github.repository().issues.extend(vec![other; 250]);
    github.repository().issues.push(Issue { is_pull_request: true, ..own.clone() });
    Page { key: "zeta/a/shop/crashes_often", text: own.body.as_ref().unwrap(), ..PAGE }.deliver(&github);
    Page { key: "zeta/b/shop", ..PAGE }.deliver(&github);

    // The second is a retry.
    for _ in 0..2 {
        RESOLVED.deliver(&github);
    }

    let issues = github.issues();
    assert_eq!(issues.len(), 254);
    assert!(issues[0].is_closed && issues[0].comments.len() == 1, "{:?}", issues[0]);
    assert!(issues[1..].iter().all(|issue| !issue.is_closed && issue.comments.is_empty()));
}

#[test]
fn a_wrong_github_token_or_repository_fails_the_page_and_says_why() {
    let github = GitHub::start();
    for (page, expected) in [
        (Page { token: "", ..PAGE }, "put a GitHub token into"),
        (Page { token: "hunter2", ..PAGE }, "HTTP 401; the token is wrong"),
        (Page { repository: "acme/typo", ..PAGE }, "HTTP 404; check the repository's name"),
        (Page { repository: "acme/typo", status: "resolved", ..PAGE }, "HTTP 404"),
        (Page { repository: "pages", ..PAGE }, "expected OWNER/REPOSITORY"),
    ] {
        let output = page.run(&github);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && error.contains(expected) && !error.contains("hunter2"), "{output:?}");
    }
    assert!(github.issues().is_empty());
}

#[test]
fn a_command_in_a_page_keeps_its_pipe_on_github() {
    let github = GitHub::start();
    let text = "a: disk full | Next step: Run `du -xh / | sort -h | tail`. | otto (openai-codex) says: \"unknown\"";
    Page { text, ..PAGE }.deliver(&github);

    let block =
        "    a: disk full\n    Next step: Run `du -xh / | sort -h | tail`.\n    otto (openai-codex) says: \"unknown\"";
    assert!(github.issues()[0].body.as_ref().unwrap().ends_with(block), "{:?}", github.issues());
}

#[test]
fn outages_in_quick_succession_each_have_one_issue_although_githubs_list_is_late() {
    let github = GitHub::start();
    github.repository().listing_delay = LISTING_DELAY;
    for page in [PAGE, RESOLVED, PAGE, PAGE] {
        page.deliver(&github);
    }

    let states: Vec<_> = github.issues().iter().map(|issue| (issue.is_closed, issue.comments.len())).collect();
    assert_eq!(states, [(true, 1), (false, 1)]);
}

#[test]
fn a_locked_github_issue_gets_a_successor_and_both_are_closed() {
    let github = GitHub::start();
    PAGE.deliver(&github);
    github.repository().issues[0].is_locked = true;
    for page in [PAGE, PAGE, RESOLVED] {
        page.deliver(&github);
    }

    let states: Vec<_> = github.issues().iter().map(|issue| (issue.is_closed, issue.comments.len())).collect();
    assert_eq!(states, [(true, 0), (true, 2)]);
}

#[test]
fn another_users_github_issue_with_the_marker_gets_no_page() {
    for token in [TOKEN, APP_TOKEN] {
        let github = GitHub::start();
        let body = Some("<!-- zeta-bft zeta%2Fa%2Fshop -->".to_owned());
        github.repository().issues.push(Issue { body, author: "stranger".into(), ..Issue::default() });
        for page in [PAGE, RESOLVED] {
            Page { token, ..page }.deliver(&github);
        }

        let states: Vec<_> = github.issues().iter().map(|issue| (issue.is_closed, issue.comments.len())).collect();
        assert_eq!(states, [(false, 0), (true, 1)], "{token}");
    }
}

#[test]
fn a_digest_opens_no_github_issue() {
    let github = GitHub::start();
    Page { status: "digest", ..PAGE }.deliver(&github);
    assert_eq!(github.repository().requests, 0);
}

#[test]
fn page_github_passes_on_how_long_a_rate_limit_lasts() {
    let reset = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() + 900;
    for (status, headers, expected) in [
        (403, "Retry-After: 120\r\n".to_owned(), 120..=120),
        (403, format!("X-RateLimit-Remaining: 0\r\nX-RateLimit-Reset: {reset}\r\n"), 600..=900),
        (403, format!("X-RateLimit-Remaining: 7\r\nX-RateLimit-Reset: {reset}\r\n"), 60..=60),
        (429, "Retry-After: a[$(id)]\r\n".to_owned(), 60..=60),
    ] {
        let github = GitHub::start();
        github.repository().rate_limit = Some(RateLimit { status, headers });
        let output = PAGE.run(&github);

        let said = String::from_utf8_lossy(&output.stdout);
        let seconds = said.trim_end().strip_prefix("retry-after ").and_then(|seconds| seconds.parse::<u64>().ok());
        assert!(!output.status.success() && seconds.is_some_and(|it| expected.contains(&it)), "{output:?}");
        assert_eq!(github.repository().requests, 1);
    }
}

#[test]
fn the_warden_waits_as_long_as_githubs_rate_limit_asks() {
    let github = GitHub::start();
    github.repository().rate_limit = Some(RateLimit { status: 403, headers: "Retry-After: 75\r\n".into() });
    let node = node_that_pages(&github);
    write(&node, "error", QUOTA);

    let retry = || node.read("log").lines().find(|line| line.contains("will retry")).map(str::to_owned);
    wait_until("the delivery has failed", || retry().is_some());
    assert!(retry().unwrap().contains("again_in_s=75"), "{:?}", retry());
}
