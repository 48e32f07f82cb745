//! Looks from inside the process, at real sockets.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::ops::RangeInclusive;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::time::{Duration, Instant};

use crate::common::{MONITOR, Network, Stand, free_port, is_root, must, stand, stand_in};
use ringbeat_agents::{Agent, Check, Code, Every, Outcome, Report};

fn look(stand: &Stand, check: &Check) -> Outcome {
    let mut order = stand.new_order("web", MONITOR, Agent::Check(check.clone()));
    order.timeout = Duration::from_secs(2);
    stand.run(order)
}

#[test]
fn who_accepts_and_who_does_not() {
    let Some(stand) = stand() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address");
    assert_eq!(look(&stand, &Check::Tcp(address)).code, Code::TimedOut, "only the kernel has taken it");
    std::thread::spawn(move || listener.incoming().collect::<Vec<_>>());
    assert_eq!(look(&stand, &Check::Tcp(address)).code, Code::Success);
    let nobody = SocketAddr::from(([127, 0, 0, 1], free_port()));
    assert_eq!(look(&stand, &Check::Tcp(nobody)).code, Code::NotRunning);
    // It accepts, and says nothing.
    let mute = Check::Http { address, path: "/".to_owned(), host: None, statuses: Vec::new() };
    assert_eq!(look(&stand, &mute).code, Code::TimedOut);

    let path = stand.path("socket");
    let unix = Check::Unix(path.clone());
    assert_eq!(look(&stand, &unix).code, Code::NotRunning);
    let unix_listener = UnixListener::bind(&path).expect("a socket");
    assert_eq!(look(&stand, &unix).code, Code::TimedOut);
    // It keeps the first two connections open, and closes the third at once.
    let server = std::thread::spawn(move || {
        let kept: Vec<_> = unix_listener.incoming().take(2).collect();
        drop((unix_listener.accept(), kept));
    });
    assert_eq!([(); 2].map(|()| look(&stand, &unix).code), [Code::Success; 2]);
    server.join().expect("the server");
    assert_eq!(look(&stand, &unix).code, Code::NotRunning, "a socket that nobody listens at");
}

#[test]
fn a_server_is_well_if_its_status_is_right() {
    let Some(stand) = stand() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("its address");
    // It answers with the status that its path names.
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut question = String::new();
            let _ = BufReader::new(&stream).read_line(&mut question);
            let status = question.split(['/', ' ']).nth(2).unwrap_or_default();
            let hint = if status == "304" { "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" } else { "" };
            let _ = stream
                .write_all(&[format!("{hint}HTTP/1.1 {status} ").as_bytes(), b"Sch\xf6n\r\n\r\n"].concat());
        }
    });
    let told = |status: u16, statuses: &[RangeInclusive<u16>]| {
        let (path, statuses) = (format!("/{status}"), statuses.to_vec());
        look(&stand, &Check::Http { address, path, host: None, statuses })
    };
    assert_eq!([200, 304, 399].map(|status| told(status, &[]).code), [Code::Success; 3]);
    assert_eq!([199, 400, 503].map(|status| told(status, &[]).code), [Code::Generic; 3]);
    let wanted = [200..=299, 401..=401];
    assert_eq!([200, 299, 401].map(|status| told(status, &wanted).code), [Code::Success; 3]);
    assert_eq!([199, 300, 400, 402].map(|status| told(status, &wanted).code), [Code::Generic; 4]);
    assert_eq!(told(304, &wanted).reason, "HTTP status 304");
}

#[test]
fn a_pid_file_names_somebody_who_lives() {
    let Some(stand) = stand() else { return };
    let file = stand.path("pid");
    let process = Check::Process { pid_file: file.clone() };
    assert_eq!(look(&stand, &process).code, Code::NotRunning, "there is no file");
    let own = std::process::id();
    for (text, code) in [
        (format!("{own}\n"), Code::Success),
        // As PostgreSQL has it.
        (format!("{own}\n/var/lib/postgresql/17/main\n1767225600\n5432\n"), Code::Success),
        (i32::MAX.to_string(), Code::NotRunning),
        ("soon\n".to_owned(), Code::Generic),
        (String::new(), Code::Generic),
    ] {
        std::fs::write(&file, &text).expect("a file");
        assert_eq!(look(&stand, &process).code, code, "{text:?}");
    }
    std::fs::remove_file(&file).expect("it is there");
    must(&format!("mkfifo {}", file.display()));
    assert_eq!(look(&stand, &process).code, Code::Generic, "a pipe that nobody writes to");
}

#[test]
fn a_pid_file_may_be_a_link_to_a_file_and_to_nothing_else() {
    let Some(stand) = stand() else { return };
    let file = stand.path("pid");
    std::fs::write(&file, std::process::id().to_string()).expect("a file");
    let told = |name: &str, to: &Path| {
        let link = stand.path(name);
        symlink(to, &link).expect("a link");
        let outcome = look(&stand, &Check::Process { pid_file: link });
        (outcome.code, outcome.reason)
    };
    assert_eq!(told("file", &file).0, Code::Success);
    assert_eq!(told("nothing", &stand.path("none")).0, Code::NotRunning);
    let wrong = (Code::Generic, "the pid file is not a regular file".to_owned());
    assert_eq!(told("device", Path::new("/dev/null")), wrong);
    assert_eq!(told("folder", stand.folder.path()), wrong);
}

#[test]
fn a_server_that_waits_for_data_before_it_accepts_is_checked_too() {
    let Some(stand) = stand() else { return };
    for (accepts, code) in [(1, Code::Success), (0, Code::TimedOut)] {
        let server = format!(
            "import socket, time\ns = socket.create_server(('127.0.0.1', 0))\ns.setsockopt(6, socket.TCP_DEFER_ACCEPT, 30)\n\
             print(s.getsockname()[1], flush=True)\nkept = [s.accept() for _ in range({accepts})]\ntime.sleep(60)"
        );
        let mut python = std::process::Command::new("python3");
        let Ok(mut server) = python.args(["-c", &server]).stdout(std::process::Stdio::piped()).spawn() else {
            return;
        };
        let mut port = String::new();
        std::io::BufRead::read_line(
            &mut std::io::BufReader::new(server.stdout.take().expect("a pipe")),
            &mut port,
        )
        .expect("its port");
        let seen =
            look(&stand, &Check::Tcp(format!("127.0.0.1:{}", port.trim()).parse().expect("an address"))).code;
        server.kill().and_then(|()| server.wait()).expect("it ends");
        assert_eq!(seen, code);
    }
}

#[test]
fn a_server_that_goes_is_missed_within_milliseconds() {
    let Some(stand) = stand() else { return };
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let check = Check::Tcp(listener.local_addr().expect("its address"));
    let mut order = stand.new_order("web", MONITOR, Agent::Check(check));
    order.every = Some(Every { interval: Duration::from_millis(2), failures: 2 });
    let id = order.id;
    stand.agents.order(order);
    listener.accept().expect("the first check");
    assert_eq!(stand.outcome(id).code, Code::Success);
    listener.set_nonblocking(true).expect("a socket");
    let end = Instant::now() + Duration::from_millis(500);
    while Instant::now() < end {
        let _ = listener.accept();
    }
    assert_eq!(stand.wait_for(Duration::ZERO, |report| Some(report.clone())), None::<Report>, "all was well");
    let gone = Instant::now();
    drop(listener);
    assert_eq!(stand.outcome(id).code, Code::NotRunning);
    eprintln!("missed after {:?}", gone.elapsed());
}

#[test]
fn a_node_is_scored_by_what_it_reaches() {
    if !is_root() {
        return;
    }
    let network = Network::new("ping");
    let Some(stand) = stand_in(network.enter(), "/usr/lib/ocf") else { return };
    let address = |text: &str| text.parse::<IpAddr>().expect("an address");
    let all = ["192.0.2.1", "192.0.2.99", "127.0.0.1", "::1"].map(address).to_vec();
    let outcome = look(&stand, &Check::Reach { addresses: all, attempts: 3 });
    assert_eq!(outcome.code, Code::Success, "{outcome:#?}");
    assert_eq!(outcome.reached, ["192.0.2.1", "127.0.0.1", "::1"].map(address));
    let outcome = look(&stand, &Check::Reach { addresses: vec![address("192.0.2.99")], attempts: 1 });
    assert_eq!(outcome.code, Code::Generic);
    assert!(outcome.reached.is_empty());
}
