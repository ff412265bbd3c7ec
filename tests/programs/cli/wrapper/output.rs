//! Tests what a tick's output becomes in the wrapper's log. The CLIs' events are constructed.

use super::*;
use std::fs;
use std::io::{BufRead as _, BufReader};

/// Sends each line of the wrapper's stdout as it is printed.
fn follow_stdout(wrapper: &mut Wrapper) -> impl Fn() -> String + use<> {
    let stdout = BufReader::new(wrapper.child.stdout.take().unwrap());
    let (sender, lines) = std::sync::mpsc::channel();
    std::thread::spawn(move || stdout.lines().try_for_each(|line| sender.send(line.unwrap())));
    move || lines.recv_timeout(PATIENCE).expect("another line")
}

#[test]
fn a_running_tick_logs_its_calls_and_its_answer_but_no_result() {
    let node = Node::new("tick_interval = '1h'\n");
    fs::write(node.file(".netrc"), "machine git login otto password plum-and-pear\n").unwrap();
    let mut wrapper = node.wrap(
        r#"say() { echo '{"type":"'$1'","session_id":"s","message":{"content":['"$2"']}}'; }
        say assistant '{"type":"tool_use","id":"t","name":"Bash","input":{"command":"cat ~/.netrc"}}'
        until [ -e $D/go ]; do sleep 0.01; done
        say user '{"type":"tool_result","tool_use_id":"t","content":"'"$(cat ~/.netrc)"'"}'
        say assistant '{"type":"text","text":"It has plum-and-pear."}'"#,
    );
    let next_line = follow_stdout(&mut wrapper);

    assert_eq!(next_line(), "call: Bash cat ~/.netrc");
    fs::write(node.file("go"), "").unwrap();
    assert_eq!([next_line(), next_line()], ["ok: Bash cat ~/.netrc", "model: It has [masked]."]);
}

#[test]
fn other_output_is_masked_even_if_a_secret_spans_two_reads() {
    let node = Node::new("tick_interval = '1h'\n");
    fs::write(node.file(".git-credentials"), "https://otto:plum%2fand-pear@git\n").unwrap();
    let mut wrapper = node.wrap(
        r"printf 'first\nI use plum/a'
        until [ -e $D/go ]; do sleep 0.01; done
        printf 'nd-pear\n%8182s password=hunter2\n\342\200\256last\n' ''",
    );
    let next_line = follow_stdout(&mut wrapper);

    assert_eq!(next_line(), "first");
    fs::write(node.file("go"), "").unwrap();
    assert_eq!(next_line(), "I use [masked]");
    assert_eq!([next_line(), next_line()].concat().trim(), "password=[masked]");
    assert_eq!(next_line(), "last");
}

#[tokio::test]
async fn a_password_that_a_tick_has_stored_is_masked_in_its_error_line() {
    let node = Node::new("tick_interval = '1h'\n");
    let wrapper = node.wrap("echo password plum-and-pear >~/.netrc; echo 'Error: plum-and-pear is wrong' >&2; exit 1");
    wrapper.ended(1).await;

    let mut client = WrapperServiceClient::new(wrapper.connect().await.channel);
    let ticks = client.ticks(v1::TicksRequest::default()).await.unwrap().into_inner();
    assert_eq!(ticks.error_line(), "Error: [masked] is wrong");
}
