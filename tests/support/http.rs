//! Requests to the HTTP endpoint of a node.
//!
//! Invariant: each request has a connection of its own, which no proxy of the environment gets. Any status is a reply.

use std::io::{BufRead, BufReader};
use std::net::SocketAddr;

use serde_json::Value;
use ureq::http::{Request, Response};
use ureq::{Agent, Body};

use crate::waiting::DEADLINE;

/// The name and the value of each header.
pub type Headers<'a> = &'a [(&'a str, &'a str)];

/// A whole reply.
#[derive(Debug)]
pub struct Page {
    pub status: u16,
    pub body: String,
}

/// The events of a console, each of which is a state of its node.
pub struct Events {
    pub status: u16,
    lines: std::io::Lines<BufReader<ureq::BodyReader<'static>>>,
}

/// Sends a request, and returns the reply before its body is read.
pub fn send(address: SocketAddr, method: &str, path: &str, headers: Headers<'_>) -> Response<Body> {
    let config = Agent::config_builder().proxy(None).http_status_as_error(false).max_redirects(0);
    let agent = config.timeout_connect(Some(DEADLINE)).timeout_per_read(Some(DEADLINE)).build().new_agent();
    let mut request = Request::builder().method(method).uri(format!("http://{address}{path}"));
    for &(name, value) in headers {
        request = request.header(name, value);
    }
    agent.run(request.body(()).expect("the request is valid")).expect("the node answers")
}

pub fn get(address: SocketAddr, path: &str) -> Page {
    get_with(address, path, &[])
}

pub fn get_with(address: SocketAddr, path: &str, headers: Headers<'_>) -> Page {
    let mut reply = send(address, "GET", path, headers);
    Page {
        status: reply.status().as_u16(),
        body: reply.body_mut().read_to_string().expect("the body is text"),
    }
}

/// Opens the events of the console.
pub fn events(address: SocketAddr, headers: Headers<'_>) -> Events {
    let reply = send(address, "GET", "/events", headers);
    Events { status: reply.status().as_u16(), lines: BufReader::new(reply.into_body().into_reader()).lines() }
}

impl Iterator for Events {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        self.lines.find_map(|line| {
            let line = line.expect("the events go on or end");
            Some(serde_json::from_str(line.strip_prefix("data: ")?).expect("an event is JSON"))
        })
    }
}

/// The address of the endpoint that a node has named last in its log.
pub fn logged_address(log: &str) -> SocketAddr {
    let (_, url) = log.rsplit_once("http://").expect("the endpoint is logged");
    url.split(['/', ' ', '\n']).next().and_then(|address| address.parse().ok()).expect("an address")
}
