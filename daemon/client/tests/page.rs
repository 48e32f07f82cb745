//! The conversation that `daemon/client/README.md` shows is what the code says, byte by byte.

use bytes::{Bytes, BytesMut};
use ringbeat_client::wire::{Answer, Piece, Request, VERSION, kind};
use ringbeat_client::{Member, Reason};

const PAGE: &str = include_str!("../README.md");

/// Who speaks, and the bytes; a line that begins with spaces goes on with the one before.
fn shown() -> Vec<(String, Vec<u8>)> {
    let conversation = PAGE.split("```text\n").nth(1).and_then(|rest| rest.split("```").next());
    let mut frames: Vec<(String, Vec<u8>)> = Vec::new();
    for line in conversation.expect("a conversation").lines() {
        let (who, rest) = line.split_at(9);
        if !who.trim().is_empty() {
            frames.push((who.trim().to_owned(), Vec::new()));
        }
        let bytes = rest.split("  ").next().unwrap_or_default().split(' ');
        let bytes = bytes.map(|byte| u8::from_str_radix(byte, 16).expect("two digits"));
        frames.last_mut().expect("somebody speaks").1.extend(bytes);
    }
    frames
}

fn request(request: &Request) -> (String, Vec<u8>) {
    let mut bytes = BytesMut::new();
    request.put(&mut bytes);
    ("program".to_owned(), bytes.to_vec())
}

fn answer(answer: &Answer) -> (String, Vec<u8>) {
    let mut bytes = BytesMut::new();
    answer.put(&mut bytes);
    ("daemon".to_owned(), bytes.to_vec())
}

#[test]
fn the_page_shows_what_is_said() {
    let (own, group) = (Member { node: 2, pid: 666 }, Bytes::from_static(b"log"));
    let (piece, bytes) = (Piece::default(), Bytes::from_static(b"hi"));
    let said = [
        request(&Request::Hello { version: VERSION }),
        answer(&Answer::Welcome { version: VERSION, own }),
        request(&Request::Join { group: group.clone() }),
        answer(&Answer::Done { of: kind::JOIN }),
        answer(&Answer::Configuration {
            group: group.clone(),
            members: vec![own],
            left: Vec::new(),
            joined: vec![(own, Reason::Join)],
        }),
        request(&Request::Send { group: group.clone(), piece, bytes: bytes.clone() }),
        answer(&Answer::Message { group, from: own, piece, bytes }),
        answer(&Answer::FlowControl { enabled: true }),
    ];
    for (said, shown) in said.iter().zip(shown()) {
        assert_eq!(*said, shown);
    }
    assert_eq!(said.len(), shown().len());
}
