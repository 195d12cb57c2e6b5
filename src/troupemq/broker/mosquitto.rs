//! Starts the authenticators of `<mosquitto-access>`, and reloads their files.

use std::sync::Weak;
use std::time::Duration;
use std::{io, thread};

use troupemq_server::reload::{self, FileState, ReloadStatus};

use crate::actor::auth::AuthService;
use crate::auth::Authenticator;
use crate::auth::mosquitto::{MosquittoPolicy, SessionAcls};
use crate::config::mosquitto::{MosquittoAccess, Policy, PolicyFiles};
use crate::config::settings::ListenerSettings;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The state of each file of a policy.
type FileStates = [Option<FileState>; 2];

/// The policies of `<mosquitto-access>`, with the state of their files.
pub(super) struct Policies(Vec<Watched>);

impl Policies {
    pub(super) fn load(access: &MosquittoAccess) -> Self {
        Self(access.policies.iter().map(Watched::new).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has_password_files(&self) -> bool {
        self.0
            .iter()
            .any(|watched| watched.policy.policy().password_file.is_some())
    }

    /// Returns a function that tells whether a listener has a policy.
    pub(super) fn cover(&self) -> impl Fn(&str) -> bool + Send + Sync + use<> {
        let policies: Vec<Policy> = self
            .0
            .iter()
            .map(|watched| watched.policy.policy().clone())
            .collect();
        move |listener| policies.iter().any(|policy| policy.covers(listener))
    }

    pub(super) fn all(&self) -> Vec<MosquittoPolicy> {
        self.0
            .iter()
            .map(|watched| watched.policy.clone())
            .collect()
    }

    pub(super) fn authenticators(&self) -> impl Iterator<Item = Box<dyn Authenticator>> {
        self.0
            .iter()
            .map(|watched| Box::new(watched.policy.clone()) as Box<dyn Authenticator>)
    }

    /// `is_shared` tells whether another authenticator can admit clients on a listener. A session
    /// does not record its authenticator, so only deliveries are checked there.
    pub(super) fn session_acls(
        &self,
        listeners: &[ListenerSettings],
        is_shared: impl Fn(&str) -> bool,
    ) -> Option<SessionAcls> {
        SessionAcls::new(listeners.iter().map(|ListenerSettings { name, port, .. }| {
            let policy = self
                .0
                .iter()
                .map(|watched| &watched.policy)
                .find(|policy| policy.policy().covers(name));
            (*port, policy.filter(|_| !is_shared(name)).cloned())
        }))
    }

    /// Reloads the files on a thread until the authenticators are dropped. After a change, the
    /// clients of `service` check their logins and permissions again.
    pub(super) fn watch(mut self, service: Weak<AuthService>) -> io::Result<()> {
        if self.is_empty() {
            return Ok(());
        }
        thread::Builder::new()
            .name("mosquitto-files".to_owned())
            .spawn(move || {
                let mut requests = 0;
                while self.0.iter().any(|watched| watched.policy.is_in_use()) {
                    let signalled = reload::wait_for_request(&mut requests, POLL_INTERVAL);
                    for watched in &mut self.0 {
                        match (watched.policy.policy().reload_on_sighup_only, signalled) {
                            (true, true) => watched.reload(&service),
                            (false, false) => watched.poll(&service),
                            // A signal must not shorten the interval for which a polled file is
                            // unchanged.
                            _ => {}
                        }
                    }
                }
            })?;
        Ok(())
    }
}

struct Watched {
    policy: MosquittoPolicy,
    loaded: FileStates,
    polled: FileStates,
    status: ReloadStatus,
}

impl Watched {
    fn new(policy: &Policy) -> Self {
        let states = states(policy);
        // The configuration check has just read the files and reported their warnings.
        let files = policy
            .load()
            .map(|(files, _)| files)
            .unwrap_or_else(|errors| {
                tracing::error!("allowing nothing until the file is corrected: {errors}");
                PolicyFiles::empty(policy)
            });
        Self {
            policy: MosquittoPolicy::new(policy.clone(), files),
            loaded: states,
            polled: states,
            status: ReloadStatus::new("the password and ACL files"),
        }
    }

    /// Reloads only files that have not changed for one interval. Half of an ACL file may lack a
    /// `deny` rule.
    fn poll(&mut self, service: &Weak<AuthService>) {
        let states = states(self.policy.policy());
        if std::mem::replace(&mut self.polled, states) != states || self.loaded == states {
            return;
        }
        self.loaded = states;
        self.reload(service);
    }

    fn reload(&mut self, service: &Weak<AuthService>) {
        let loaded = self.policy.policy().load();
        self.status.set_refused(loaded.is_err());
        match loaded {
            Ok((files, warnings)) => {
                warnings
                    .iter()
                    .for_each(|warning| tracing::warn!("{warning}"));
                if self.policy.replace(files) {
                    if let Some(service) = service.upgrade() {
                        service.notify_watchers();
                    }
                    tracing::info!("reloaded the password and ACL files");
                }
            }
            Err(errors) => tracing::error!("keeping the previous password and ACL files: {errors}"),
        }
    }
}

fn states(policy: &Policy) -> FileStates {
    [&policy.password_file, &policy.acl_file].map(|path| FileState::at(path.as_ref()?))
}
