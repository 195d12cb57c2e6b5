//! Spreads the clients of a failed server evenly over the others, as a load balancer does.

use std::sync::atomic::{AtomicUsize, Ordering};

/// For each server, the number of clients that have left it.
pub(crate) struct Balancer(Vec<AtomicUsize>);

/// One client's search for a server. It tries all servers before it repeats one.
pub(crate) struct Attempts<'a> {
    balancer: &'a Balancer,
    /// The number that selects the present server and the source address in a `Target`.
    pub(crate) server: usize,
    /// The positions of the servers that have failed before the present one.
    failed: Vec<usize>,
}

impl Balancer {
    pub(crate) fn new(servers: usize) -> Self {
        Self((0..servers).map(|_| AtomicUsize::new(0)).collect())
    }

    pub(crate) fn begin_at(&self, server: usize) -> Attempts<'_> {
        Attempts {
            balancer: self,
            server,
            failed: Vec::new(),
        }
    }
}

impl Attempts<'_> {
    /// Whether a server besides the present one has not been tried.
    pub(crate) fn has_untried(&self) -> bool {
        self.failed.len() + 1 < self.balancer.0.len()
    }

    /// Leaves the present server for an untried one, round-robin. The source address stays.
    pub(crate) fn change_server(&mut self) {
        let departures = &self.balancer.0;
        let present = self.server % departures.len();
        if !self.has_untried() {
            self.failed.clear();
        }
        self.failed.push(present);
        let untried: Vec<usize> = (0..departures.len())
            .filter(|server| !self.failed.contains(server))
            .collect();
        if !untried.is_empty() {
            let turn = departures[present].fetch_add(1, Ordering::Relaxed);
            self.server = self.server - present + untried[turn % untried.len()];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The clients of each server, after those of the servers that are `down` have moved.
    fn clients_by_server(servers: usize, down: &[usize]) -> Vec<usize> {
        let balancer = Balancer::new(servers);
        let mut counts = vec![0; servers];
        for number in 0..1200 {
            let mut attempts = balancer.begin_at(number);
            while down.contains(&(attempts.server % servers)) {
                assert!(attempts.has_untried());
                attempts.change_server();
            }
            assert_eq!(attempts.server / servers, number / servers, "the source");
            counts[attempts.server % servers] += 1;
        }
        counts
    }

    #[test]
    fn the_clients_of_failed_servers_are_spread_evenly() {
        assert_eq!(clients_by_server(3, &[0]), [0, 600, 600]);
        assert_eq!(clients_by_server(3, &[0, 2]), [0, 1200, 0]);
        assert_eq!(clients_by_server(5, &[3]), [300, 300, 300, 0, 300]);
        let counts = clients_by_server(5, &[0, 1]);
        assert!(
            counts[2..].iter().all(|count| count.abs_diff(400) <= 40),
            "{counts:?}"
        );
    }

    #[test]
    fn a_client_tries_every_server_before_it_repeats_one() {
        for servers in 1..=4 {
            let balancer = Balancer::new(servers);
            let mut attempts = balancer.begin_at(0);
            for _ in 0..3 {
                let mut tried = vec![attempts.server];
                while attempts.has_untried() {
                    attempts.change_server();
                    tried.push(attempts.server);
                }
                let last = attempts.server;
                attempts.change_server();
                assert_eq!(attempts.server == last, servers == 1);
                assert!(tried.len() + 1 >= servers, "{tried:?}");
                tried.sort_unstable();
                assert!(tried.windows(2).all(|pair| pair[0] != pair[1]), "{tried:?}");
            }
        }
    }
}
