//! A mock of one repository's issues, constructed from the documentation of GitHub's REST API, version 2022-11-28.

use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

pub const REPOSITORY: &str = "acme/pages";
pub const TOKEN: &str = "github_pat_constructed";

#[derive(Clone, Debug, Default)]
pub struct Issue {
    pub title: String,
    pub body: Option<String>,
    pub comments: Vec<String>,
    pub is_closed: bool,
    pub is_pull_request: bool,
}

#[derive(Default)]
pub struct Repository {
    /// An issue's number is its index plus one.
    pub issues: Vec<Issue>,
    /// Whether to hang up after the next issue is created, instead of answering.
    pub loses_next_creation: bool,
}

struct Request {
    method: String,
    path: String,
    query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Value,
}

pub struct GitHub {
    pub url: String,
    repository: Arc<Mutex<Repository>>,
}

impl GitHub {
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let github = Self { url: format!("http://{}", listener.local_addr().unwrap()), repository: Arc::default() };

        let repository = Arc::clone(&github.repository);
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // A node that is stopped may hang up.
                let _ = serve(&stream, &repository);
            }
        });
        github
    }

    pub fn repository(&self) -> MutexGuard<'_, Repository> {
        self.repository.lock().unwrap()
    }

    pub fn issues(&self) -> Vec<Issue> {
        self.repository().issues.clone()
    }
}

fn serve(mut stream: &TcpStream, repository: &Mutex<Repository>) -> io::Result<()> {
    let request = read_request(stream)?;
    let mut repository = repository.lock().unwrap();
    let count = repository.issues.len();
    let (status, body) = repository.answer(&request);
    if repository.issues.len() > count && std::mem::take(&mut repository.loses_next_creation) {
        return Ok(());
    }

    let body = body.to_string();
    write!(stream, "HTTP/1.1 {status} X\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}", body.len())
}

fn read_request(stream: &TcpStream) -> io::Result<Request> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > 2 {}

    let mut words = head.split(' ');
    let method = words.next().unwrap_or_default().to_owned();
    let target = words.next().unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let pair = |(name, value): (&str, &str)| (name.to_lowercase(), value.to_owned());
    let query = query.split('&').filter_map(|part| part.split_once('=')).map(pair).collect();
    let headers: BTreeMap<_, _> = head.lines().filter_map(|line| line.split_once(": ")).map(pair).collect();

    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    stream.read_exact(&mut body)?;
    Ok(Request {
        method,
        path: path.to_owned(),
        query,
        headers,
        body: serde_json::from_slice(&body).unwrap_or_default(),
    })
}

fn error(status: u16, message: &str) -> (u16, Value) {
    (status, json!({ "message": message }))
}

impl Repository {
    fn answer(&mut self, request: &Request) -> (u16, Value) {
        if !request.headers.contains_key("user-agent") {
            return error(403, "Request forbidden by administrative rules");
        }
        if request.headers.get("authorization") != Some(&format!("Bearer {TOKEN}")) {
            return error(401, "Bad credentials");
        }
        let Some(rest) = request.path.strip_prefix(&format!("/repos/{REPOSITORY}/issues")) else {
            return error(404, "Not Found");
        };

        let text = |field: &str| request.body[field].as_str().map(str::to_owned);
        let parts: Vec<_> = rest.split('/').skip(1).collect();
        let index = parts.first().and_then(|number| number.parse::<usize>().ok()?.checked_sub(1));
        match (request.method.as_str(), &parts[..], index.filter(|index| *index < self.issues.len())) {
            ("GET", [], _) => (200, self.list(&request.query)),
            ("POST", [], _) => {
                let Some(title) = text("title") else { return error(422, "Validation Failed") };
                self.issues.push(Issue { title, body: text("body"), ..Issue::default() });
                (201, self.show(self.issues.len() - 1))
            }
            ("POST", [_, "comments"], Some(index)) => {
                let Some(body) = text("body") else { return error(422, "Validation Failed") };
                self.issues[index].comments.push(body);
                (201, request.body.clone())
            }
            ("PATCH", [_], Some(index)) => {
                self.issues[index].is_closed = request.body["state"] == "closed";
                (200, self.show(index))
            }
            _ => error(404, "Not Found"),
        }
    }

    /// One page of issues and pull requests, newest first.
    fn list(&self, query: &BTreeMap<String, String>) -> Value {
        let number = |name: &str, default: usize| query.get(name).map_or(default, |value| value.parse().unwrap());
        let per_page = number("per_page", 30).min(100);
        let state = query.get("state").map_or("open", String::as_str);

        let all = (0..self.issues.len()).rev().map(|index| self.show(index));
        let wanted = all.filter(|issue| state == "all" || issue["state"] == state);
        wanted.skip((number("page", 1) - 1) * per_page).take(per_page).collect()
    }

    fn show(&self, index: usize) -> Value {
        let issue = &self.issues[index];
        let state = if issue.is_closed { "closed" } else { "open" };
        let mut shown = json!({ "number": index + 1, "title": issue.title, "body": issue.body, "state": state });
        if issue.is_pull_request {
            shown["pull_request"] = json!({});
        }
        shown
    }
}
