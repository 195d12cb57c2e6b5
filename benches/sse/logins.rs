//! The connect rate with a warm cache of HTTP authentication, relative to File RBAC.
//!
//! File RBAC has plain passwords, its fastest setting. Every client has its own user. The two nodes
//! take turns, and the medians are compared.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use socket2::SockRef;
use troupemq_load::encode;
use troupemq_mqtt::packet::{Connect, ConnectProperties};
use troupemq_mqtt::{Packet, ProtocolVersion};

use crate::common::Failure;
use crate::common::environment::Program;
use crate::common::report::Report;
use crate::common::rounds::median;

const RATIO_MIN: f64 = 0.8;
const ROUNDS: usize = 5;
const THREADS: usize = 4;
/// Logins that each thread has in progress.
const BATCH: usize = 25;
pub(crate) const PASSWORD: &str = "secret";
const ANSWER: &str = r#"{"result":"allow","permissions":[{"topic":"dev/${{clientid}}/#"}]}"#;

pub(crate) fn run(program: &Program, count: usize, report: &mut Report) -> Result<(), Failure> {
    let folder = rbac_folder(count, PASSWORD, "PLAIN")?;
    let users = (0..count).collect::<Vec<_>>();
    let start = |inside: String| {
        super::start(
            program,
            &format!("<security><authentication>{inside}</authentication></security>"),
        )
    };
    let rbac = start(format!(
        "<file-rbac><folder>{}</folder></file-rbac>",
        folder.path().display()
    ))?;
    let http = start(format!(
        "<http><url>http://{}/</url><cache-ttl>3600</cache-ttl></http>",
        start_service()?
    ))?;
    let rbac_address = rbac.nodes[0].mqtt;
    let http_address = http.nodes[0].mqtt;
    rate(rbac_address, &users)?;
    let cold = rate(http_address, &users)?;
    let [by_file, by_http] = medians([&|| rate(rbac_address, &users), &|| {
        rate(http_address, &users)
    }])?;
    let cached = http.nodes[0].samples()["troupemq_http_auth_logins_total{result=\"cached\"}"];
    assert_eq!(
        cached,
        (ROUNDS * count) as f64,
        "every login after the first round comes from the cache"
    );
    report.add(
        "Connects per second, File RBAC",
        program.name,
        format!("{by_file:.0}"),
        None,
    );
    report.add(
        "Connects per second, HTTP with an empty cache",
        program.name,
        format!("{cold:.0}"),
        None,
    );
    let value = format!(
        "{by_http:.0} ({:.0} % of File RBAC)",
        100.0 * by_http / by_file
    );
    let goal = Some((
        ">= 80 % of File RBAC".to_owned(),
        by_http >= RATIO_MIN * by_file,
    ));
    report.add(
        "Connects per second, HTTP with a warm cache",
        program.name,
        value,
        goal,
    );
    Ok(())
}

/// Alternates between two measurements, and returns the median of each.
pub(crate) fn medians(
    measures: [&dyn Fn() -> Result<f64, Failure>; 2],
) -> Result<[f64; 2], Failure> {
    let mut values = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        for (values, measure) in values.iter_mut().zip(measures) {
            values.push(measure()?);
        }
    }
    Ok(values.map(|values| median(&values)))
}

/// `kind` is the `password-type` of `secret`.
pub(crate) fn rbac_folder(
    users: usize,
    secret: &str,
    kind: &str,
) -> Result<tempfile::TempDir, Failure> {
    let folder = tempfile::tempdir()?;
    let mut xml = String::from("<file-rbac><users>");
    for number in 0..users {
        write!(
            xml,
            "<user><name>u{number}</name><password>{secret}</password><roles><id>r</id></roles></user>"
        )?;
    }
    xml += "</users><roles><role><id>r</id><permissions><permission><topic>dev/${{clientid}}/#</topic></permission></permissions>\
            </role></roles></file-rbac>";
    fs::write(folder.path().join("credentials.xml"), xml)?;
    let settings = format!(
        "<extension-configuration><password-type>{kind}</password-type></extension-configuration>"
    );
    fs::write(folder.path().join("extension-config.xml"), settings)?;
    Ok(folder)
}

/// Starts a service that allows everyone. Its threads end with the process.
fn start_service() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|stream| drop(thread::spawn(|| serve(stream))))
    });
    Ok(address)
}

fn serve(stream: TcpStream) -> io::Result<()> {
    let response = format!(
        "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{ANSWER}",
        ANSWER.len()
    );
    let mut stream = BufReader::new(stream);
    // A request ends with the only closing brace of its body.
    while stream.skip_until(b'}')? > 0 {
        stream.get_mut().write_all(response.as_bytes())?;
    }
    Ok(())
}

/// Connects and disconnects each of the users.
pub(crate) fn rate(server: SocketAddr, users: &[usize]) -> Result<f64, Failure> {
    let began = Instant::now();
    let count = users.len();
    thread::scope(|scope| {
        let parts = users.chunks(count.div_ceil(THREADS));
        let threads: Vec<_> = parts
            .map(|part| {
                scope.spawn(move || {
                    part.chunks(BATCH)
                        .try_for_each(|batch| log_in(server, batch))
                })
            })
            .collect();
        threads
            .into_iter()
            .try_for_each(|thread| thread.join().unwrap())
    })?;
    Ok(count as f64 / began.elapsed().as_secs_f64())
}

fn log_in(server: SocketAddr, users: &[usize]) -> Result<(), Failure> {
    let mut streams = Vec::new();
    for number in users {
        let connect = Connect {
            protocol: ProtocolVersion::V3_1_1,
            clean_start: true,
            keep_alive: 0,
            client_id: format!("c{number}").into(),
            will: None,
            username: Some(format!("u{number}").into()),
            password: Some(PASSWORD.into()),
            properties: ConnectProperties::default(),
        };
        let mut stream = TcpStream::connect(server)?;
        stream.write_all(&encode(
            &Packet::Connect(Box::new(connect)),
            ProtocolVersion::V3_1_1,
        ))?;
        // A reset leaves no socket in TIME_WAIT, which would use up the local ports.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        streams.push(stream);
    }
    for mut stream in streams {
        let mut connack = [0; 4];
        stream.read_exact(&mut connack)?;
        if connack != [0x20, 2, 0, 0] {
            return Err(format!("a login was refused with return code {}", connack[3]).into());
        }
    }
    Ok(())
}
