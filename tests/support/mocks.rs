//! Servers on loopback that do what a test says.

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::{io, mem, thread};

use annulus_testbed::Proxy;

/// A listener on a free port, and its address.
pub fn listen() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound");
    (listener, address)
}

/// An address at which no process listens.
pub fn closed() -> SocketAddr {
    listen().1
}

/// Gives each connection, with its number from 0 on, to `each` on a thread of its own, until the tests end.
pub fn serve(each: impl FnOnce(usize, TcpStream) -> io::Result<()> + Clone + Send + 'static) -> SocketAddr {
    mem::ManuallyDrop::new(Proxy::start(listen().0, each).expect("a thread starts")).address()
}

/// Accepts only one connection. Returns the address as a target.
pub fn serve_one(only: impl FnOnce(TcpStream) + Send + 'static) -> String {
    let (listener, address) = listen();
    thread::spawn(move || only(listener.accept().expect("a client connects").0));
    address.to_string()
}
