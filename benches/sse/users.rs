//! Built-in users: the time of an import, the cost of a login among few and among many users, and
//! the connect rate relative to File RBAC. The nodes of a comparison take turns, and the medians
//! are compared.

use std::fmt::Write as _;
use std::fs;
use std::num::NonZeroU32;
use std::ops::Range;
use std::process::Command;
use std::time::{Duration, Instant};

use troupemq_session::auth::password;

use super::logins::{PASSWORD, medians, rate, rbac_folder};
use crate::common::Failure;
use crate::common::environment::Program;
use crate::common::nodes::{Trio, free_address};
use crate::common::report::Report;

const FEW: usize = 1_000;
/// The default of `troupemq password hash`.
const FILE_ITERATIONS: u32 = 10_000;
/// The default of File RBAC's own hashing tool.
const CHEAP_ITERATIONS: u32 = 100;

/// `count` is the number of logins in a round.
pub(crate) fn run(program: &Program, count: usize, report: &mut Report) -> Result<(), Failure> {
    growth(program, count, report)?;
    storm(program, count, report)
}

/// Hashes of one iteration, so that hashing does not hide the cost of finding a user.
fn growth(program: &Program, count: usize, report: &mut Report) -> Result<(), Failure> {
    let hash = hashed(1);
    let part = count * 10;
    let many = count * 100;
    let small = Node::start(program)?;
    let large = Node::start(program)?;
    small.import(0..FEW, "passwordHash", &hash)?;
    let idle = large.trio.resident_bytes()[0];
    let took = large.import(0..part, "passwordHash", &hash)?;
    report.add(
        &format!("Import of {part} users with hashes"),
        program.name,
        format!("{:.1} s", took.as_secs_f64()),
        None,
    );
    for first in (part..many).step_by(part) {
        large.import(first..first + part, "passwordHash", &hash)?;
    }
    let each = large.trio.resident_bytes()[0].saturating_sub(idle) / many as u64;
    report.add(
        &format!("Resident memory per user among {many}"),
        program.name,
        format!("{each} bytes"),
        None,
    );
    let cost = |node: &Node<'_>, users: usize| {
        let before = node.trio.cpu_time();
        let spread = (0..count)
            .map(|login| login * 7919 % users)
            .collect::<Vec<_>>();
        rate(node.trio.nodes[0].mqtt, &spread)?;
        Ok(node.trio.cpu_time().saturating_sub(before).as_secs_f64() * 1e6 / count as f64)
    };
    let [among_few, among_many] = medians([&|| cost(&small, FEW), &|| cost(&large, many)])?;
    let goal = Some((
        "at most 10 % more".to_owned(),
        among_many <= 1.1 * among_few,
    ));
    let value = format!("{among_few:.0} and {among_many:.0} µs");
    report.add(
        &format!("CPU time of a login among {FEW} and {many} users"),
        program.name,
        value,
        goal,
    );
    Ok(())
}

fn storm(program: &Program, count: usize, report: &mut Report) -> Result<(), Failure> {
    let mut compare = |what: &str, node: &Node<'_>, iterations: u32, users: usize, least: f64| {
        let folder = rbac_folder(users, &hashed(iterations), "HASHED")?;
        let users = (0..users).collect::<Vec<_>>();
        let inside = format!(
            "<file-rbac><folder>{}</folder></file-rbac>",
            folder.path().display()
        );
        let file = super::start(
            program,
            &format!("<security><authentication>{inside}</authentication></security>"),
        )?;
        let [built_in, by_file] = medians([&|| rate(node.trio.nodes[0].mqtt, &users), &|| {
            rate(file.nodes[0].mqtt, &users)
        }])?;
        let goal = Some((
            format!(">= {:.0} % of File RBAC", least * 100.0),
            built_in >= least * by_file,
        ));
        let what = format!("Connects per second, built-in users and File RBAC, {what}");
        report.add(
            &what,
            program.name,
            format!("{built_in:.0} and {by_file:.0}"),
            goal,
        );
        Ok::<_, Failure>(())
    };
    let node = Node::start(program)?;
    let users = count / 5;
    let took = node.import(0..users, "password", PASSWORD)?;
    compare(
        "each with its default hash",
        &node,
        FILE_ITERATIONS,
        users,
        1.0,
    )?;
    node.import(0..count, "passwordHash", &hashed(CHEAP_ITERATIONS))?;
    // The same work is expected, so the goal allows for the spread between rounds.
    compare("the same hash", &node, CHEAP_ITERATIONS, count, 0.95)?;
    let value = format!("{:.0}", users as f64 / took.as_secs_f64());
    report.add(
        "Users per second in an import with plain passwords",
        program.name,
        value,
        None,
    );
    Ok(())
}

fn hashed(iterations: u32) -> String {
    password::hash(
        PASSWORD.as_bytes(),
        "salt",
        NonZeroU32::new(iterations).unwrap(),
    )
}

/// A node with built-in users and the role `r`.
struct Node<'a> {
    trio: Trio,
    program: &'a Program,
    url: String,
}

impl<'a> Node<'a> {
    fn start(program: &'a Program) -> Result<Self, Failure> {
        let address = free_address()?;
        let more = format!(
            "<security><authentication><built-in/></authentication></security>\
             <rest-api><enabled>true</enabled><listeners><http><port>{}</port></http></listeners></rest-api>",
            address.port()
        );
        let node = Self {
            trio: super::start(program, &more)?,
            program,
            url: format!("http://{address}"),
        };
        node.command(&["role", "set", "r", "--topic", "dev/${{clientid}}/#"])?;
        Ok(node)
    }

    fn command(&self, arguments: &[&str]) -> Result<(), Failure> {
        let output = Command::new(&self.program.path)
            .args(arguments)
            .args(["--url", &self.url])
            .output()?;
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into())
        }
    }

    /// Returns the time of the import.
    fn import(&self, users: Range<usize>, title: &str, secret: &str) -> Result<Duration, Failure> {
        let file = tempfile::NamedTempFile::new()?;
        let mut csv = format!("username,{title}\n");
        for number in users {
            writeln!(csv, "u{number},{secret}")?;
        }
        fs::write(file.path(), csv)?;
        let began = Instant::now();
        self.command(&[
            "user",
            "import",
            &file.path().to_string_lossy(),
            "--role",
            "r",
        ])?;
        Ok(began.elapsed())
    }
}
