//! The results of a test run, from nextest's JUnit files or from the output of `cargo test`.

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outcome {
    Passed,
    /// It returned early, because the machine lacks something.
    Skipped,
    /// The results do not list it.
    Absent,
    /// It failed, or is ignored.
    NotPassed,
}

pub(crate) struct Results<'a>(Vec<Test<'a>>);

struct Test<'a> {
    /// The module path within its crate, and the function.
    name: &'a str,
    outcome: Outcome,
    /// `cargo test` prints no times.
    seconds: Option<f64>,
}

impl<'a> Results<'a> {
    pub(crate) fn parse(files: &[&'a str], skipped: &[&str]) -> Self {
        let mut tests: Vec<Test<'a>> = Vec::new();
        for &text in files {
            if text.starts_with("<?xml") {
                tests.extend(text.split("<testcase").skip(1).map(from_junit));
            } else {
                tests.extend(text.lines().filter_map(from_line));
            }
        }
        for test in tests.iter_mut().filter(|test| skipped.contains(&test.name)) {
            test.outcome = test.outcome.max(Outcome::Skipped);
        }
        Self(tests)
    }

    /// The outcome of `path::function`. The path of a unit test does not give its module, so the
    /// worst of the tests with that function name counts.
    pub(crate) fn of(&self, cited: &str) -> Outcome {
        let (path, function) = cited.split_once("::").expect("path::function");
        let file = path.strip_prefix("cluster-tests/").unwrap_or_default();
        let module = file
            .trim_end_matches(".rs")
            .trim_end_matches("/mod")
            .replace('/', "::");
        let is_cited = |test: &&Test<'_>| {
            test.name.starts_with(&module) && test.name.rsplit("::").next() == Some(function)
        };
        self.0
            .iter()
            .filter(is_cited)
            .map(|test| test.outcome)
            .max()
            .unwrap_or(Outcome::Absent)
    }

    /// Names and seconds, the longest first.
    pub(crate) fn longest(&self, count: usize) -> Vec<(&'a str, f64)> {
        let mut timed: Vec<_> = self
            .0
            .iter()
            .filter_map(|test| Some((test.name, test.seconds?)))
            .collect();
        timed.sort_by(|one, other| other.1.total_cmp(&one.1));
        timed.truncate(count);
        timed
    }
}

/// Parses what follows `<testcase`. The output of a test is escaped there, so it holds no tags.
fn from_junit(element: &str) -> Test<'_> {
    let (tag, children) = element.split_once('>').expect("the tag is closed");
    let attribute = |name: &str| tag.split_once(&format!(" {name}=\""))?.1.split('"').next();
    let has_passed = !["<failure", "<error", "<skipped"]
        .iter()
        .any(|child| children.contains(child));
    Test {
        name: attribute("name").expect("a test has a name"),
        outcome: if has_passed {
            Outcome::Passed
        } else {
            Outcome::NotPassed
        },
        seconds: attribute("time").and_then(|time| time.parse().ok()),
    }
}

fn from_line(line: &str) -> Option<Test<'_>> {
    let (name, verdict) = line.strip_prefix("test ")?.split_once(" ... ")?;
    let outcome = if verdict == "ok" {
        Outcome::Passed
    } else {
        Outcome::NotPassed
    };
    Some(Test {
        name: name.trim_end_matches(" - should panic"),
        outcome,
        seconds: None,
    })
}

#[test]
fn only_a_test_that_ran_and_passed_counts() {
    let junit = r#"<?xml version="1.0"?><testsuite name="t">
        <testcase name="a::b::passes" classname="t" timestamp="x" time="1.5"/>
        <testcase name="a::b::fails" classname="t" time="7.0"><failure type="test failure">x</failure></testcase>
        <testcase name="a::returns_early" classname="t" time="0.1"></testcase>
        <testcase name="a::b::ignored" classname="t"><skipped/></testcase>
        <testcase name="codec::tests::unit" classname="u" time="0.2"></testcase></testsuite>"#;
    let output = "running 5 tests\ntest a::b::passes ... ok\ntest a::b::fails ... FAILED\ntest a::returns_early ... ok\n\
                  test a::b::ignored ... ignored, why\ntest codec::tests::unit ... ok\ntest result: FAILED.";
    for text in [junit, output] {
        let results = Results::parse(&[text], &["a::returns_early"]);
        for (cited, expected) in [
            ("cluster-tests/a/b.rs::passes", Outcome::Passed),
            ("src/mqtt/codec.rs::unit", Outcome::Passed),
            ("cluster-tests/a/mod.rs::returns_early", Outcome::Skipped),
            ("cluster-tests/a/b.rs::fails", Outcome::NotPassed),
            ("cluster-tests/a/b.rs::ignored", Outcome::NotPassed),
            ("cluster-tests/a/b.rs::absent", Outcome::Absent),
            ("cluster-tests/a/c.rs::passes", Outcome::Absent),
        ] {
            assert_eq!(results.of(cited), expected, "{cited} in {text}");
        }
    }
    assert_eq!(
        Results::parse(&[junit], &[]).longest(2),
        [("a::b::fails", 7.0), ("a::b::passes", 1.5)]
    );
    let both_tiers = Results::parse(&[junit, "test a::c::later ... ok"], &[]);
    for cited in [
        "cluster-tests/a/b.rs::passes",
        "cluster-tests/a/c.rs::later",
    ] {
        assert_eq!(both_tiers.of(cited), Outcome::Passed, "{cited}");
    }
}
