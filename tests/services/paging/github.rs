//! Tests the shipped command that pages through GitHub's issues. It only ever meets the mock.

mod mock;

use crate::{LOGIN, QUOTA, start, write};
use mock::{GitHub, Issue, REPOSITORY, TOKEN};
use std::process::{Command, Output};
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

        let mut command = Command::new(testkit::in_repository(SCRIPT));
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

#[test]
fn an_outage_is_one_github_issue_despite_a_lost_response_and_a_changed_cause() {
    let github = GitHub::start();
    let node = start("command_resolved = true\n");
    let command = format!("command = ['{}', '{REPOSITORY}', '{}']", testkit::in_repository(SCRIPT), github.url);
    let config = node.read("etc/node.toml");
    let old = config.lines().rfind(|line| line.starts_with("command = ")).unwrap();
    write(&node, "etc/node.toml", &config.replace(old, &command));
    write(&node, "etc/keys/page-command-token", TOKEN);

    assert_eq!(node.ask(&["test-page"]), "command: delivered\n");
    assert!(matches!(&github.issues()[..], [test] if test.is_closed), "{:?}", github.issues());

    let comments = || github.issues().get(1).map(|issue| issue.comments.join("\n")).unwrap_or_default();
    github.repository().loses_next_creation = true;
    write(&node, "error", QUOTA);
    wait_until("the retry finds the issue", || comments().contains(QUOTA));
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
    github.repository().issues.extend(vec![Issue::default(); 250]);
    github.repository().issues.push(Issue { is_pull_request: true, ..own.clone() });
    Page { key: "zeta/a/shop/crashes_often", text: own.body.as_ref().unwrap(), ..PAGE }.deliver(&github);
    Page { key: "zeta/b/shop", ..PAGE }.deliver(&github);

    // The second is a retry.
    for _ in 0..2 {
        Page { status: "resolved", ..PAGE }.deliver(&github);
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
