//! Tests the service manager inside `up` with real processes: exits, process trees, restarts and the warden's requests.
//!
//! The service manager reaps every child of this process, so the tests run one at a time. The service manager
//! recognises the warden by pid, so one test starts this binary as the warden ([`socket::ASK`]). That extra role needs
//! a custom `main`.

/// Lists a module's tests, each under its function's name.
macro_rules! tests {
    ($($name:ident),* $(,)?) => {
        pub const TESTS: &[crate::Test] = &[$((stringify!($name), || crate::on_runtime($name()))),*];
    };
}

mod acts;
mod runs;
mod socket;
mod stage;

use libtest_mimic::{Arguments, Trial};
use std::process::ExitCode;

type Test = (&'static str, fn());

fn main() -> ExitCode {
    let words: Vec<_> = std::env::args().skip(1).collect();
    if let [socket::ASK, socket, request, answer] = words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        on_runtime(socket::ask_and_write(socket.as_ref(), request, answer.as_ref()));
        return ExitCode::SUCCESS;
    }
    let mut args = Arguments::from_args();
    args.test_threads = Some(1);
    let tests = [runs::TESTS, acts::TESTS, socket::TESTS].into_iter().flatten();
    let trials = tests.map(|&(name, test)| {
        Trial::test(name, move || {
            test();
            Ok(())
        })
    });
    libtest_mimic::run(&args, trials.collect()).exit_code()
}

fn on_runtime(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(test);
}
