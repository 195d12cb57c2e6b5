//! Mount points and `<authorize>`, as far as they involve several sections.

use std::collections::BTreeSet;

use super::authentication::{self, custom};
use super::listeners;
use crate::client_template;
use crate::mount_point::MountPoint;
use crate::render::Summary;
use crate::schema::View;
use crate::settings::{ListenerSettings, TopicGrammar};

#[derive(Debug, Clone, PartialEq)]
pub struct TopicAccess {
    /// The attributes that a mount point uses.
    pub mount_point_attributes: Vec<String>,
    /// The attributes that a mount point or a request to the authorization service uses.
    pub attribute_names: Vec<String>,
    /// `None` if any client may have no prefix. All mount points are then fixed.
    pub users_without_prefix: Option<BTreeSet<String>>,
    /// `None` if SSE is off.
    sse_mount_point: Option<String>,
    has_authorization_service: bool,
}

pub(super) fn read(root: &View<'_>, settings: &[ListenerSettings]) -> TopicAccess {
    let has_sse = enabled_sse(root).is_some();
    let of_sse = custom(root, "sse/mount-point").filter(|_| has_sse);
    let listeners = listeners::elements(root);
    let mount_points: Vec<_> = listeners
        .iter()
        .map(|listener| listener.at("mount-point"))
        .filter(View::exists)
        .chain(of_sse.clone())
        .collect();
    let authorize = authentication::authorize(root);
    refuse_kubemq(root, settings, mount_points.iter().chain(&authorize));

    let mount_point_attributes = attribute_names(&mount_points);
    let users_without_prefix = users_without_prefix(root);
    if users_without_prefix.is_some() {
        let unmounted = listeners.iter().cloned().chain(enabled_sse(root));
        for listener in unmounted.filter(|it| !it.at("mount-point").exists()) {
            listener.warning(
                "has no <mount-point>, so it refuses all clients except <users-without-prefix>; add the mount point if tenants log in here",
            );
        }
    } else if let Some(mount_point) = mount_points.iter().find(|it| depends_on_login(it)) {
        mount_point.error(
            "has a placeholder, but nothing says which users may have no prefix, and so reach all tenants; add \
             <users-without-prefix><name>..</name></users-without-prefix> to <security>, or <users-without-prefix/> for none",
        );
    }
    let fields: Vec<_> = authorize
        .iter()
        .flat_map(|authorize| authorize.all("field"))
        .map(|field| field.at("value"))
        .collect();
    TopicAccess {
        mount_point_attributes,
        users_without_prefix,
        attribute_names: attribute_names(&[mount_points, fields].concat()),
        sse_mount_point: has_sse.then(|| {
            of_sse
                .and_then(|element| element.content())
                .unwrap_or("none")
                .to_owned()
        }),
        has_authorization_service: authorize.is_some(),
    }
}

fn users_without_prefix(root: &View<'_>) -> Option<BTreeSet<String>> {
    let list = root.at("security/users-without-prefix");
    let names = list.all("name");
    list.exists().then(|| {
        names
            .iter()
            .filter_map(View::content)
            .map(str::to_owned)
            .collect()
    })
}

/// `verifies` says whether an authenticator checks the user names on the listener with this name.
pub(crate) fn warn_of_unverified_names(
    root: &View<'_>,
    listeners: &[ListenerSettings],
    verifies: impl Fn(&str) -> bool,
) {
    let names = listeners.iter().map(|listener| listener.name.as_str());
    let elements = listeners::elements(root);
    let sse = enabled_sse(root).map(|sse| ("sse", sse));
    let unverified: Vec<_> = names
        .zip(elements)
        .chain(sse)
        .filter(|(name, _)| !verifies(name))
        .collect();
    for element in unverified
        .iter()
        .filter_map(|(_, listener)| custom(listener, "mount-point"))
        .filter(depends_on_login)
    {
        element.warning(
            "has a placeholder, but no authenticator verifies clients here, so they can choose any user name and have no \
             attributes; add <authentication> or a password file",
        );
    }
    if let Some(authorize) = authentication::authorize(root).filter(|_| !unverified.is_empty()) {
        authorize.warning(
            "the service gets user names that no authenticator has verified; add one if it relies on them",
        );
    }
}

/// Another crate defines `<sse>`, so a schema may lack it.
fn enabled_sse<'a>(root: &View<'a>) -> Option<View<'a>> {
    root.schema()
        .find("sse/mount-point")
        .and(root.schema().find("sse/enabled"))?;
    custom(root, "sse").filter(|sse| sse.flag("enabled"))
}

fn depends_on_login(element: &View<'_>) -> bool {
    element
        .content()
        .and_then(|text| text.parse::<MountPoint>().ok())
        .is_some_and(|mount_point| !mount_point.is_fixed())
}

fn attribute_names(templates: &[View<'_>]) -> Vec<String> {
    let names: BTreeSet<&str> = templates
        .iter()
        .filter_map(View::content)
        .flat_map(client_template::attribute_names)
        .collect();
    names.into_iter().map(str::to_owned).collect()
}

/// KubeMQ's front ends accept the same logins, but neither add a prefix nor ask the service.
fn refuse_kubemq<'a, 'b: 'a>(
    root: &View<'_>,
    listeners: &[ListenerSettings],
    elements: impl Iterator<Item = &'a View<'b>>,
) {
    let other = if listeners
        .iter()
        .any(|listener| listener.topic_grammar == TopicGrammar::Kubemq)
    {
        "<topic-grammar>kubemq</topic-grammar>"
    } else if custom(root, "kubemq/grpc").is_some() {
        "<kubemq><grpc>"
    } else {
        return;
    };
    for element in elements {
        element.error(format!(
            "cannot be used together with {other}, because KubeMQ's clients would bypass it; remove one of them"
        ));
    }
}

impl TopicAccess {
    /// Nodes ignore a setting that only one of them has, and may give their listeners different
    /// names. So they compare both the listeners of equal name and the set of all mount points.
    pub(crate) fn print_for_comparison(&self, listeners: &[ListenerSettings], out: &mut Summary) {
        out.heading("listeners");
        out.set("mount-point", listeners.iter().filter_map(describe));
        for listener in listeners {
            out.set(
                &format!("{}/mount-point", listener.name),
                describe(listener),
            );
        }
        if let Some(mount_point) = &self.sse_mount_point {
            out.heading("sse");
            out.line("mount-point", mount_point);
        }
        out.heading("security");
        match &self.users_without_prefix {
            Some(names) => out.set("users-without-prefix", names.iter().cloned()),
            None => out.line("users-without-prefix", "absent"),
        }
        out.line(
            "authentication/http/authorize",
            if self.has_authorization_service {
                "present"
            } else {
                "absent"
            },
        );
    }
}

fn describe(listener: &ListenerSettings) -> Option<String> {
    let ids = if listener.shares_client_ids {
        " (share-client-ids)"
    } else {
        ""
    };
    let limit = listener
        .connections_per_mount_point_max
        .map(|max| format!(" (max-connections-per-mount-point {max})"));
    Some(format!(
        "{}{ids}{}",
        listener.mount_point.as_ref()?,
        limit.unwrap_or_default()
    ))
}
