//! A suite is a table of scenes. This file selects them, runs them on each cluster size, and prints
//! the report.

use std::time::Instant;

use super::Failure;
use super::environment::{self, Program, Scenes};
use super::nodes::{GRACE_PERIOD_S, Shape, Trio};
use super::report::Report;

/// The features of the broker that Cargo builds with the runner.
const FEATURES: [(&str, bool); 4] = [
    ("grpc", cfg!(feature = "grpc")),
    ("kafka", cfg!(feature = "kafka")),
    ("mongodb", cfg!(feature = "mongodb")),
    ("postgresql", cfg!(feature = "postgresql")),
];

pub(crate) struct Suite {
    pub name: &'static str,
    pub about: &'static str,
    pub scenes: &'static [Scene],
    /// The Cargo feature that the broker needs.
    pub feature: Option<&'static str>,
    pub order: Order,
    /// Runs before the first scene, for example to check the settings.
    pub prepare: fn() -> Result<(), Failure>,
    /// Its variables without the prefix `TROUPEMQ_BENCH`, for the command that repeats a run.
    pub variables: &'static [&'static str],
    /// Whether its scenes use [`environment::seed`].
    pub is_seeded: bool,
    /// Whether a failed scene counts as a missed goal. Otherwise it ends the run.
    pub continues_on_error: bool,
    /// Lines to print after the report.
    pub notes: &'static [&'static str],
    /// Returns false if a goal was missed.
    pub run: fn(&Self) -> Result<bool, Failure>,
}

/// How scenes are combined with the cluster sizes of `TROUPEMQ_BENCH_NODES`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// Each scene runs once, and chooses its own nodes.
    Once,
    /// A scene runs on all sizes before the next scene.
    ByScene,
    /// All scenes run on a size before the next size.
    BySize,
}

type Play = fn(&mut Run<'_>) -> Result<(), Failure>;

pub(crate) struct Scene {
    name: &'static str,
    about: &'static str,
    is_optional: bool,
    play: Play,
}

/// One scene on one cluster size.
pub(crate) struct Run<'a> {
    pub program: &'a Program,
    pub nodes: usize,
    pub report: &'a mut Report,
}

impl Suite {
    pub(crate) const fn new(name: &'static str, about: &'static str) -> Self {
        Self {
            name,
            about,
            scenes: &[],
            feature: None,
            order: Order::Once,
            prepare: || Ok(()),
            variables: &[],
            is_seeded: false,
            continues_on_error: false,
            notes: &[],
            run: Self::run_scenes,
        }
    }

    pub(crate) fn describe(&self) {
        println!("{}: {}", self.name, self.about);
        self.scenes
            .iter()
            .for_each(|scene| println!("    {:<18} {}", scene.name, scene.about));
    }

    fn run_scenes(&self) -> Result<bool, Failure> {
        let began = Instant::now();
        let steps = self.steps()?;
        self.check_feature()?;
        let program = Program::under_test()?;
        (self.prepare)()?;
        let seed = if self.is_seeded {
            format!("SEED={} ", environment::seed()?)
        } else {
            String::new()
        };
        let command = format!(
            "{seed}{}make bench-{}",
            environment::variables(self.variables).concat(),
            self.name
        );
        let mut report = Report::new(&command, environment::is_quick());
        for (scene, nodes) in steps {
            let size = if self.order == Order::Once {
                String::new()
            } else {
                format!(", {}", size_name(nodes))
            };
            eprintln!("{}{size} ({} s)", scene.name, began.elapsed().as_secs());
            let mut run = Run {
                program: &program,
                nodes,
                report: &mut report,
            };
            if let Err(error) = (scene.play)(&mut run) {
                if !self.continues_on_error {
                    return Err(format!("{}: {error}", scene.name).into());
                }
                run.add_goal(
                    scene.name,
                    format!("not run to its end: {error}"),
                    "",
                    false,
                );
            }
        }
        let is_reached = report.finish(began.elapsed());
        self.notes.iter().for_each(|note| println!("{note}"));
        Ok(is_reached)
    }

    /// The selected scenes, each with a cluster size. A suite with one scene ignores the selection.
    fn steps(&self) -> Result<Vec<(&'static Scene, usize)>, Failure> {
        let mut scenes: Vec<&'static Scene> = self.scenes.iter().collect();
        if scenes.len() > 1 {
            let selection = Scenes::read(self.scenes.iter().map(|scene| scene.name))?;
            scenes.retain(|scene| selection.wants(scene.name, scene.is_optional));
        }
        let sizes = if self.order == Order::Once {
            vec![1]
        } else {
            environment::cluster_sizes()?
        };
        Ok(if self.order == Order::BySize {
            sizes
                .iter()
                .flat_map(|&nodes| scenes.iter().map(move |&scene| (scene, nodes)))
                .collect()
        } else {
            scenes
                .iter()
                .flat_map(|&scene| sizes.iter().map(move |&nodes| (scene, nodes)))
                .collect()
        })
    }

    /// The features of a program that `TROUPEMQ_BENCH_BROKER` names are unknown.
    fn check_feature(&self) -> Result<(), Failure> {
        match self.feature {
            Some(feature)
                if FEATURES.contains(&(feature, false))
                    && environment::text("TROUPEMQ_BENCH_BROKER").is_none() =>
            {
                Err(format!(
                    "the broker needs `--features {feature}`; add it, or set TROUPEMQ_BENCH_BROKER"
                )
                .into())
            }
            _ => Ok(()),
        }
    }
}

impl Scene {
    pub(crate) const fn new(name: &'static str, about: &'static str, play: Play) -> Self {
        Self {
            name,
            about,
            is_optional: false,
            play,
        }
    }

    /// Makes it run only if it is selected.
    pub(crate) const fn optional(self) -> Self {
        Self {
            is_optional: true,
            ..self
        }
    }
}

impl Run<'_> {
    /// Starts the nodes with more sections of configuration, and waits until leadership is
    /// balanced.
    pub(crate) fn start(&self, queue_max: usize, more: &str) -> Result<Trio, Failure> {
        let trio = Trio::start_as(
            self.program,
            &Shape {
                nodes: self.nodes,
                queue_max,
                grace_period_s: Some(GRACE_PERIOD_S),
                more,
                ..Shape::default()
            },
        )?;
        trio.wait_spread()?;
        Ok(trio)
    }

    /// Reports a figure, labelled with the cluster size.
    pub(crate) fn add_for(
        &mut self,
        program: &'static str,
        what: &str,
        value: String,
        goal: Option<(&str, bool)>,
    ) {
        let what = format!("{what}, {}", size_name(self.nodes));
        self.report.add(
            &what,
            program,
            value,
            goal.map(|(goal, is_met)| (goal.to_owned(), is_met)),
        );
    }

    pub(crate) fn add(&mut self, what: &str, value: String, goal: Option<(&str, bool)>) {
        self.add_for(self.program.name, what, value, goal);
    }

    pub(crate) fn add_goal(&mut self, what: &str, value: String, goal: &str, is_met: bool) {
        self.add(what, value, Some((goal, is_met)));
    }
}

fn size_name(nodes: usize) -> String {
    match nodes {
        1 => "one node".to_owned(),
        3 => "three nodes".to_owned(),
        _ => format!("{nodes} nodes"),
    }
}
