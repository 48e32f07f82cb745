//! Frames of the ring as they come over the wire, before anybody knows whose they are.
//!
//! The daemon runs without a cipher here: behind AES-256-GCM a stranger gets no further than to the tag, and what is asked for is
//! what stands before and behind it: the head, sessions, numbers that were seen, and the ring.

use std::net::UdpSocket;

use crate::living::{self, CLUSTER, Living};
use crate::steps::{put, steps};

/// In `what`: the head is a good one, and only the rest is as the input has it.
const HEAD: u8 = 1;
/// Its session and number rise.
const FRESH: u8 = 2;
const TAG: usize = 16;

thread_local! {
    static SOCKET: UdpSocket = {
        let socket = UdpSocket::bind(("127.0.0.2", 0)).expect("a socket on the loopback");
        socket.connect(("127.0.0.1", living::with(|living| living.port))).expect("an address");
        socket
    };
}

/// daemon/src/ring/seal.rs has the layout. Slot 1 is a peer whose life was accepted.
fn frame(session: u64, number: u64, message: &[u8]) -> Vec<u8> {
    let mut frame = b"RBR1".to_vec();
    frame.extend([1, 0, 1, 0]);
    for word in [CLUSTER, session, number] {
        frame.extend(word.to_le_bytes());
    }
    frame.extend(message);
    frame.extend([0; TAG]);
    frame
}

pub(super) fn run(input: &[u8]) {
    for (number, (what, bytes)) in (1..).zip(steps(input)) {
        let frame = match what & (HEAD | FRESH) {
            HEAD => frame(1, 1, bytes),
            0 | FRESH => bytes.to_vec(),
            _ => frame(u64::from(what), number, bytes),
        };
        // One that no datagram has room for cannot come.
        let _ = SOCKET.with(|socket| socket.send(&frame));
    }
    living::with(Living::settle);
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let wake = [4, 1, 1, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0];
    let (mut whole, mut inside) = (Vec::new(), Vec::new());
    put(&mut whole, 0, &frame(7, 1, &wake));
    put(&mut whole, 0, &frame(7, 1, &wake));
    put(&mut whole, 0, &frame(6, 2, &wake));
    put(&mut inside, HEAD | FRESH, &wake);
    put(&mut inside, HEAD, &wake);
    vec![whole, inside]
}
